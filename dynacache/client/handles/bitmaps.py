"""Bitmaps: ``cache.bitmap("seen:today")``.

What: the methods of `Bitmap`, and `Bits`, which is what several bitmaps are together. Offsets are from 0 to 2**63 - 1;
what is not set costs nothing.

Invariant: a bit that is set is never lost to a concurrent writer. A clear may be undone by whoever changes another bit
of the same 4,096 at the same time.

Why the client puts bitmaps together: as for sets. What travels are chunks as nodes hold them, most of them shorter than
the bits that they stand for.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, Unpack

import attrs

from dynacache.client.calls import Call
from dynacache.client.handles.base import Handle, ModeT, Reading, Steps, Writing, operation, returned, several
from dynacache.client.options import Duration
from dynacache.client.values import Key
from dynacache.datatypes.arguments import ITEMS_LIMIT
from dynacache.datatypes.bit_chunks import OFFSET_LIMIT, combined, count, positions

__all__ = ["Bitmap", "Bits"]

_PART: Final = 2 * ITEMS_LIMIT
"""Elements of a chunk list that one call takes."""
_plain = returned()


@attrs.frozen(repr=False)
class Bits:
    """Bits that are set: ``len`` counts them, iterating gives their offsets, ascending."""

    _chunks: Sequence[Any]

    def __len__(self) -> int:
        return count(self._chunks)

    def __iter__(self) -> Iterator[int]:
        return positions(self._chunks)

    def __repr__(self) -> str:
        return f"<{len(self)} bits>"


class Bitmap(Handle[ModeT]):
    """Bits under one key."""

    __slots__ = ()
    type_name = "bitmap"

    @operation
    def set(self, offset: int, bit: bool = True, **options: Unpack[Writing]) -> Call[bool]:
        """Set or clear the bit at an offset; return what it was. O(1)."""
        return self._call("set", [offset, bit], _plain, **options)

    @operation
    def get(self, offset: int, **options: Unpack[Reading]) -> Call[bool]:
        """Return the bit at an offset. O(1)."""
        return self._call("get", [offset], _plain, **options)

    @operation
    def count(self, start: int = 0, stop: int = OFFSET_LIMIT, **options: Unpack[Reading]) -> Call[int]:
        """Return how many bits are set from ``start`` up to ``stop``, which is left out. O(log n)."""
        return self._call("count", [start, stop], _plain, **options)

    @operation
    def find(self, bit: bool = True, start: int = 0, **options: Unpack[Reading]) -> Call[int | None]:
        """Return the offset of the first bit that is set, or clear, from ``start`` on; None if there is none."""
        return self._call("find", [bit, start], _plain, **options)

    @operation
    def positions(self, start: int = 0, count: int = ITEMS_LIMIT, **options: Unpack[Reading]) -> Call[list[int]]:
        """Return the offsets of up to ``count`` bits that are set, from ``start`` on."""
        return self._call("positions", [start, count], _plain, **options)

    @several
    def union(self, *others: Key, **options: Unpack[Reading]) -> Steps[Bits]:
        """Return the bits that are set in this bitmap or in any under other keys. Each is read on its own: together
        they are no snapshot. O(n) of all of them."""
        return Bits(combined("or", (yield self._all(others, options))))

    @several
    def intersection(self, *others: Key, **options: Unpack[Reading]) -> Steps[Bits]:
        """Return the bits that are set in this bitmap and in all others; else as `union`."""
        return Bits(combined("and", (yield self._all(others, options))))

    @several
    def difference(self, *others: Key, **options: Unpack[Reading]) -> Steps[Bits]:
        """Return the bits that are set in this bitmap and in none of the others; else as `union`."""
        return Bits(combined("difference", (yield self._all(others, options))))

    @several
    def symmetric_difference(self, *others: Key, **options: Unpack[Reading]) -> Steps[Bits]:
        """Return the bits that are set in an odd number of these bitmaps (xor); else as `union`."""
        return Bits(combined("xor", (yield self._all(others, options))))

    @several
    def merge(self, *others: Key, ttl: Duration | None = None, **options: Unpack[Reading]) -> Steps[int]:
        """Set the bits here that are set in bitmaps under other keys; return how many were clear. Done again after an
        error it does no harm."""
        chunks = combined("or", (yield [self._call("chunks", [], _plain, key=key, **options) for key in others]))
        parts = [chunks[start : start + _PART] for start in range(0, len(chunks), _PART)]
        return sum((yield [self._call("merge_in", [part], _plain, ttl=ttl, **options) for part in parts]))

    def _all(self, others: tuple[Key, ...], options: Reading) -> list[Call[Any]]:
        return [self._call("chunks", [], _plain, key=key, **options) for key in (self.key, *others)]
