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

_HEADER_BYTES: Final = {0xDC: 3, 0xDD: 5}


class Listing:
    """Packs the parts of a list as they are produced. It can be read once `pack` has returned True."""

    def __init__(self, source: Iterator[list[Any]]) -> None:
        self._source = source
        self._packed: list[bytes] = []
        self._count = 0
        self.size_bytes = 0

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
            self._packed.append(msgpack.packb(part))
            self._count += len(part)
            self.size_bytes += len(self._packed[-1])
        return False

    def parts(self) -> Iterator[list[Any]]:
        """Decode one part at a time."""
        return map(msgpack.unpackb, self._packed)

    def take_parts(self) -> Iterator[list[Any]]:
        """Like `parts`, but free each one. The listing cannot be read again."""
        while self._packed:
            yield msgpack.unpackb(self._packed.pop(0))

    def pieces(self) -> list[Any]:
        """Return the encoding of the whole array, in pieces."""
        bodies = [memoryview(part)[_header_bytes(part) :] for part in self._packed]
        return [b"\xdd" + self._count.to_bytes(4, "big"), *bodies]


def _header_bytes(array: bytes) -> int:
    return _HEADER_BYTES.get(array[0], 1)
