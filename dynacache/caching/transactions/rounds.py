"""Sends any number of calls after a commit, in rounds. Each round has the whole timeout of one call."""

from collections.abc import Generator, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from dynacache.client.calls import Call
from dynacache.client.requests import Requests
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.errors import UnavailableError, UncertainError

T = TypeVar("T")

ROUND_CALLS: Final = 256


class _Clock(Protocol):
    def wall_ns(self) -> int: ...


class TrackedClient(Protocol):
    """What the rules of transactions need of a synchronous or asynchronous client."""

    requests: Requests

    @property
    def _host(self) -> _Clock: ...

    def _known_nodes(self) -> Sequence[Endpoint]: ...

    def run(self, calls: Sequence[Call[Any]]) -> Any:
        """Run calls until each has a reply or an error. An asynchronous client returns an awaitable."""


class Round(NamedTuple):
    """Calls for one client to run, until each has a reply or an error."""

    client: TrackedClient
    calls: Sequence[Call[Any]]


Rounds = Generator[Round, None, T]


def is_unanswered(call: Call[Any]) -> bool:
    """Return whether a call has failed for a reason that may pass."""
    return isinstance(call.error, UnavailableError | UncertainError)


def in_rounds(client: TrackedClient, calls: Sequence[Call[Any]]) -> Rounds[None]:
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
