"""Sends any number of calls after a commit, in rounds. Each round has the whole timeout of one call."""

from collections.abc import Generator, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from dynacache.client.calls import Call
from dynacache.errors import UnavailableError, UncertainError

T = TypeVar("T")

ROUND_CALLS: Final = 256


class Round(NamedTuple):
    """Calls for one client to run, until each has a reply or an error."""

    client: Any
    calls: Sequence[Call[Any]]


Rounds = Generator[Round, None, T]


def is_unanswered(call: Call[Any]) -> bool:
    """Return whether a call has failed for a reason that may pass."""
    return isinstance(call.error, UnavailableError | UncertainError)


def in_rounds(client: object, calls: Sequence[Call[Any]]) -> Rounds[None]:
    """Run calls. After two rounds in a row without any answer, the rest fail too, so that an outage costs little."""
    silent_rounds = 0
    for start in range(0, len(calls), ROUND_CALLS):
        if silent_rounds == 2:
            for call in calls[start:]:
                call.error = calls[start - 1].error
            return
        part = calls[start : start + ROUND_CALLS]
        yield Round(client, part)
        silent_rounds = silent_rounds + 1 if all(map(is_unanswered, part)) else 0
