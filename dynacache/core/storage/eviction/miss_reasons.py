"""Remembers why keys were removed, so that a miss can say *expired*, *evicted* or *invalidated*.

It is a fixed array of 64-bit cells, indexed by key hash. A cell holds its four latest keys, each as 14 hash bits and a
reason, so at most one lookup in 4,096 is a false match. A key that is missing from a cell with a free place was never
written; if the cell is full, it may have been removed long ago. The array takes 1/256 of the memory limit.
"""

from array import array
from collections.abc import Iterable
from typing import Final

from dynacache.core.storage import primitives
from dynacache.core.storage.merkle.contributions import REST_BITS
from dynacache.types import MissReason

PLACES: Final = 4
"""Keys that a cell remembers."""

_BYTES_A_CELL: Final = 2_048
_LEAST_CELLS: Final = 1 << 5
_MOST_CELLS: Final = 1 << 22
"""Sixteen million keys. The array is allocated at once, and older removals only lose their reason."""

_PLACE_BITS: Final = 16
_PRINT_MASK: Final = 0xFFFC
_PRINT_SHIFT: Final = REST_BITS - _PLACE_BITS
"""The print is the highest bits that a fingerprint has of its key's digest; the cell's number is the lowest."""

_NEWER_MASK: Final = (1 << _PLACE_BITS * (PLACES - 1)) - 1
_OLDEST_SHIFT: Final = _PLACE_BITS * (PLACES - 1)
_REASONS: Final = (None, MissReason.EXPIRED, MissReason.EVICTED, MissReason.INVALIDATED)
"""By the last two bits of a place; an empty one is 0."""


def cells_of(limit_bytes: int) -> int:
    """Return the number of cells kept under a limit: a power of two, 8 bytes each."""
    wanted = max(_LEAST_CELLS, min(_MOST_CELLS, limit_bytes // _BYTES_A_CELL))
    return 1 << (wanted.bit_length() - 1)


class MissReasons:
    """The memory."""

    cells: int
    _cells: "array[int]"

    def __init__(self, cells: int) -> None:
        self.cells = cells
        assert self.cells & (self.cells - 1) == 0, "cells are addressed by mask"
        assert not self.cells - 1 >> _PRINT_SHIFT, "a print says nothing that the cell has said"
        self._cells = array("Q", bytes(8 * self.cells))

    def add(self, key: bytes, reason: MissReason) -> None:
        """Remember why a key is not there any more."""
        self.add_numbers((primitives.digest(key, 0),), reason)

    def add_numbers(self, numbers: Iterable[int], reason: MissReason) -> None:
        """As ``add``, for some fingerprints."""
        cells = self._cells
        mask = self.cells - 1
        code = _REASONS.index(reason)
        for number in numbers:
            at = number & mask
            kept = primitives.number_at(cells, at) & _NEWER_MASK
            primitives.set_number(cells, at, kept << _PLACE_BITS | number >> _PRINT_SHIFT & _PRINT_MASK | code)

    def reason(self, key: bytes) -> MissReason:
        """Return why a key went last; ``NEVER_WRITTEN`` if it did not, ``NEVER_OR_LONG_AGO`` if that is not known."""
        number = primitives.digest(key, 0)
        cell = left = self._cells[number & self.cells - 1]
        wanted = number >> _PRINT_SHIFT & _PRINT_MASK
        while left:
            found = _REASONS[left & 3]
            if found is not None and left & _PRINT_MASK == wanted:
                return found
            left >>= _PLACE_BITS
        return MissReason.NEVER_OR_LONG_AGO if cell >> _OLDEST_SHIFT else MissReason.NEVER_WRITTEN

    @property
    def size_bytes(self) -> int:
        """The memory it occupies; constant."""
        return 8 * self.cells
