"""The fast path of a merge: compare the clocks of two single-version records without decoding them.

Nearly every merge meets the next version or one that it already has, so one of the records is the result. Clocks with
the same actors are compared as tuples, which costs half as much as mappings.
"""

import struct
from typing import Final

from dynacache.versioning.layout import ENTRY_BYTES, FLOOR_MARK, HEADER_BYTES, has_dots_below_floor

FAST_ENTRY_LIMIT: Final = 24
"""Longer clocks take the general path."""

_FLOOR_END: Final = HEADER_BYTES + ENTRY_BYTES

# For each clock length, a reader that returns a flat tuple: actor as bytes, n, actor, n, ...
_CLOCK_READERS: Final = tuple(
    struct.Struct(f">{HEADER_BYTES}x" + "12sI" * count).unpack_from for count in range(FAST_ENTRY_LIMIT + 1)
)


def dominating(first: bytes, second: bytes) -> bytes | None:
    """Return the record that dominates the other, or None if the kernel must decide.

    Neither may be of kind MANY. Two forms of the same dot give None.
    """
    first_count, second_count = first[3], second[3]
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
    first_at, second_at = 2 * first[4], 2 * second[4]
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
