"""The implementations of ``members.Members``, for pages and for the packed form."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from random import Random
from typing import Any, Final

import attrs

from dynacache.common.datatypes.listings import TURN_PARTS
from dynacache.common.versioning.actors import Dot
from dynacache.core.datatypes.elements import Elements, PackedElements
from dynacache.core.datatypes.members import Index, MemberCell, Order, cells_of
from dynacache.core.datatypes.sorted_views import SortedViews
from dynacache.core.versioning.collections import pages as paging
from dynacache.core.versioning.collections.cells import Cells, cell_dot
from dynacache.core.versioning.collections.columns import between
from dynacache.core.versioning.collections.packed_pages import PackedPages
from dynacache.core.versioning.collections.pages import HASH_BYTES, Pages, address, pages_of, unpack_page

PART_BYTES: Final = 64 * 1024
"""The pages that one part of a long result is made from."""
SCAN_BYTES: Final = TURN_PARTS * PART_BYTES
"""One call of a scan ends with the page that reaches this size."""
_SCANNED_WHOLE_COUNT: Final = 512
"""Up to this many members are scanned in one call, whatever its count. Redis does that for its compact encodings."""
_UNPACKED_LIMIT: Final = 256


@attrs.define(eq=False)
class VisibleMembers:
    """A record's visible members of one type. Implements ``members.Members``."""

    key: bytes
    type_code: bytes
    pages: Pages
    sorted_views: SortedViews
    is_mixed: bool = False
    """Whether the pages also have members of another type."""
    _unpacked: dict[int, dict[bytes, Cells]] = attrs.field(factory=dict, init=False)
    """Some decoded pages, by index. A call with many members visits each page about fifty times."""

    def __len__(self) -> int:
        return len(self.names()) if self.is_mixed else self.pages.count

    def cells(self, member: bytes) -> Sequence[MemberCell]:
        found = self._find(member)
        return () if found is None else cells_of(found)

    def dots_of(self, member: bytes) -> tuple[Dot, ...]:
        found = self._find(member)
        if found is None:
            return ()
        return (cell_dot(found),) if type(found) is bytes else tuple([cell.dot for cell in cells_of(found)])

    def _find(self, member: bytes) -> Cells | None:
        name = self.type_code + member
        index = self.pages.page_index(name)
        found = self._unpacked.get(index)
        if found is None:
            page = self.pages.pages[index]
            if name not in page:
                return None
            found = unpack_page(page)
            if len(self._unpacked) < _UNPACKED_LIMIT:
                self._unpacked[index] = found
        return found.get(name)

    def part(self, start: Any, enough: int) -> tuple[dict[bytes, Cells], Any]:
        starts = self.pages.starts
        pages = self.pages.pages
        code = self.type_code
        index = 0 if start is None else bisect_right(starts, start) - 1
        found: dict[bytes, Cells] = {}
        while index < len(pages) and len(found) < enough:
            members = unpack_page(pages[index])
            found.update({name[1:]: cells for name, cells in members.items() if name.startswith(code)})
            index += 1
        return found, starts[index] if index < len(pages) else None

    def scan(self, cursor: int, count: int) -> tuple[dict[bytes, Cells], int]:
        starts = self.pages.starts
        code = self.type_code
        lowest = cursor.to_bytes(HASH_BYTES)
        if self.pages.count <= _SCANNED_WHOLE_COUNT:
            count = _SCANNED_WHOLE_COUNT
        found: dict[bytes, Cells] = {}
        size_bytes = 0
        for index in range(bisect_right(starts, lowest) - 1, len(starts)):
            start = starts[index].ljust(HASH_BYTES, b"\0")
            is_cursor = len(start) == HASH_BYTES  # the pages of a concurrent list begin at longer addresses
            if is_cursor and (len(found) >= count or size_bytes >= SCAN_BYTES):
                return found, int.from_bytes(start)
            page = self.pages.pages[index]
            size_bytes += len(page)
            members = unpack_page(page)
            if start < lowest:  # the cursor is from other pages than these
                members = {name: cells for name, cells in members.items() if address(name) >= lowest}
            found.update({name[1:]: cells for name, cells in members.items() if name.startswith(code)})
        return found, 0

    def part_count(self) -> int:
        return 1 + PART_BYTES * self.pages.count // self.pages.size_bytes

    def present(self, members: Iterable[bytes]) -> list[bytes]:
        return [member for member in members if self._find(member) is not None]

    def items(self) -> Iterable[tuple[bytes, Sequence[MemberCell]]]:
        for member, cells in self.pages.items():
            if member.startswith(self.type_code):
                yield member[1:], cells_of(cells)

    def names(self) -> list[bytes]:
        code = self.type_code
        return [member[1:] for page in self.pages.pages for member in unpack_page(page) if member.startswith(code)]

    def sample(self, generator: Random) -> bytes | None:
        counts = self.pages.counts
        draw = generator.random
        index = int(draw() * len(counts))
        while len(counts) > 1 and draw() * paging.PAGE_MEMBERS >= counts[index]:  # a fuller page is more likely
            index = int(draw() * len(counts))
        names = list(unpack_page(self.pages.pages[index]))
        name = names[int(draw() * len(names))]
        return name[1:] if name.startswith(self.type_code) else None

    def kept(self, index: Index[Any]) -> Any:
        return self.sorted_views.of(self.key, index, self.pages, self.type_code)

    def ordered(self, order: Order) -> Any:
        return self.kept(order)

    def elements(self) -> Elements:
        if not self.is_mixed:
            return Elements(self.pages)
        own = {name: cells for name, cells in self.pages.items() if name.startswith(self.type_code)}
        return Elements(pages_of(own))


class _SortedKeys(list[Any]):
    """Implements ``members.Ordered``."""

    def bisect_left(self, value: Any) -> int:
        return bisect_left(self, value)

    def bisect_right(self, value: Any) -> int:
        return bisect_right(self, value)


@attrs.define(eq=False)
class PackedMembers(VisibleMembers):
    """Reads only the columns and rows that an operation needs."""

    pages: PackedPages = attrs.field(kw_only=True)
    _order: Order | None = attrs.field(default=None, init=False)
    _sorted: _SortedKeys = attrs.field(init=False, repr=False)

    def _find(self, member: bytes) -> Cells | None:
        return self.pages.find(self.type_code + member)

    def part(self, start: Any, enough: int) -> tuple[dict[bytes, Cells], Any]:
        return self.pages.members(b""), None

    def names(self) -> list[bytes]:
        names = between(self.pages.names, 0, len(self.pages.names))
        return names if len(names) == self.pages.count else list(dict.fromkeys(names))

    def sample(self, generator: Random) -> bytes | None:
        names = self.pages.names if len(self.pages.names) == self.pages.count else self.names()
        generator.random()  # the draw of a page, so that a seed gives the same member in both forms
        return names[int(generator.random() * len(names))]

    def ordered(self, order: Order) -> Any:
        if order is not self._order:
            if self.key in self.sorted_views.by_key:
                self.sorted_views.forget(self.key)
            pages = self.pages
            if order.plain is not None and pages.is_plain():
                self._sorted = _SortedKeys(map(order.plain, self.names(), between(pages.tails, 0, pages.count)))
            else:
                self._sorted = _SortedKeys(order.places(pages.members(b"")))
            self._sorted.sort()
            self._order = order
        return self._sorted

    def elements(self) -> Elements:
        return PackedElements(self.pages) if len(self.pages.names) == self.pages.count else Elements(self.pages)


def visible_members(
    key: bytes, type_code: int, pages: Pages, views: SortedViews, is_mixed: bool = False
) -> VisibleMembers:
    """Return the members of one type among some visible ones."""
    code = type_code.to_bytes()
    if type(pages) is PackedPages and pages.code == code:
        return PackedMembers(key, code, views, pages=pages)
    return VisibleMembers(key, code, pages, views, is_mixed)
