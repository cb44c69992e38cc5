"""Encodes msgpack without copying large byte strings.

A large record can be on its way to several peers and to the disk at once. A copy for each would take a full node beyond
its memory limit.
"""

import struct
from collections.abc import Iterator
from typing import Final

import attrs
import msgpack

LARGE_BYTES: Final = 512 * 1024
"""A longer byte string is a piece of its own."""

_BIN_32: Final = 0xC6
_BIN_HEADER: Final = struct.Struct(">BI")
_FIRST_BUFFER_BYTES: Final = 1024

Buffer = bytes | memoryview


@attrs.frozen
class Pieces:
    """One encoded value, in buffers that are written in order. Its length is their total size."""

    buffers: tuple[Buffer, ...]

    def __len__(self) -> int:
        return sum(map(len, self.buffers))


def pack_in_pieces(value: object) -> Pieces:
    """Encode a value. This visits every element in Python, so use it only where a large byte string is likely."""
    return Pieces(tuple(filter(None, _Splitter().buffers_of(value))))


class _Splitter:
    """Collects what lies between two large byte strings in one buffer."""

    def __init__(self) -> None:
        self._packer = _new_packer()

    def buffers_of(self, value: object) -> Iterator[Buffer]:
        yield from self._add(value)
        yield self._take()

    def _add(self, value: object) -> Iterator[Buffer]:
        if type(value) is bytes and len(value) > LARGE_BYTES:
            yield self._take()
            yield _BIN_HEADER.pack(_BIN_32, len(value))
            yield value
        elif isinstance(value, (list, tuple)):
            self._packer.pack_array_header(len(value))
            for element in value:
                yield from self._add(element)
        elif isinstance(value, dict):
            self._packer.pack_map_header(len(value))
            for key, element in value.items():
                self._packer.pack(key)
                yield from self._add(element)
        else:
            self._packer.pack(value)

    def _take(self) -> memoryview:
        buffer: memoryview = self._packer.getbuffer()
        self._packer = _new_packer()
        return buffer


def _new_packer() -> msgpack.Packer:
    return msgpack.Packer(buf_size=_FIRST_BUFFER_BYTES, autoreset=False)
