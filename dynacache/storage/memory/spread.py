"""How the live entries of one named namespace are spread over the partitions.

The index of a partition mixes all namespaces, so the few keys of a small one could be found only by reading every key.
A small namespace therefore keeps the tree position of each entry, in four bytes. A larger one keeps a count for each
partition, until it is empty again.
"""

from array import array
from bisect import bisect_left, insort
from typing import Final

import attrs

from dynacache.storage.merkle.contributions import PREFIX_BITS

LISTED_LIMIT = 16_384
"""The entries up to which positions are kept. A change moves half of them, which takes under a microsecond."""

_POSITION_MASK: Final = (1 << PREFIX_BITS) - 1


@attrs.define
class Spread:
    """A namespace has the partitions of one replication factor. They are numbered from 0 here."""

    _partition_count: int
    _places: "array[int]" = attrs.field(factory=lambda: array("I"))
    """The sorted ``partition << PREFIX_BITS | position`` of all entries, unless there are ``_counts``."""
    _counts: "array[int] | None" = None

    def add(self, shard: int, position: int) -> None:
        """Take note of a new entry."""
        partition = shard % self._partition_count
        if self._counts is not None:
            self._counts[partition] += 1
            return
        insort(self._places, partition << PREFIX_BITS | position)
        if len(self._places) > LISTED_LIMIT:
            self._counts = array("I", map(self.count, range(self._partition_count)))
            self._places = array("I")

    def remove(self, shard: int, position: int, is_last: bool) -> None:
        """Take note that an entry has gone."""
        partition = shard % self._partition_count
        if self._counts is None:
            del self._places[bisect_left(self._places, partition << PREFIX_BITS | position)]
        elif is_last:
            self._counts = None
        else:
            self._counts[partition] -= 1

    def count(self, shard: int) -> int:
        """Return the number of entries in a partition."""
        partition = shard % self._partition_count
        if self._counts is not None:
            return self._counts[partition]
        return len(self._places_in(partition)) if self._places else 0

    def positions(self, shard: int) -> list[int] | None:
        """Return the distinct tree positions of a partition's entries, or None if the namespace is too large."""
        if self._counts is not None:
            return None
        return sorted({place & _POSITION_MASK for place in self._places_in(shard % self._partition_count)})

    def _places_in(self, partition: int) -> "array[int]":
        places = self._places
        first = bisect_left(places, partition << PREFIX_BITS)
        return places[first : bisect_left(places, partition + 1 << PREFIX_BITS, first)]
