"""Bitmap chunks of 4,096 bits: their encoding, and the set operations that clients run on them.

Nodes accept and return a chunk list, ``[number, payload, ...]``, ascending and without empty chunks. The length of a
payload gives its form::

    even, below 512   2 B for each bit that is set, ascending, little-endian
    512               the bits themselves, little-endian
    odd               [0x00] and 2 B for each bit that is clear, ascending, little-endian

The encoding is canonical: set bits are listed if there are at most 255, or else clear bits if there are at most 255. It
is compact because changing one bit replicates its whole chunk.

The forms are the body of a serialized roaring bitmap with one container, whose constant header would be longer than
most payloads. See Lemire et al. (arXiv 1709.07821) and the RoaringFormatSpec.
"""

import struct
from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from operator import and_, or_, sub, xor
from typing import Any, Final

from pyroaring import BitMap

from dynacache.common.datatypes.codes import OFFSET_LIMIT as OFFSET_LIMIT
from dynacache.errors import InvalidRequest

CHUNK_BITS: Final = 4096


_CHUNK_BYTES: Final = CHUNK_BITS // 8
_LISTED_LIMIT: Final = _CHUNK_BYTES // 2 - 1
_CONTAINER_BITS: Final = 1 << 16
_NO_RUNS: Final = 12346
_NO_RUNS_BYTES: Final = _NO_RUNS.to_bytes(4, "little")
_HEADER: Final = struct.Struct("<IIHHI")
"""The header of a bitmap with one container: no runs, 1 container, its key, its cardinality minus one, its offset."""
_CONTENT_AT: Final = _HEADER.size

_COMBINATIONS: dict[str, Callable[[BitMap, BitMap], BitMap]] = {"and": and_, "or": or_, "xor": xor, "difference": sub}


def _container(bits: int, content: bytes) -> BitMap:
    return BitMap.deserialize(_HEADER.pack(_NO_RUNS, 1, 0, bits - 1, _HEADER.size) + content)


_FULL: Final = _container(CHUNK_BITS, struct.pack(f"<{CHUNK_BITS}H", *range(CHUNK_BITS)))
_BEYOND_BYTES: Final = b"\xff" * ((_CONTAINER_BITS - CHUNK_BITS) // 8)
_BEYOND: Final = _container(_CONTAINER_BITS - CHUNK_BITS, bytes(_CHUNK_BYTES) + _BEYOND_BYTES)
"""The container's bits after the chunk. Adding them forces serialization as a plain bit array."""


def pack_bits(bits: BitMap) -> bytes:
    """Return the payload of a chunk."""
    if len(bits) <= _LISTED_LIMIT:
        return _listed(bits)
    if len(bits) >= CHUNK_BITS - _LISTED_LIMIT:
        return b"\0" + _listed(_FULL - bits)
    return _in_full(bits)


def _in_full(bits: BitMap) -> bytes:
    return (bits | _BEYOND).serialize()[_CONTENT_AT : _CONTENT_AT + _CHUNK_BYTES]


def unpack_bits(payload: bytes) -> BitMap:
    """Return the bits of a chunk. An empty payload has none."""
    size = len(payload)
    if size == _CHUNK_BYTES:
        present = int.from_bytes(payload, "little").bit_count()
        return _container(_CONTAINER_BITS - CHUNK_BITS + present, payload + _BEYOND_BYTES) & _FULL
    if size % 2:
        return _FULL - unpack_bits(payload[1:])
    return _container(size // 2, payload) if payload else BitMap()


def plain_bits(payload: bytes) -> bytes:
    """Return all bits of a chunk, little-endian."""
    return payload if len(payload) == _CHUNK_BYTES else _in_full(unpack_bits(payload))


def inverted(bits: BitMap) -> BitMap:
    """Return the bits of a chunk that are clear."""
    return _FULL - bits


def count_bits(payload: bytes) -> int:
    """Return how many bits of a chunk are set."""
    size = len(payload)
    if size == _CHUNK_BYTES:
        return int.from_bytes(payload, "little").bit_count()
    return CHUNK_BITS - size // 2 if size % 2 else size // 2


def check_chunk(name: str, payload: Any) -> bytes:
    """Accept a chunk in canonical form. Raises InvalidRequest."""
    if type(payload) is bytes and 0 < len(payload) <= _CHUNK_BYTES:
        try:
            bits = unpack_bits(payload)
        except ValueError:
            bits = BitMap()
        if bits and bits.max() < CHUNK_BITS and pack_bits(bits) == payload:
            return payload
    raise InvalidRequest(f"{name} is not a valid bitmap chunk")


def combined(how: str, chunk_lists: Sequence[Sequence[Any]]) -> list[Any]:
    """Combine chunk lists with `and`, `or`, `xor` or `difference` (the first minus the others)."""
    if how not in _COMBINATIONS:
        raise InvalidRequest(f"bitmap operation is {how!r}, expected one of {', '.join(_COMBINATIONS)}")
    maps = [dict(zip(chunks[::2], chunks[1::2], strict=True)) for chunks in chunk_lists]
    result: list[Any] = []
    for number in sorted({number for chunks in maps for number in chunks}):
        bits = reduce(_COMBINATIONS[how], [unpack_bits(chunks.get(number, b"")) for chunks in maps])
        if bits:
            result += (number, pack_bits(bits))
    return result


def positions(chunks: Sequence[Any]) -> Iterator[int]:
    """Iterate over the offsets of all bits that are set in a chunk list, ascending."""
    for number, payload in zip(chunks[::2], chunks[1::2], strict=True):
        start = number * CHUNK_BITS
        yield from [start + position for position in unpack_bits(payload)]


def count(chunks: Sequence[Any]) -> int:
    """Return how many bits are set in a chunk list."""
    return sum(map(count_bits, chunks[1::2]))


def _listed(bits: BitMap) -> bytes:
    data = bits.serialize()
    if not data.startswith(_NO_RUNS_BYTES):
        data = (bits & _FULL).serialize()  # the intersection with an array container is an array container
    return data[_HEADER.size :]
