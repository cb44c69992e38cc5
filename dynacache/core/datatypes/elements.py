"""The elements of a list, by name (their position) and by index.

Positions never change, so pages store elements in order (``pages.IN_ORDER``), and a lookup decodes only the pages it
needs. Unlike a sorted set, a list needs no separate index (``sorted_views``).
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from operator import add

import attrs

from dynacache.core.versioning.collections.cells import Cells, cell_payload, newest_payload
from dynacache.core.versioning.collections.columns import between, index_of
from dynacache.core.versioning.collections.packed_pages import PackedPages
from dynacache.core.versioning.collections.pages import IN_ORDER, Pages, unpack_page


@attrs.frozen(eq=False)
class Elements:
    """A snapshot of a list. ``pages`` must hold only its elements."""

    pages: Pages

    def __len__(self) -> int:
        return self.pages.count

    def __getitem__(self, indexes: slice) -> list[bytes]:
        """Return the names of a slice."""
        return [name[1:] for name, _ in self._between(indexes)]

    def values(self, indexes: slice) -> list[bytes]:
        """Return the values of a slice."""
        return [newest_payload(cells) for _, cells in self._between(indexes)]

    def index(self, name: bytes) -> int:
        """Return the number of elements before a name."""
        place = self.pages.page_index(IN_ORDER + name)
        return self.pages.first_indexes[place] + bisect_left(
            sorted(unpack_page(self.pages.pages[place])), IN_ORDER + name
        )

    def with_value(self, value: bytes, reverse: bool = False) -> Iterator[bytes]:
        """Yield the names of the elements with a value.

        Searching a page's bytes is fifty times faster than decoding it.
        """
        for page in reversed(self.pages.pages) if reverse else self.pages.pages:
            if value in page:
                found = [name[1:] for name, cells in unpack_page(page).items() if newest_payload(cells) == value]
                yield from sorted(found, reverse=reverse)

    def indexes_of(self, value: bytes, within: range, reverse: bool = False) -> Iterator[int]:
        """Yield the indexes of a value that lie in a range."""
        firsts = self.pages.first_indexes
        places = range(bisect_right(firsts, within.start) - 1, bisect_left(firsts, within.stop))
        for place in reversed(places) if reverse else places:
            if value in self.pages.pages[place]:
                start = max(firsts[place], within.start)
                stop = min(firsts[place + 1], within.stop)
                found = [index for index, held in enumerate(self.values(slice(start, stop)), start) if held == value]
                yield from reversed(found) if reverse else found

    def _between(self, indexes: slice) -> Iterator[tuple[bytes, Cells]]:
        """Decode one page at a time."""
        start, stop, _ = indexes.indices(self.pages.count)
        if start >= stop:
            return
        firsts = self.pages.first_indexes
        for place in range(bisect_right(firsts, start) - 1, len(self.pages.pages)):
            if firsts[place] >= stop:
                return
            found = sorted(unpack_page(self.pages.pages[place]).items())
            yield from found[max(start - firsts[place], 0) : stop - firsts[place]]


@attrs.frozen(eq=False)
class PackedElements(Elements):
    """A packed list with one cell for each element, so that an element's index is its row."""

    pages: PackedPages

    def __getitem__(self, indexes: slice) -> list[bytes]:
        start, stop, _ = indexes.indices(self.pages.count)
        return between(self.pages.names, start, stop) if start < stop else []

    def values(self, indexes: slice) -> list[bytes]:
        start, stop, _ = indexes.indices(self.pages.count)
        if start >= stop:
            return []
        tails = between(self.pages.tails, start, stop)
        if self.pages.is_plain():
            return tails
        return list(map(cell_payload, map(add, between(self.pages.stamps, start, stop), tails)))

    def index(self, name: bytes) -> int:
        return bisect_left(self.pages.names, name)

    def indexes_of(self, value: bytes, within: range, reverse: bool = False) -> Iterator[int]:
        values = self.values(slice(within.start, within.stop))
        found = [index for index, held in zip(within, values, strict=True) if held == value]
        return reversed(found) if reverse else iter(found)

    def with_value(self, value: bytes, reverse: bool = False) -> Iterator[bytes]:
        if not self.pages.is_plain() or index_of(self.pages.tails, value) >= 0:
            rows = [row for row, held in enumerate(self.values(slice(None))) if held == value]
            for row in reversed(rows) if reverse else rows:
                yield self.pages.names[row]
