"""The fast paths of a merge.

`dominating` compares the clocks of two single-version records without decoding them. Nearly every merge meets the next
version or one that it already has, so one of the records is the result. Clocks with the same actors are compared as
tuples, which costs half as much as mappings.

`successor` applies the next write of a counter or collection. Nearly every record that a replica receives directly
follows the one it holds. It reads the new fields, builds the record that a coordinator would have sent, and compares
the bytes. That comparison replaces both validation and the general merge. It returns None for anything else.
`is_first_write` validates a new counter or collection in the same way.
"""

import re
import struct
from typing import Final

import msgpack

from dynacache.common.versioning.kernel import COUNTER
from dynacache.common.versioning.layout import (
    COLLECTED,
    DOT_INDEX_AT,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    FLOOR_MARK,
    HEADER_BYTES,
    KIND_AT,
    MANY,
    RECORD_FLAGS_AT,
    has_dots_below_floor,
)
from dynacache.core.versioning.collections.settled import is_first_record, open_settled
from dynacache.core.versioning.records.counters import is_first_subtotal, next_counter, plain_counter

FAST_ENTRY_LIMIT: Final = 24
"""Longer clocks take the general path."""

_FLOOR_END: Final = HEADER_BYTES + ENTRY_BYTES

# For each clock length, a reader that returns a flat tuple: actor as bytes, n, actor, n, ...
_CLOCK_READERS: Final = tuple(
    struct.Struct(f">{HEADER_BYTES}x" + "12sI" * count).unpack_from for count in range(FAST_ENTRY_LIMIT + 1)
)

_MALFORMED: Final = (ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError, struct.error)
_LONE_CELL: Final = re.compile(rb"\x91[\x98\x99][\x00-\x7f]{2}\x%02x" % COUNTER)
"""The msgpack of a list of one version, up to its kind, if its entry index and counter take a byte each."""


def dominating(first: bytes, second: bytes) -> bytes | None:
    """Return the record that dominates the other, or None if the kernel must decide.

    Neither may be of kind MANY. Two forms of the same dot give None.
    """
    first_count = first[ENTRY_COUNT_AT]
    second_count = second[ENTRY_COUNT_AT]
    if first_count > FAST_ENTRY_LIMIT or second_count > FAST_ENTRY_LIMIT:
        return None
    is_pruned = first.startswith(FLOOR_MARK, HEADER_BYTES) or second.startswith(FLOOR_MARK, HEADER_BYTES)
    if is_pruned and (
        first[HEADER_BYTES:_FLOOR_END] != second[HEADER_BYTES:_FLOOR_END]
        or has_dots_below_floor(first)
        or has_dots_below_floor(second)
    ):
        return None
    first_clock = _CLOCK_READERS[first_count](first)
    second_clock = _CLOCK_READERS[second_count](second)
    first_at = 2 * first[DOT_INDEX_AT]
    second_at = 2 * second[DOT_INDEX_AT]
    if first_clock[::2] == second_clock[::2]:
        first_seen = second_clock[first_at + 1] >= first_clock[first_at + 1]
        second_seen = first_clock[second_at + 1] >= second_clock[second_at + 1]
        if second_seen and not first_seen:
            return first if _all_reach(first_clock[1::2], second_clock[1::2]) else None
        if first_seen and not second_seen:
            return second if _all_reach(second_clock[1::2], first_clock[1::2]) else None
        return None
    first_map = dict(zip(first_clock[::2], first_clock[1::2], strict=True))
    second_map = dict(zip(second_clock[::2], second_clock[1::2], strict=True))
    first_seen = second_map.get(first_clock[first_at], 0) >= first_clock[first_at + 1]
    second_seen = first_map.get(second_clock[second_at], 0) >= second_clock[second_at + 1]
    if second_seen and not first_seen:
        return first if _includes(first_map, second_map) else None
    if first_seen and not second_seen:
        return second if _includes(second_map, first_map) else None
    return None


def _all_reach(larger: tuple[int, ...], smaller: tuple[int, ...]) -> bool:
    for reached, demanded in zip(larger, smaller, strict=True):  # noqa: SIM110 - a generator costs twice as much
        if reached < demanded:
            return False
    return True


def _includes(larger: dict[bytes, int], smaller: dict[bytes, int]) -> bool:
    for actor, demanded in smaller.items():  # noqa: SIM110 - a generator costs twice as much
        if larger.get(actor, 0) < demanded:
            return False
    return True


def successor(held: bytes, incoming: bytes) -> bytes | None:
    """Return the merge of two records of kind MANY if ``incoming`` is the next write after ``held``, or else None.

    ``incoming`` need not have been validated. It is well formed if the result is not None.
    """
    try:
        if not held[RECORD_FLAGS_AT] & COLLECTED:
            return next_counter(held, incoming)
        collection = open_settled(held)
        return None if collection is None else collection.merge(incoming)
    except _MALFORMED:
        return None
    except msgpack.UnpackException:
        return None


def is_first_write(record: object) -> bool:
    """Recognise the usual first record of a counter or collection in untrusted input. It is then well formed."""
    if type(record) is not bytes or len(record) < HEADER_BYTES or record[KIND_AT] != MANY:
        return False
    try:
        return is_first_record(record) if record[RECORD_FLAGS_AT] else is_first_subtotal(record)
    except _MALFORMED:
        return False
    except msgpack.UnpackException:
        return False


def is_live_counter(record: bytes) -> bool:
    """Recognise most records of kind MANY that have a visible cell and nothing expired. False decides nothing."""
    if not record[RECORD_FLAGS_AT] and _LONE_CELL.match(record, HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]):
        return True
    return plain_counter(record) is not None
