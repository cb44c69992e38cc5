"""Estimates the work of unchecked requests, in units of one small set. A plain get costs nothing here."""

from collections.abc import Callable, Iterator
from typing import Any, Final

from dynacache.common.wire.busy import is_quorum_get, is_removal
from dynacache.common.wire.messages import (
    BATCH,
    CALL,
    FLAG_METADATA,
    GET,
    GET_HITS,
    MANY_LIMIT_KEYS,
    RESTORE,
    SET,
    TRANSACT,
    WRITE_MANY,
)
from dynacache.common.wire.requests import ACCUMULATING, KEY_AT, PACED_BY_NODE, RID_AT, only_reads, position
from dynacache.core.events import Message

COST_LIMIT: Final = 2 * MANY_LIMIT_KEYS
"""The most that one request counts. Anything larger runs in slices, or waits for memory."""

_UNIT_BYTES: Final = 16 * 1024
_UNIT_HITS: Final = 16
_UNIT_MEMBERS: Final = 4
_UPDATE_COST: Final = 2
_COMBINED_COST: Final = 1 / 8
"""An update that joins the one before it on the same key. It is a power of two, so that sums are exact."""
_PROGRAM_COST: Final = 8
_GET_FLAGS_AT: Final = position(GET, "flags")
_PAYLOAD_AT: Final = position(SET, "payload")
_ENTRY_AT: Final = position(RESTORE, "entry")
_ARGUMENTS_AT: Final = position(CALL, "arguments")
_PROGRAM_AT: Final = position(TRANSACT, "program")


def _items(fields: Any) -> int:
    return sum([len(each) for each in fields if type(each) is list])


def _get_cost(message: Message) -> int:
    """A get that asks only for metadata, as every HTTP get does, is still plain."""
    flags = message[_GET_FLAGS_AT] if len(message) > _GET_FLAGS_AT else 0
    is_plain = not flags or (flags == FLAG_METADATA and len(message) == _GET_FLAGS_AT + 1)
    return 0 if is_plain and not is_quorum_get(message) else 1


def _call_cost(message: Message) -> int:
    return 1 if only_reads(message) else _UPDATE_COST + _items(message[_ARGUMENTS_AT]) // _UNIT_MEMBERS


COSTS: Final[dict[int, Callable[[Message], int]]] = {
    **dict.fromkeys(sorted(PACED_BY_NODE), lambda _: _UPDATE_COST),
    GET: _get_cost,
    GET_HITS: lambda message: 1 + len(message[KEY_AT]) // _UNIT_HITS,
    SET: lambda message: 1 + len(message[_PAYLOAD_AT]) // _UNIT_BYTES,
    CALL: _call_cost,
    BATCH: lambda message: _UPDATE_COST * len(message[KEY_AT]),
    WRITE_MANY: lambda message: len(message[KEY_AT]) * (_UPDATE_COST if is_removal(message) else 1),
    TRANSACT: lambda message: _PROGRAM_COST + _items(message[_PROGRAM_AT]),
    RESTORE: lambda message: 1 + len(message[_ENTRY_AT]) // _UNIT_BYTES,
}
"""The requests that are paced. A write costs one update, unless it has an estimate of its own here."""


def cost_of(message: Message) -> int:
    """Return the cost of a request. A malformed one has none, because it only gets an error."""
    estimate = COSTS.get(message[0])
    try:
        if estimate is None or type(message[RID_AT]) is not int:
            return 0
        cost = estimate(message)
    except (LookupError, TypeError):
        return 0
    return cost if cost < COST_LIMIT else COST_LIMIT  # noqa: FURB136 - hot path


def costs_in(messages: list[Message]) -> Iterator[tuple[int, float]]:
    """Yield the position and the cost of each request that has one."""
    updated_key = None
    for at, message in enumerate(messages):
        cost: float = message[0] in COSTS and cost_of(message)
        if not cost:
            continue
        if cost == _UPDATE_COST and message[0] in ACCUMULATING:
            key = message[KEY_AT : KEY_AT + 1]
            if key == updated_key:
                cost = _COMBINED_COST
            updated_key = key
        yield at, cost


def key_count(message: Message) -> int:
    """Return how many requests one with a cost stands for in the metrics."""
    return len(message[KEY_AT]) if message[0] == WRITE_MANY else 1
