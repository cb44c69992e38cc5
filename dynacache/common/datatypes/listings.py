"""A long list in a reply, held as MessagePack.

As Python objects, the members of a collection take up to three times the size of its record. Packed they take less than
the record, which is what admission control reserves for the reply. On the wire, a listing is a plain array.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

import msgpack

from dynacache.errors import InvalidRequest

TURN_PARTS: Final = 4
"""The parts that are packed in one turn. A list of no more parts than this needs no listing."""

MEMBER_OVERHEAD_BYTES: Final = 28
"""At least this much of each member's bytes in a record is not in a listing."""

_HEADER_BYTES: Final = {0xDC: 3, 0xDD: 5}
"""The header sizes of MessagePack's array 16 and array 32, by their first byte."""
_FIXARRAY: Final = range(0x90, 0xA0)
"""The one-byte headers of arrays with 0 to 15 elements."""


class Listing:
    """Packs the parts of a list as they are produced. It can be read once `pack` has returned True."""

    def __init__(self, source: Iterator[list[Any]]) -> None:
        self._source = source
        self.packed: list[bytes] = []
        self._count = 0
        self.size_bytes = 0

    @classmethod
    def of_packed(cls, parts: list[bytes]) -> "Listing":
        """Return the listing with these `packed` parts. Raises ValueError unless they begin as arrays."""
        listing = cls(iter(()))
        for part in parts:
            listing._add(part, _array_length(part))
        return listing

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        return chain.from_iterable(self.parts())

    def pack(self) -> bool:
        """Pack one turn's parts, and return whether there are no more. Raises InvalidRequest."""
        for _ in range(TURN_PARTS):
            try:
                part = next(self._source, None)
            except (LookupError, TypeError, ValueError, ArithmeticError) as error:
                raise InvalidRequest(f"the collection has a member that cannot be read: {error}") from error
            if part is None:
                return True
            self._add(msgpack.packb(part), len(part))
        return False

    def _add(self, part: bytes, count: int) -> None:
        self.packed.append(part)
        self._count += count
        self.size_bytes += len(part)

    def parts(self) -> Iterator[list[Any]]:
        """Decode one part at a time."""
        return map(msgpack.unpackb, self.packed)

    def take_parts(self) -> Iterator[list[Any]]:
        """Like `parts`, but free each one. The listing cannot be read again."""
        while self.packed:
            yield msgpack.unpackb(self.packed.pop(0))

    def pieces(self) -> list[Any]:
        """Return the encoding of the whole array, in pieces."""
        bodies = [memoryview(part)[_header_bytes(part) :] for part in self.packed]
        return [b"\xdd" + self._count.to_bytes(4, "big"), *bodies]


def _array_length(part: object) -> int:
    if type(part) is bytes and part:
        if part[0] in _FIXARRAY:
            return part[0] - _FIXARRAY.start
        if part[0] in _HEADER_BYTES:
            return int.from_bytes(part[1 : _header_bytes(part)])
    raise ValueError("a part of a list must be a packed array")


def _header_bytes(array: bytes) -> int:
    return _HEADER_BYTES.get(array[0], 1)
