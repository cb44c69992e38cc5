"""The record of a counter's first increment, which a rate limiter writes for every window.

It has one actor and one untagged cell with an integer, so it is built and validated without the kernel's state.
"""

import struct
from typing import Final

import msgpack

from dynacache.versioning.actors import Actor
from dynacache.versioning.encoding import pack
from dynacache.versioning.kernel import COUNTER, MAY_BE_OUTLIVED, STAMPED
from dynacache.versioning.layout import ENTRY, ENTRY_BYTES, HEADER, HEADER_BYTES, MANY

_HEAD: Final = bytes((0, MANY, 0, 1))
"""Byte 0, the kind, no flags and one actor."""
_VERSIONS_AT: Final = HEADER_BYTES + ENTRY_BYTES
_RANGES: Final = struct.Struct(">QQQQqQ")
"""The numbers that ``first_cell`` takes. Packing raises for any that is out of range."""


def first_cell(
    actor: Actor, flags: int, time: int, expire_ms: int, created_ms: int, number: int, ttl_time: int
) -> bytes:
    """Return the record, with byte 0 clear."""
    cell = [0, 1, COUNTER, flags, time, expire_ms, created_ms, pack(number)]
    if ttl_time:
        cell.append(ttl_time)
    return HEADER.pack(0, MANY, 0, 1, 0, time, expire_ms, 0) + ENTRY.pack(*actor, 1) + pack([cell])


def is_first_cell(record: object) -> bool:
    """Return whether untrusted input is such a record, by building it again from its fields. Never raises."""
    if type(record) is not bytes or not record.startswith(_HEAD):
        return False
    try:
        birth, writer, n = ENTRY.unpack_from(record, HEADER_BYTES)
        if not birth or n != 1:
            return False
        ((_, _, kind, flags, time, expire_ms, created_ms, payload, *dated),) = msgpack.unpackb(record[_VERSIONS_AT:])
        if kind != COUNTER or flags & ~(MAY_BE_OUTLIVED | STAMPED):
            return False
        numbers = _RANGES.pack(flags, time, expire_ms, created_ms, msgpack.unpackb(payload), dated[0] if dated else 0)
    except (ValueError, TypeError, RecursionError, OverflowError, struct.error, msgpack.UnpackException):
        return False
    return first_cell((birth, writer), *_RANGES.unpack(numbers)) == record
