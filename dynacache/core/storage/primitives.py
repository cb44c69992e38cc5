"""The store's operations on raw bytes. This is the only module that exists twice: ``primitives.pyx`` has it in C.

Both forms raise ``struct.error`` for a field that lies outside its buffer, and for a
number that does not fit its field. Offsets must not be negative.

Here, most primitives are library functions under another name, so that they cost the pure build no extra call.
"""

import bisect
import operator
import struct
from array import array
from collections.abc import Callable
from typing import Any, Final

import mmh3

from dynacache.common.versioning.layout import HEADER_BYTES as _CLOCK_AT
from dynacache.core.storage.formats import HEADER, SLOT, SLOT_BYTES

_NUMBER_BYTES: Final = 8
_COUNTER_BYTES: Final = 4
_NEVER: Final = bytes(8)
_read_stamp_and_expiry = struct.Struct("3x10s8s").unpack_from
_pack_hash = struct.Struct("<I").pack
_pack_number = struct.Struct("=Q").pack

key_hash: Callable[[bytes], int] = mmh3.mmh3_32_uintdigest
"""Return the 32-bit MurmurHash3 of a key."""

digest: Callable[[bytes, int], int] = mmh3.mmh3_x64_128_uintdigest
"""Return the 128-bit MurmurHash3 of a text and a seed. Mask the result: the C form has only the low 64 bits."""

pack_header: Callable[[int, int, int, int], bytes] = HEADER.pack
"""Return an entry's header, given its fields."""

write_header: Callable[[Any, int, int, int, int, int], None] = HEADER.pack_into
"""Overwrite the header at an offset of a segment's memory, given its fields."""

read_header: Callable[[Any, int], tuple[int, int, int, int]] = HEADER.unpack_from
"""Return the fields of the header at an offset of a segment's memory."""

pack_slot: Callable[[int, int, int], bytes] = SLOT.pack
"""Return the slot of a hash, a segment number and an offset."""

read_place: Callable[[bytes, int], tuple[int, int]] = struct.Struct("<4xII").unpack_from
"""Return the segment number and the offset of the slot at a position of a bucket."""

read_head: Callable[[Any, int], tuple[int, int, int, int, int, int]] = struct.Struct(">5B8xQ").unpack_from
"""Return the local flags, kind, flags, clock length, dot index and expiry of the record at an offset."""

read_expiry: Callable[[bytes], tuple[int]] = struct.Struct(">13xQ").unpack_from
"""Return a tuple that holds a record's expiry in milliseconds, or 0."""

read_times: Callable[[bytes], tuple[int, int]] = struct.Struct(">5xQQ").unpack_from
"""Return a record's hybrid time, and its expiry in milliseconds or 0."""

count_below: "Callable[[array[int], int], int]" = bisect.bisect_left
"""Return how many items of a sorted array of 64-bit numbers are below a number."""

number_at: "Callable[[array[int], int], int]" = operator.getitem
"""Return an item of an array of 64-bit numbers. Raises ``IndexError``."""

set_number: "Callable[[array[int], int, int], None]" = operator.setitem
"""Set the item at an index of an array of 64-bit numbers. Raises ``IndexError``."""


def read_bytes(memory: Any, start: int, end: int) -> bytes:
    """Return a slice of a record or of a segment's memory."""
    return memory[start:end]  # type: ignore[no-any-return]


def write_bytes(memory: Any, start: int, content: bytes) -> None:
    """Overwrite a part of a segment's memory."""
    end = start + len(content)
    if start < 0 or end > len(memory):
        raise struct.error(f"{len(content)} bytes at offset {start} are outside a buffer of {len(memory)} bytes")
    memory[start:end] = content


def expired_version(head: bytes, record: bytes, clock_end: int) -> bytes:
    """Return a value's version with ``head`` as its kind and flags, and its expiry moved to its creation time."""
    stamp, expiry = _read_stamp_and_expiry(record)
    return b"".join((head, stamp, _NEVER, expiry, record[_CLOCK_AT:clock_end]))


def advances_counter(held: bytes, record: bytes, counter_at: int, clock_end: int) -> bool:
    """Return whether the clocks of two records differ only in one counter, which is higher in ``record``."""
    counter_end = counter_at + _COUNTER_BYTES
    return (
        held[_CLOCK_AT:counter_at] == record[_CLOCK_AT:counter_at]
        and held[counter_at:counter_end] < record[counter_at:counter_end]
        and (counter_end == clock_end or held[counter_end:clock_end] == record[counter_end:clock_end])
    )


def find_slot(bucket: bytes, hashed: int, start: int) -> int:
    """Return the position of the first slot of a hash, beginning with the slot at ``start``, or -1."""
    at = bucket.find(_pack_hash(hashed), start)
    while at > 0 and at % SLOT_BYTES:
        at = bucket.find(_pack_hash(hashed), at + 1)
    return at


def with_slot_replaced(bucket: bytes, old: bytes, new: bytes) -> bytes | None:
    """Return a copy of a bucket with ``new`` in place of the slot ``old``, or None if it lacks that slot."""
    at = bucket.find(old)
    while at % SLOT_BYTES:
        if at < 0:
            return None
        at = bucket.find(old, at + 1)
    return bucket[:at] + new + bucket[at + SLOT_BYTES :]


def find_number(numbers: bytearray, number: int) -> int:
    """Return the index of a 64-bit number among others in native byte order, or -1."""
    at = numbers.find(_pack_number(number))
    while at > 0 and at % _NUMBER_BYTES:
        at = numbers.find(_pack_number(number), at + 1)
    return at // _NUMBER_BYTES
