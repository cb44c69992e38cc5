"""The fast paths of a merge.

`dominating` compares the clocks of two single-version records without decoding them. Nearly every merge meets the next
version or one that it already has, so one of the records is the result. Clocks with the same actors are compared as
tuples, which costs half as much as mappings.

`successor` applies the next write of a counter or collection. Nearly every record that a replica receives directly
follows the one it holds. It reads the new fields, builds the record that a coordinator would have sent, and compares
the bytes. That comparison replaces both validation and the general merge. It returns None for anything else.
"""

import re
import struct
from typing import Any, Final

import msgpack

from dynacache.versioning.actors import ACTIVE_ACTORS
from dynacache.versioning.collections.settled import settled
from dynacache.versioning.encoding import pack
from dynacache.versioning.kernel import COUNTER, MAY_BE_OUTLIVED, REGISTER, STAMPED
from dynacache.versioning.layout import (
    COLLECTED,
    DOT_INDEX_AT,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    FLOOR_MARK,
    HEAD_END,
    HEADER_BYTES,
    KIND_AT,
    LOCAL_AT,
    MANY,
    N_LIMIT,
    RECORD_FLAGS_AT,
    has_dots_below_floor,
)

FAST_ENTRY_LIMIT: Final = 24
"""Longer clocks take the general path."""

_ENTRY, _N, _KIND, _FLAGS, _TIME, _EXPIRE_MS, _CREATED_MS, _PAYLOAD, _TTL_TIME = range(9)
"""The fields of a version, as ``layout`` lists them."""

_FLOOR_END: Final = HEADER_BYTES + ENTRY_BYTES

# For each clock length, a reader that returns a flat tuple: actor as bytes, n, actor, n, ...
_CLOCK_READERS: Final = tuple(
    struct.Struct(f">{HEADER_BYTES}x" + "12sI" * count).unpack_from for count in range(FAST_ENTRY_LIMIT + 1)
)

# By clock length and entry index: a counter's header and clock, split around its time, expiry and that entry's counter.
_HEADS: Final = [
    [struct.Struct(f">x4sQQ{8 + ENTRY_BYTES * at + 12}sI{ENTRY_BYTES * (count - at - 1)}s") for at in range(count)]
    for count in range(ACTIVE_ACTORS + 1)
]

_MALFORMED: Final = (ValueError, TypeError, LookupError, AttributeError, OverflowError, RecursionError, struct.error)
_PLAIN_FLAGS: Final = frozenset({0, MAY_BE_OUTLIVED, STAMPED, MAY_BE_OUTLIVED | STAMPED})
_CLOCK_ENDS: Final = {bytes((MANY, 0, count)): HEADER_BYTES + ENTRY_BYTES * count for count in range(ACTIVE_ACTORS + 1)}
"""Where the versions of a plain counter start, by its kind, flags and clock length."""
_CELL_RANGES: Final = struct.Struct(">QQQQqQ")
"""A cell's flags, time, expiry, creation time, subtotal and TTL time. Packing raises for any value out of range."""
_LONE_CELL: Final = re.compile(rb"\x91[\x98\x99][\x00-\x7f]{2}\x%02x" % COUNTER)
"""The msgpack of a list of one version, up to its kind, if its entry index and counter take a byte each."""
_unpack = msgpack.unpackb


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
            return _next_counter(held, incoming)
        collection = settled(held)
        return None if collection is None else collection.merge(incoming)
    except _MALFORMED:
        return None
    except msgpack.UnpackException:
        return None


def is_live_counter(record: bytes) -> bool:
    """Recognise most records of kind MANY that have a counter cell and no tombstone. False decides nothing."""
    if not record[RECORD_FLAGS_AT] and _LONE_CELL.match(record, HEADER_BYTES + ENTRY_BYTES * record[ENTRY_COUNT_AT]):
        return True
    return plain_counter(record) is not None


def plain_counter(record: bytes) -> list[list[Any]] | None:
    """Return the versions of a counter, as ``layout`` lists them, or None if it is not plain.

    A plain counter has cells and at most one register, all with one expiry and without tags, under a short clock.
    """
    clock_end = _CLOCK_ENDS.get(record[KIND_AT:HEAD_END])
    if clock_end is None or record.startswith(FLOOR_MARK, HEADER_BYTES):
        return None
    versions: list[list[Any]] = _unpack(record[clock_end:])
    if len(versions) == 1:
        return versions if versions[0][_KIND] == COUNTER and versions[0][_FLAGS] in _PLAIN_FLAGS else None
    registers = 0
    for version in versions:
        if version[_FLAGS] not in _PLAIN_FLAGS or version[_EXPIRE_MS] != versions[0][_EXPIRE_MS]:
            return None
        if version[_KIND] == REGISTER:
            registers += 1
        elif version[_KIND] != COUNTER:
            return None
    return versions if registers < 2 and registers < len(versions) else None


def with_cell(
    record: bytes,
    versions: list[list[Any]],
    place: int,
    flags: int,
    time: int,
    expire_ms: int,
    created_ms: int,
    number: int,
    ttl_time: int,
) -> bytes | None:
    """Return a plain counter, with byte 0 clear, in which the cell at ``place`` has had one more increment.

    Returns None unless the cell is its actor's only one, its time advances, and the counter stays plain. Changes
    ``versions``.
    """
    index, n, kind, _, held_time, held_ms = versions[place][:_CREATED_MS]
    newest = time
    layout: struct.Struct = _HEADS[record[ENTRY_COUNT_AT]][index]
    head, _, _, before, last_n, after = layout.unpack_from(record)
    if kind != COUNTER or last_n == N_LIMIT or time <= held_time:
        return None
    if len(versions) > 1:
        others = versions[:place] + versions[place + 1 :]
        if expire_ms != held_ms or any(other[_ENTRY] == index and other[_KIND] == COUNTER for other in others):
            return None
        newest = max(time, *[other[_TIME] for other in others])
    versions[place] = [index, n, COUNTER, flags, time, expire_ms, created_ms, pack(number)]
    if ttl_time:
        versions[place].append(ttl_time)
    return layout.pack(head, newest, expire_ms, before, last_n + 1, after) + pack(versions)


def _next_counter(held: bytes, incoming: bytes) -> bytes | None:
    versions = plain_counter(held)
    if versions is None:
        return None
    arrived = _unpack(incoming[_CLOCK_ENDS[incoming[KIND_AT:HEAD_END]] :])
    place = 0
    while arrived[place] == versions[place]:
        place += 1
    cell = arrived[place]
    checked = _CELL_RANGES.pack(
        *cell[_FLAGS:_PAYLOAD], _unpack(cell[_PAYLOAD]), cell[_TTL_TIME] if len(cell) > _TTL_TIME else 0
    )
    flags, time, expire_ms, created_ms, number, ttl_time = _CELL_RANGES.unpack(checked)
    if flags not in _PLAIN_FLAGS or not _has_later_ttl(ttl_time, expire_ms, versions[place]):
        return None
    if with_cell(held, versions, place, flags, time, expire_ms, created_ms, number, ttl_time) != incoming:
        return None
    return held[:1] + incoming[1:] if held[LOCAL_AT] else incoming


def _has_later_ttl(ttl_time: int, expire_ms: int, held: list[Any]) -> bool:
    """Return whether a cell's TTL wins over that of its form held here, which may have a change that it has missed."""
    held_time = held[_TTL_TIME] if len(held) > _TTL_TIME else 0
    held_ms = held[_EXPIRE_MS]
    return ttl_time > held_time or (ttl_time == held_time and (expire_ms == held_ms or 0 < held_ms < expire_ms))
