"""The byte primitives of records: MessagePack, and the fields of fixed size that ``layout`` describes.

The compiled build uses ``encoding.pyx`` instead, and a test compares the two. No offset may be negative. A number that
does not fit its field raises ``struct.error`` or OverflowError.
"""

import struct
from collections.abc import Callable
from typing import Any

import msgpack

_HEADER = struct.Struct(">BBBBBQQQ")
_ENTRY = struct.Struct(">QII")
_COUNTS = struct.Struct(">III")

pack_header: Callable[[int, int, int, int, int, int, int, int], bytes] = _HEADER.pack
read_header: Callable[[bytes], tuple[int, int, int, int, int, int, int, int]] = _HEADER.unpack_from
"""``layout.HEADER``."""

pack_dot: Callable[[int, int, int], bytes] = _ENTRY.pack
read_dot: Callable[[bytes, int], tuple[int, int, int]] = _ENTRY.unpack_from
"""``layout.ENTRY``."""

pack_counts: Callable[[int, int, int], bytes] = _COUNTS.pack
read_counts: Callable[[bytes, int], tuple[int, int, int]] = _COUNTS.unpack_from
"""``layout.COLLECTED_HEAD`` without its digest."""

pack_stamp: Callable[[int, int, int, int], bytes] = struct.Struct(">QIIQ").pack
read_stamp_time: Callable[[bytes], tuple[int]] = struct.Struct(">16xQ").unpack_from
"""The dot and the time that a member's cell begins with."""


def pack(value: object) -> bytes:
    """Encode a value with a new encoder. A shared one is not thread-safe, and never releases its largest buffer."""
    packed: bytes = msgpack.Packer(buf_size=256).pack(value)
    return packed


def pack_raw(value: object) -> bytes:
    """As ``pack``, with bytes as raw strings. A short one then has a header of one byte."""
    packed: bytes = msgpack.Packer(buf_size=2048, use_bin_type=False).pack(value)
    return packed


def unpack(data: bytes, start: int, end: int) -> Any:
    """Decode a slice. Raises as ``msgpack`` does."""
    return msgpack.unpackb(data[start:end])


def unpack_raw(data: bytes, start: int, end: int) -> Any:
    """Undo ``pack_raw``."""
    return msgpack.unpackb(data[start:end], raw=True)


def part(data: bytes, start: int, end: int) -> bytes:
    """Return a slice."""
    return data[start:end]


def with_part(data: bytes, start: int, end: int, new: bytes) -> bytes:
    """Return bytes with ``new`` in place of a slice."""
    return data[:start] + new + data[end:]


def picked(row: bytes, offsets: bytes) -> bytes:
    """Return the bytes at some offsets. Raises IndexError."""
    return bytes([row[offset] for offset in offsets])


def filled(template: bytes, offsets: bytes, data: bytes, start: int) -> bytes:
    """Undo ``picked``: put the bytes of ``data`` from ``start`` on at the offsets of a template. Raises IndexError."""
    row = bytearray(template)
    for at, offset in enumerate(offsets, start):
        row[offset] = data[at]
    return bytes(row)
