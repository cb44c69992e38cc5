"""The members of one collection, in pages that are never changed.

What: a member has one cell (``cells``) for each write of it that no other has replaced. Members stand in *pages* by
their addresses; a page is ``digest 16 B`` and a msgpack map from members to cells (one as bytes, several as a sorted
list). ``Pages`` is all of them, with their count and digest.

Invariants: nothing is changed in place: a change makes one new page and shares all others. A page covers the addresses
from its start to the next one's; it is cut in two when it has more than ``PAGE_MEMBERS``, so replicas may cut them
differently. The digest is the XOR over all cells, whatever the pages, so equal members have equal digests on every
replica.

Why two kinds of addresses: hashes spread members evenly, whatever their names. An element of a list is its own address
(``IN_ORDER``), so neighbours share a page: an index is found by counting pages, and a range, a pop or a trim looks into
those alone that it concerns.

Why pages: one packed value would have to be copied for each new member, a dictionary of members costs four times the
memory and is walked by the collector. A write copies some kilobytes whatever the collection has, and two replicas that
differ in one member differ in one page.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final

import attrs
import mmh3
import msgpack

from dynacache.versioning.cells import Cells, cell_origin, listed
from dynacache.versioning.encoding import pack

__all__ = [
    "DIGEST_BYTES",
    "END",
    "IN_ORDER",
    "NEVER_OLD",
    "NO_PAGES",
    "PAGE_BYTES",
    "PAGE_MEMBERS",
    "Pages",
    "address",
    "assembled",
    "cells_digest",
    "one_page",
    "pages_of",
    "unpack_page",
]

PAGE_MEMBERS: Final = 64
"""Members of a page, beyond which it is halved."""

PAGE_BYTES: Final = 16_384
"""Bytes of a page, beyond which it is halved if it has more than one member."""

DIGEST_BYTES: Final = 16

NEVER_OLD: Final = 2**64 - 1
"""The oldest time of no members at all."""

IN_ORDER: Final = b"\x04"
"""What a member begins with that stands in the order of the members' names: an element of a list."""

END: Final = b"\xff" * 5
"""What is above every address."""

_OBJECT_BYTES: Final = 65
"""What a page costs beside its bytes: the head of the object, its places in three tuples, its start."""

_LARGE_MAP: Final = 0xDE
"""How msgpack begins a map of more than 15 entries, whose number follows in 2 bytes, and after the next code in 4."""

_unpack = msgpack.unpackb
_hash: Callable[[bytes, int], bytes] = mmh3.mmh3_32_digest
_digest: Callable[[bytes, int], int] = mmh3.mmh3_x64_128_uintdigest


def address(member: bytes) -> bytes:
    """Return that by which a member has its page."""
    return member if member.startswith(IN_ORDER) else _hash(member, 0)


def cells_digest(member: bytes, cells: Cells | None) -> int:
    """Return what a member adds to a digest. Not proof against an adversary who may write."""
    if type(cells) is bytes:
        return _digest(member + cells, len(member))
    digest = 0
    for cell in listed(cells) if cells else ():
        digest ^= _digest(member + cell, len(member))
    return digest


def unpack_page(page: bytes) -> dict[bytes, Cells]:
    """Return a page's members."""
    members: dict[bytes, Cells] = _unpack(memoryview(page)[DIGEST_BYTES:], strict_map_key=False)
    return members


@attrs.define(eq=False)
class Pages:
    """All members of one collection. ``starts[i]`` is the first address of ``pages[i]``; the first start is empty.

    ``oldest`` is no later than anything that is in a cell.
    """

    starts: tuple[bytes, ...]
    pages: tuple[bytes, ...]
    count: int
    digest: int
    size_bytes: int
    """What the pages take in memory."""
    oldest: int
    counts: tuple[int, ...]
    """How many members each page has."""
    _firsts: list[int] | None = attrs.field(default=None, init=False, repr=False)

    @property
    def firsts(self) -> Sequence[int]:
        """How many members stand before each page, and after the last one: the index of a page's first member, where
        members are in order."""
        if self._firsts is None:
            self._firsts = list(accumulate(self.counts, initial=0))
        return self._firsts

    def find(self, member: bytes) -> Cells | None:
        """Return a member's cells, None if it is not there."""
        page = self.pages[self.place_of(member)]
        # To search the bytes for a name costs a tenth of unpacking them, and new members are looked for as well.
        return unpack_page(page).get(member) if member in page else None

    def place_of(self, member: bytes) -> int:
        """Return the place of the page that a member stands in, if it is there."""
        return bisect_right(self.starts, address(member)) - 1

    def items(self) -> Iterator[tuple[bytes, Cells]]:
        """Yield every member with its cells."""
        for page in self.pages:
            yield from unpack_page(page).items()

    def grouped(self, members: Iterable[bytes]) -> dict[int, list[bytes]]:
        """Return members by the place of their page."""
        starts = self.starts
        if len(starts) == 1:
            names = list(members)
            return {0: names} if names else {}
        grouped: dict[int, list[bytes]] = {}
        for member in members:
            grouped.setdefault(bisect_right(starts, address(member)) - 1, []).append(member)
        return grouped

    def changed(self, members: Iterable[bytes], change: Callable[[bytes, Cells | None], Cells | None]) -> "Pages":
        """Return the pages with what ``change(member, its cells or None)`` makes of members; None takes one out."""
        fresh: dict[int, list[tuple[bytes, bytes]]] = {}
        count, difference, oldest = self.count, 0, self.oldest
        for place, names in self.grouped(members).items():
            page = self.pages[place]
            contents = unpack_page(page)
            count_before, difference_before = len(contents), difference
            for member in names:
                before = contents.get(member)
                after = change(member, before)
                if after is before or after == before:
                    continue
                difference ^= cells_digest(member, before) ^ cells_digest(member, after)
                if after is None:
                    del contents[member]
                else:
                    contents[member] = after
                    if (time := _oldest(after)) < oldest:
                        oldest = time
            if difference != difference_before or len(contents) != count_before:
                digest = int.from_bytes(page[:DIGEST_BYTES], "big") ^ difference ^ difference_before
                fresh[place] = self._repacked(place, contents, digest)
                count += len(contents) - count_before
        if not fresh:
            return self
        return self._with(fresh, count, self.digest ^ difference, oldest) if count else NO_PAGES

    def without(self, members: Iterable[bytes]) -> tuple["Pages", list[bytes]]:
        """Return the pages without some members, and all cells that these had."""
        fresh: dict[int, list[tuple[bytes, bytes]]] = {}
        taken: list[Cells] = []
        count, difference = self.count, 0
        for place, names in self.grouped(members).items():
            page = self.pages[place]
            contents = unpack_page(page)
            gone = {member: contents.pop(member) for member in names if member in contents}
            if gone:
                before = int.from_bytes(page[:DIGEST_BYTES], "big")
                # Of what goes and what stays, the lesser part says what the digest will be.
                digest = before ^ _digest_of(gone) if len(gone) <= len(contents) else _digest_of(contents)
                difference ^= before ^ digest
                count -= len(gone)
                taken += gone.values()
                fresh[place] = self._repacked(place, contents, digest)
        cells = [cell for held in taken for cell in listed(held)]
        if not fresh:
            return self, cells
        return (self._with(fresh, count, self.digest ^ difference, self.oldest) if count else NO_PAGES), cells

    def updated(self, changes: Mapping[bytes, Cells | None]) -> "Pages":
        """Return the pages with other cells for some members; None takes a member out."""
        return self.changed(changes, lambda member, _: changes[member])

    def _repacked(self, place: int, contents: dict[bytes, Cells], digest: int) -> list[tuple[bytes, bytes]]:
        """Return what stands in place of a page, as (start, page), when it has other contents."""
        if not contents and place:
            return []  # the page before it covers its addresses from now on
        page = digest.to_bytes(DIGEST_BYTES, "big") + pack(contents)
        if len(contents) > PAGE_MEMBERS or (len(page) > PAGE_BYTES and len(contents) > 1):
            return _cut(self.starts[place], self._end(place), contents)
        return [(self.starts[place], page)]

    def _with(self, fresh: dict[int, list[tuple[bytes, bytes]]], count: int, digest: int, oldest: int) -> "Pages":
        """Return the pages with others in some places; one copy of the rest, however many those are."""
        pages, counts, size = list(self.pages), list(self.counts), self.size_bytes
        if len(fresh) == 1:
            ((place, parts),) = fresh.items()
            if len(parts) == 1:  # the usual write: one page is replaced
                page = parts[0][1]
                size += len(page) - len(pages[place])
                pages[place] = page
                counts[place] += count - self.count
                return Pages(self.starts, tuple(pages), count, digest, size, oldest, tuple(counts))
        starts = list(self.starts)
        # From the last to the first, so that a halved one does not move those still to come.
        for place in sorted(fresh, reverse=True):
            parts = fresh[place]
            size += sum([len(page) + _OBJECT_BYTES for _, page in parts]) - len(pages[place]) - _OBJECT_BYTES
            starts[place : place + 1] = [start for start, _ in parts]
            pages[place : place + 1] = [page for _, page in parts]
            counts[place : place + 1] = [_count(page) for _, page in parts]
        return Pages(tuple(starts), tuple(pages), count, digest, size, oldest, tuple(counts))

    def _end(self, place: int) -> bytes:
        return self.starts[place + 1] if place + 1 < len(self.starts) else END


def pages_of(members: dict[bytes, Cells]) -> Pages:
    """Return the pages of some members."""
    if not members:
        return NO_PAGES
    parts = _cut(b"", END, members)
    digest = 0
    for _, page in parts:
        digest ^= int.from_bytes(page[:DIGEST_BYTES], "big")
    return assembled(parts, len(members), digest, min(map(_oldest, members.values())))


def one_page(members: dict[bytes, Cells]) -> tuple[bytes, int]:
    """Return a single page with all members of a delta, and their oldest time."""
    digest, oldest = 0, NEVER_OLD
    for member, cells in members.items():
        if cells:
            digest ^= cells_digest(member, cells)
            oldest = min(oldest, _oldest(cells))
    return digest.to_bytes(DIGEST_BYTES, "big") + pack(members), oldest


def assembled(parts: list[tuple[bytes, bytes]], count: int, digest: int, oldest: int) -> Pages:
    """Return the pages that (start, page) make, whose count, digest and oldest time are known."""
    starts, pages = zip(*parts, strict=True)
    size = sum(map(len, pages)) + _OBJECT_BYTES * len(pages)
    return Pages(starts, pages, count, digest, size, oldest, tuple(map(_count, pages)))


def _count(page: bytes) -> int:
    """Return how many members a page has: what the head of a msgpack map says."""
    head = page[DIGEST_BYTES]
    if head < _LARGE_MAP:
        return head & 15
    return int.from_bytes(page[DIGEST_BYTES + 1 : DIGEST_BYTES + (3 if head == _LARGE_MAP else 5)], "big")


def _digest_of(members: dict[bytes, Cells]) -> int:
    """Return the digest of some members."""
    digest = 0
    for member, cells in members.items():
        digest ^= _digest(member + cells, len(member)) if type(cells) is bytes else cells_digest(member, cells)
    return digest


def _oldest(cells: Cells) -> int:
    return (
        cell_origin(cells)[0]
        if type(cells) is bytes
        else min([cell_origin(cell)[0] for cell in listed(cells)], default=NEVER_OLD)
    )


def _cut(start: bytes, end: bytes, contents: dict[bytes, Cells]) -> list[tuple[bytes, bytes]]:
    """Return (start, page) for members with addresses from ``start`` to ``end``, cut until each page is small."""
    if len(contents) < 2:
        return [(start, _page(contents, pack(contents)))]
    pages, left = [], [(start, end, sorted([(address(member), member) for member in contents]))]
    while left:
        start, end, members = left.pop()
        lowest = members[0][0]
        border = _border(lowest, members[-1][0])
        # One member cannot be cut, nor can those beyond the borders of their page, which only a peer that lies has.
        is_whole = not max(start, lowest) < border < end
        if len(members) <= PAGE_MEMBERS or is_whole:
            part = {member: contents[member] for _, member in members}
            packed = pack(part)
            if len(packed) <= PAGE_BYTES or is_whole:
                pages.append((start, _page(part, packed)))
                continue
        middle = bisect_left(members, (border,))
        left += [(border, end, members[middle:]), (start, border, members[:middle])]
    return pages


def _page(contents: dict[bytes, Cells], packed: bytes) -> bytes:
    return _digest_of(contents).to_bytes(DIGEST_BYTES, "big") + packed


def _border(first: bytes, last: bytes) -> bytes:
    """Return the roundest address above one, up to another: where a page is cut hardly depends on what is in it."""
    size = max(len(first), len(last))
    low, high = [int.from_bytes(each.ljust(size, b"\0"), "big") for each in (first, last)]
    zeros = max((low ^ high).bit_length() - 1, 0)
    return (high >> zeros << zeros).to_bytes(size, "big").rstrip(b"\0")


NO_PAGES: Final = assembled(_cut(b"", END, {}), 0, 0, NEVER_OLD)
"""A collection without members."""
