"""Counts which paths sets and gets take, and what promotes flights and relayed gets."""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from dynacache.coordinator.request.relayed import Relayed
from dynacache.events import Message
from dynacache.runtime.in_flight import Pending, Promotion
from dynacache.wire.messages import SET, WRITE_MANY
from dynacache.wire.requests import KEY_AT, field_of

SETS: Final = "a set"
"""Each attempt that reaches a node from a client, with any level, condition or receipt."""
DIRECT_SETS: Final = "a direct set"
RELAYED_GETS: Final = "a relayed get"


def flight_promoted(cause: Promotion) -> str:
    """Return the name of a counter."""
    return f"a flight promoted by {cause.value}"


def get_promoted(cause: Promotion) -> str:
    """Return the name of a counter."""
    return f"a relayed get promoted by {cause.value}"


def count_promotion(coverage: Counter[str], request: Pending, cause: Promotion) -> None:
    """Count the promotion of a flight or a relayed get."""
    coverage[get_promoted(cause) if isinstance(request, Relayed) else flight_promoted(cause)] += 1


def count_sets(coverage: Counter[str], messages: list[Message]) -> None:
    """Count the sets of a batch. Those that a peer has forwarded were counted there."""
    for message in messages:
        if message[0] == SET:
            coverage[SETS] += 1
        elif message[0] == WRITE_MANY and field_of(message, "values") is not None:
            coverage[SETS] += len(message[KEY_AT])


def summary(coverage: Mapping[str, int]) -> str:
    """Return one line with the share of the sets that were direct."""
    sets = coverage.get(SETS, 0)
    share = coverage.get(DIRECT_SETS, 0) / max(sets, 1)
    return f"{share:.0%} of {sets} sets were direct, and {coverage.get(RELAYED_GETS, 0)} gets were relayed"
