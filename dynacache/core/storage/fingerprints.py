"""A set of fingerprints at eight bytes each, in sorted blocks that split one at a time."""

from array import array
from bisect import bisect_left, bisect_right
from typing import Final

import attrs

_HALF_COUNT: Final = 1_024


@attrs.define(eq=False)
class Fingerprints:
    """A set that only grows."""

    _blocks: "list[array[int]]" = attrs.field(factory=lambda: [array("Q")])
    _bounds: list[int] = attrs.field(factory=list)
    """The least number of each block but the first."""

    def add(self, number: int) -> None:
        """Add a fingerprint."""
        place = bisect_right(self._bounds, number)
        block = self._blocks[place]
        at = bisect_left(block, number)
        if at == len(block) or block[at] != number:
            block.insert(at, number)
        if len(block) >= 2 * _HALF_COUNT:
            self._split(place)

    def update(self, numbers: list[int]) -> None:
        """Add fingerprints. This is quick if they are above all earlier ones."""
        ordered = sorted(set(numbers))
        last = self._blocks[-1]
        if last and ordered and ordered[0] <= last[-1]:
            for number in ordered:
                self.add(number)
            return
        last.extend(ordered)
        while len(self._blocks[-1]) >= 2 * _HALF_COUNT:
            self._split(len(self._blocks) - 1)

    def _split(self, place: int) -> None:
        block = self._blocks[place]
        self._blocks[place : place + 1] = block[:_HALF_COUNT], block[_HALF_COUNT:]
        self._bounds.insert(place, block[_HALF_COUNT])

    def between(self, low: int, high: int) -> set[int]:
        """Return the fingerprints from ``low`` to below ``high``."""
        found: set[int] = set()
        for block in self._blocks[bisect_right(self._bounds, low) : bisect_right(self._bounds, high) + 1]:
            found.update(block[bisect_left(block, low) : bisect_left(block, high)])
        return found

    def __contains__(self, number: int) -> bool:
        block = self._blocks[bisect_right(self._bounds, number)]
        at = bisect_left(block, number)
        return at < len(block) and block[at] == number

    def __bool__(self) -> bool:
        return bool(self._blocks[0])
