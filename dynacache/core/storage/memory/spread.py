"""How the live entries of one named namespace are spread over the partitions.

The index of a partition mixes all namespaces, so the few keys of a small one could be found only by reading every key.
A small namespace therefore keeps the tree position of each entry, in four bytes. A larger one keeps a count for each
partition, until it is empty again.
"""

from array import array
from bisect import bisect_left, insort
from typing import Final

import attrs

from dynacache.core.storage.merkle.contributions import PREFIX_BITS

LISTED_LIMIT = 16_384
"""The entries up to which positions are kept. A removal moves half of them, which takes under a microsecond."""

_FEW_COUNT: Final = 1_024
"""Inserting more places one by one would take longer than sorting all."""
_POSITION_MASK: Final = (1 << PREFIX_BITS) - 1


@attrs.define
class Spread:
    """A namespace has the partitions of one replication factor. They are numbered from 0 here."""

    _partition_count: int
    _places: "array[int]" = attrs.field(factory=lambda: array("I"))
    """The ``partition << PREFIX_BITS | position`` of all entries, unless there are ``_counts``."""
    _sorted_count: int = 0
    """The first so many are in order. The others are sorted when that is needed, so that a write only appends."""
    _counts: "array[int] | None" = None

    def add(self, shard: int, position: int) -> None:
        """Take note of a new entry."""
        if self._counts is not None:
            self._counts[shard % self._partition_count] += 1
            return
        places = self._places
        places.append(shard % self._partition_count << PREFIX_BITS | position)
        if len(places) > LISTED_LIMIT:
            self._counts = array("I", [0]) * self._partition_count
            for place in places:
                self._counts[place >> PREFIX_BITS] += 1
            self._places = array("I")
            self._sorted_count = 0

    def remove(self, shard: int, position: int, is_last: bool) -> None:
        """Take note that an entry has gone."""
        partition = shard % self._partition_count
        if self._counts is None:
            places = self._sorted_places()
            del places[bisect_left(places, partition << PREFIX_BITS | position)]
            self._sorted_count -= 1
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

    def _sorted_places(self) -> "array[int]":
        places = self._places
        if len(places) - self._sorted_count > _FEW_COUNT:
            places[:] = array("I", sorted(places))
        elif len(places) > self._sorted_count:
            added = places[self._sorted_count :]
            del places[self._sorted_count :]
            for place in added:
                insort(places, place)
        self._sorted_count = len(places)
        return places

    def _places_in(self, partition: int) -> "array[int]":
        places = self._sorted_places()
        first = bisect_left(places, partition << PREFIX_BITS)
        return places[first : bisect_left(places, partition + 1 << PREFIX_BITS, first)]
