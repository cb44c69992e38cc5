"""The members of a collection, in immutable pages.

A page is a 16-byte digest and a msgpack map from members to their cells (``cells``). It covers the addresses from its
start to the next page's, and is split when it grows too large. Replicas may split differently. A digest is the XOR over
all cells, so it does not depend on page boundaries.

A member's address is its hash, which spreads members evenly. A list element is its own address (``IN_ORDER``), so
neighbors share a page, an index is found by counting, and a range decodes only the pages it touches.

A write copies one page and shares the rest, and replicas that differ in one member differ in one page. A single packed
value would be copied on every write. A dictionary would take four times the memory and slow the garbage collector.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, pairwise
from typing import Final

import attrs
import mmh3
import msgpack

from dynacache.common.datatypes.codes import CURSOR_BYTES
from dynacache.common.versioning.encoding import pack
from dynacache.core.versioning.collections.cells import (
    NEVER_OLD,
    Cells,
    Change,
    change_members,
    digest_of,
    listed,
    oldest_of,
)

PAGE_MEMBERS: Final = 64
"""A page with more members is split."""

PAGE_BYTES: Final = 16_384
"""A larger page is split, unless it has only one member."""

DIGEST_BYTES: Final = 16

HASH_BYTES: Final = CURSOR_BYTES
"""The length of an address that is a hash."""

IN_ORDER: Final = b"\x04"
"""The prefix of list elements, which are ordered by name."""

END: Final = b"\xff" * 5
"""Greater than every address."""

_OBJECT_BYTES: Final = 65
"""The memory overhead of a page: the object header, its slots in three tuples, and its start."""

_LARGE_MAP: Final = 0xDE
"""The msgpack code of a map with a 2-byte length. The next code has a 4-byte length."""

_unpack = msgpack.unpackb
_hash: Callable[[bytes, int], bytes] = mmh3.mmh3_32_digest


def address(member: bytes) -> bytes:
    """Return the address that determines a member's page."""
    return member if member.startswith(IN_ORDER) else _hash(member, 0)


def unpack_page(page: bytes) -> dict[bytes, Cells]:
    """Return a page's members."""
    members: dict[bytes, Cells] = _unpack(memoryview(page)[DIGEST_BYTES:], strict_map_key=False)
    return members


@attrs.define(eq=False)
class Pages:
    """All members of one collection.

    ``starts[i]`` is the first address of ``pages[i]``, and ``starts[0]`` is empty. ``oldest`` is a lower bound on the
    time of any cell's content.
    """

    starts: tuple[bytes, ...]
    pages: tuple[bytes, ...]
    count: int
    digest: int
    size_bytes: int
    """The memory that the pages use."""
    oldest: int
    counts: tuple[int, ...]
    """The number of members in each page."""
    is_pinned: bool = attrs.field(default=False, init=False)
    """Whether they must not be packed, because later entries of the log may name these very pages."""
    _firsts: tuple[int, ...] | None = attrs.field(default=None, init=False, repr=False)
    _large_sizes: tuple[int, ...] | None = attrs.field(default=None, init=False, repr=False)

    @property
    def large_sizes(self) -> tuple[int, ...]:
        """The sizes of the pages that could not be split because their one member is large, largest first."""
        if self._large_sizes is None:
            sizes = [size for size in map(len, self.pages) if size > PAGE_BYTES]
            self._large_sizes = tuple(sorted(sizes, reverse=True))
        return self._large_sizes

    @property
    def first_indexes(self) -> Sequence[int]:
        """The number of members before each page, followed by the total."""
        if self._firsts is None:
            self._firsts = tuple(accumulate(self.counts, initial=0))
        return self._firsts

    def find(self, member: bytes) -> Cells | None:
        """Return a member's cells, or None."""
        page = self.pages[self.page_index(member)]
        # Searching the bytes costs a tenth of decoding them, and many lookups are for new members.
        return unpack_page(page).get(member) if member in page else None

    def page_index(self, member: bytes) -> int:
        """Return the index of the page that covers a member's address."""
        return bisect_right(self.starts, address(member)) - 1 if len(self.starts) > 1 else 0

    def ranges(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the start and the end of each page's addresses."""
        return pairwise((*self.starts, END))

    def items(self) -> Iterator[tuple[bytes, Cells]]:
        for page in self.pages:
            yield from unpack_page(page).items()

    def grouped(self, members: Iterable[bytes]) -> dict[int, list[bytes]]:
        """Group members by the index of their page."""
        starts = self.starts
        grouped: dict[int, list[bytes]] = {}
        for member in members:
            grouped.setdefault(bisect_right(starts, address(member)) - 1, []).append(member)
        return grouped

    def select(self, members: Iterable[bytes]) -> dict[bytes, Cells]:
        """Return the cells of those of some members that exist. Each of their pages is decoded once."""
        found: dict[bytes, Cells] = {}
        for index, names in self.grouped(members).items():
            contents = unpack_page(self.pages[index])
            found.update({name: contents[name] for name in names if name in contents})
        return found

    def changed(self, members: Iterable[bytes], change: Change) -> "Pages":
        """Replace each member's cells with ``change(member, cells or None)``. A result of None removes the member."""
        fresh: dict[int, list[tuple[bytes, bytes]]] = {}
        count = self.count
        difference = 0
        oldest = self.oldest
        for index, names in self.grouped(members).items():
            page = self.pages[index]
            contents = unpack_page(page)
            its_difference, oldest = change_members(contents, names, change, oldest)
            growth = len(contents) - self.counts[index]
            if its_difference or growth:
                fresh[index] = self._repacked(index, contents, int.from_bytes(page[:DIGEST_BYTES]) ^ its_difference)
                difference ^= its_difference
                count += growth
        if not fresh:
            return self
        return self._with(fresh, count, self.digest ^ difference, oldest) if count else NO_PAGES

    def without(self, members: Iterable[bytes]) -> tuple["Pages", list[bytes]]:
        """Return the pages without some members, and the removed cells."""
        fresh: dict[int, list[tuple[bytes, bytes]]] = {}
        taken: list[Cells] = []
        count = self.count
        difference = 0
        for index, names in self.grouped(members).items():
            page = self.pages[index]
            contents = unpack_page(page)
            gone = {member: contents.pop(member) for member in names if member in contents}
            if gone:
                before = int.from_bytes(page[:DIGEST_BYTES], "big")
                # Hash the removed or the remaining members, whichever are fewer.
                digest = before ^ digest_of(gone) if len(gone) <= len(contents) else digest_of(contents)
                difference ^= before ^ digest
                count -= len(gone)
                taken += gone.values()
                fresh[index] = self._repacked(index, contents, digest)
        cells = [cell for held in taken for cell in listed(held)]
        if not fresh:
            return self, cells
        return (self._with(fresh, count, self.digest ^ difference, self.oldest) if count else NO_PAGES), cells

    def with_oldest(self, oldest: int) -> "Pages":
        """Return the same members with a better bound on their time."""
        return attrs.evolve(self, oldest=oldest)

    def updated(self, changes: Mapping[bytes, Cells | None]) -> "Pages":
        """Return the pages with new cells for some members. None removes a member."""
        return self.changed(changes, lambda member, _: changes[member])

    def rewritten(self, contents_by_index: Iterable[tuple[int, dict[bytes, Cells]]]) -> "Pages":
        """Return the pages after some have lost cells, given what is left of those."""
        fresh: dict[int, list[tuple[bytes, bytes]]] = {}
        count = self.count
        digest = self.digest
        for index, contents in contents_by_index:
            its_digest = digest_of(contents)
            fresh[index] = self._repacked(index, contents, its_digest)
            digest ^= its_digest ^ int.from_bytes(self.pages[index][:DIGEST_BYTES])
            count += len(contents) - self.counts[index]
        if not fresh:
            return self
        if len(self.starts) == 1 and count:  # it may be packed, and so lack a list of pages to change
            return assembled(fresh[0], count, digest, self.oldest)
        return self._with(fresh, count, digest, self.oldest) if count else NO_PAGES

    def _repacked(self, index: int, contents: dict[bytes, Cells], digest: int) -> list[tuple[bytes, bytes]]:
        """Return the (start, page) pairs that replace a page whose contents changed."""
        if not contents and index:
            return []  # the previous page takes over its addresses
        page = digest.to_bytes(DIGEST_BYTES, "big") + pack(contents)
        if len(contents) > PAGE_MEMBERS or (len(page) > PAGE_BYTES and len(contents) > 1):
            return _split(self.starts[index], self._end(index), contents)
        return [(self.starts[index], page)]

    def _with(self, fresh: dict[int, list[tuple[bytes, bytes]]], count: int, digest: int, oldest: int) -> "Pages":
        """Replace the pages at some indexes, copying the tuples only once."""
        pages = list(self.pages)
        counts = list(self.counts)
        size = self.size_bytes
        starts = list(self.starts)
        # Go backwards, so that a split does not shift the remaining indexes.
        for index in sorted(fresh, reverse=True):
            size -= len(pages.pop(index)) + _OBJECT_BYTES
            del starts[index], counts[index]
            for start, page in reversed(fresh[index]):
                size += len(page) + _OBJECT_BYTES
                starts.insert(index, start)
                pages.insert(index, page)
                counts.insert(index, _count(page))
        changed = Pages(tuple(starts), tuple(pages), count, digest, size, oldest, tuple(counts))
        if self._large_sizes == () and all(len(page) <= PAGE_BYTES for parts in fresh.values() for _, page in parts):
            changed._large_sizes = ()  # so that a read after each write does not visit every page
        return changed

    def _end(self, index: int) -> bytes:
        return self.starts[index + 1] if index + 1 < len(self.starts) else END


def pages_of(members: dict[bytes, Cells]) -> Pages:
    """Build pages from members."""
    if not members:
        return NO_PAGES
    parts = _split(b"", END, members)
    digest = 0
    for _, page in parts:
        digest ^= int.from_bytes(page[:DIGEST_BYTES], "big")
    return assembled(parts, len(members), digest, oldest_of(members))


def without_cells(pages: Pages, is_gone: Callable[[bytes], bool], keeps_empty: bool) -> Pages:
    """Build pages without the cells that match ``is_gone``. ``keeps_empty``: a member without cells stays listed."""
    kept: dict[bytes, Cells] = {}
    for member, cells in pages.items():
        left = [cell for cell in listed(cells) if not is_gone(cell)]
        if left or keeps_empty:
            kept[member] = left[0] if len(left) == 1 else left
    return pages_of(kept)


def assembled(parts: list[tuple[bytes, bytes]], count: int, digest: int, oldest: int) -> Pages:
    """Build ``Pages`` from (start, page) pairs whose count, digest and oldest time are known."""
    starts, pages = zip(*parts, strict=True)
    return from_packed(starts, pages, count, digest, oldest)


def from_packed(starts: Sequence[bytes], pages: Sequence[bytes], count: int, digest: int, oldest: int) -> Pages:
    """Like ``assembled``, for the lists of a record. Raises ValueError if they are empty or differ in length."""
    if len(starts) != len(pages) or not pages:
        raise ValueError("expected a start for each page")
    size = sum(map(len, pages)) + _OBJECT_BYTES * len(pages)
    return Pages(tuple(starts), tuple(pages), count, digest, size, oldest, tuple(map(_count, pages)))


def _count(page: bytes) -> int:
    """Read a page's member count from its msgpack header."""
    head = page[DIGEST_BYTES]
    if head < _LARGE_MAP:
        return head & 15
    return int.from_bytes(page[DIGEST_BYTES + 1 : DIGEST_BYTES + (3 if head == _LARGE_MAP else 5)], "big")


def _split(start: bytes, end: bytes, contents: dict[bytes, Cells]) -> list[tuple[bytes, bytes]]:
    """Split the members with addresses from ``start`` to ``end`` into small (start, page) pairs."""
    if len(contents) < 2:
        return [(start, _page(contents, pack(contents)))]
    pages = []
    left = [(start, end, sorted([(address(member), member) for member in contents]))]
    while left:
        start, end, members = left.pop()
        lowest = members[0][0]
        split_at = _split_point(lowest, members[-1][0])
        # A single member cannot be split. Nor can members outside their page's range, which only a faulty peer sends.
        is_whole = not max(start, lowest) < split_at < end
        if len(members) <= PAGE_MEMBERS or is_whole:
            part = {member: contents[member] for _, member in members}
            packed = pack(part)
            if len(packed) <= PAGE_BYTES or is_whole:
                pages.append((start, _page(part, packed)))
                continue
        middle = bisect_left(members, (split_at,))
        left += [(split_at, end, members[middle:]), (start, split_at, members[:middle])]
    return pages


def _page(contents: dict[bytes, Cells], packed: bytes) -> bytes:
    return digest_of(contents).to_bytes(DIGEST_BYTES, "big") + packed


def _split_point(first: bytes, last: bytes) -> bytes:
    """Return the roundest address in (first, last], so that split points hardly depend on a page's contents."""
    size = max(len(first), len(last))
    low, high = [int.from_bytes(each.ljust(size, b"\0"), "big") for each in (first, last)]
    zeros = max((low ^ high).bit_length() - 1, 0)
    return (high >> zeros << zeros).to_bytes(size, "big").rstrip(b"\0")


NO_PAGES: Final = assembled(_split(b"", END, {}), 0, 0, NEVER_OLD)
"""A collection without members."""
