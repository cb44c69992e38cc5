"""The packed form of a small set, hash, sorted set or list. It exists only inside a process.

In a record it takes the place of the pages, behind an unchanged head::

    0xC1 | msgpack of [type code, names, stamps, tails]

The three ``columns`` have a row for each cell: its member's name without the type code, its dot and time, and the rest.
The cells of one member are adjacent, and a list is in order. The form is lossless, so digests and merge rules are
those of pages.
"""

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Sequence
from operator import add
from typing import Final

from dynacache.common.versioning.encoding import pack, pack_raw, part, read_counts, read_header, unpack_raw
from dynacache.common.versioning.layout import (
    COLLECTED,
    COLLECTED_HEAD,
    ENTRY_BYTES,
    HEADER_BYTES,
    KIND_AT,
    MANY,
    RECORD_FLAGS_AT,
)
from dynacache.core.versioning.collections import pages as paging
from dynacache.core.versioning.collections.cells import (
    CELL_BYTES,
    LEAST_MARK,
    MARKS_AT,
    Cells,
    Change,
    cells_digest,
    change_members,
    listed,
    oldest_cell_time,
)
from dynacache.core.versioning.collections.columns import (
    Column,
    Rows,
    between,
    column_of,
    from_fields,
    index_of,
    prefixed,
    rows_of,
    spliced,
    to_fields,
)
from dynacache.core.versioning.collections.pages import DIGEST_BYTES, IN_ORDER, PAGE_BYTES, Pages, pages_of

PACKED_MARK: Final = b"\xc1"
"""No msgpack value starts with this byte, so no peer or file can pass off a packed record as a valid one."""

UNPACKED_LIMIT_BYTES: Final = 3 * PAGE_BYTES
"""Members that take more in pages cannot fit the ``PAGE_BYTES`` of the packed form."""

_PAGES_BY_TYPE: Final = {b"\x01": 2, b"\x02": 2, b"\x03": 1, IN_ORDER: 2}
"""How many pages' worth of members a set, hash, sorted set and list may have. A larger sorted set has a cached view."""

_Span = tuple[int, int, Cells | None]
"""The first row of a member, the row after its last, and its cells."""

_COUNTS_BYTES: Final = COLLECTED_HEAD.size


class MemberTable:
    """Members in columns. The totals and the methods that it shares with ``Pages`` mean the same."""

    body: bytes
    """The encoding of the type code and the columns."""
    code: bytes
    names: Column
    stamps: Column
    tails: Column
    count: int
    digest: int
    oldest: int

    def members(self, prefix: bytes) -> dict[bytes, Cells]:
        """Return a new dictionary of all members, with ``prefix`` in place of the type code."""
        rows = len(self.names)
        names = between(prefixed(self.names, prefix), 0, rows)
        cells = map(add, between(self.stamps, 0, rows), between(self.tails, 0, rows))
        if rows == self.count:
            return dict(zip(names, cells, strict=True))
        members: dict[bytes, Cells] = {}
        for name, cell in zip(names, cells, strict=True):
            members[name] = [*listed(members[name]), cell] if name in members else cell
        return members

    def are_many(self, count: int) -> bool:
        """Return whether unpacking all members costs less than visiting this many singly."""
        return count > 4 + self.count // 6

    def without(self, members: Iterable[bytes]) -> "tuple[MemberTable | Pages, list[bytes]]":
        """Return what is left without some members, and the removed cells."""
        taken: dict[bytes, Cells | None] = {}
        left = self.changed(dict.fromkeys(members), taken.__setitem__)
        return left, [cell for cells in taken.values() for cell in listed(cells)]

    def changed(self, members: Collection[bytes], change: Change) -> "MemberTable | Pages":
        """Return the members after a change, in pages if they no longer fit. That may repeat calls of ``change``."""
        if not self.are_many(len(members)):
            table = _table(self.code, self.names, self.stamps, self.tails, self.count, self.digest, self.oldest)
            for member in members:
                if not table._change(member, change):
                    break
            else:
                if table.digest == self.digest:
                    return self
                if table._encode():
                    return table
        contents = self.members(self.code)
        difference, oldest = change_members(contents, members, change, self.oldest)
        if not difference:
            return self
        packed = pack_members(contents, self.digest ^ difference, oldest) if contents else None
        return pages_of(contents) if packed is None else packed

    def _change(self, member: bytes, change: Change) -> bool:
        """Change one member of a table that has no body yet. Return False if the result has no packed form."""
        start, stop, before = self.span(member)
        after = change(member, before)
        if after == before:
            return True
        stamps = []
        tails = []
        for cell in listed(after):
            if len(cell) > PAGE_BYTES:
                return False
            stamps.append(part(cell, 0, CELL_BYTES))
            tails.append(part(cell, CELL_BYTES, PAGE_BYTES))
        if before is not None:
            self.count -= 1
            self.digest ^= cells_digest(member, before)
        if after is not None:
            if not stamps or not member.startswith(self.code):
                return False
            self.count += 1
            self.digest ^= cells_digest(member, after)
            self.oldest = min(self.oldest, oldest_cell_time(after))
        if len(stamps) != stop - start:
            self.names = spliced(self.names, start, stop, [part(member, 1, len(member))] * len(stamps))
        self.stamps = spliced(self.stamps, start, stop, stamps)
        self.tails = spliced(self.tails, start, stop, tails)
        return self.count > 0

    def span(self, member: bytes) -> _Span:
        """Find a member. A missing one has an empty range where it belongs."""
        names = self.names
        rows = len(names)
        name = part(member, 1, len(member))
        start = index_of(names, name) if member.startswith(self.code) else -1
        if start < 0:
            if self.code != IN_ORDER or name > names[rows - 1]:
                return rows, rows, None
            start = 0 if name < names[0] else bisect_left(names, name)
            return start, start, None
        stop = start + 1
        cells: Cells = self.stamps[start] + self.tails[start]
        while rows > self.count and stop < rows and names[stop] == name:
            cells = [*listed(cells), self.stamps[stop] + self.tails[stop]]
            stop += 1
        return start, stop, cells

    def _encode(self) -> bool:
        """Set the body, and return whether the members fit the packed form."""
        fields = [self.code, to_fields(self.names), to_fields(self.stamps), to_fields(self.tails)]
        self.body = PACKED_MARK + pack_raw(fields)
        return len(self.body) <= PAGE_BYTES and self.count <= packed_limit(self.code)


def _table(
    code: bytes, names: Column, stamps: Column, tails: Column, count: int, digest: int, oldest: int
) -> MemberTable:
    """Return a table without a body. Compiled, this costs far less than a constructor."""
    table = MemberTable.__new__(MemberTable)
    table.code = code
    table.names = names
    table.stamps = stamps
    table.tails = tails
    table.count = count
    table.digest = digest
    table.oldest = oldest
    return table


class PackedPages(Pages):
    """A table as ``Pages``. Code that asks for its pages gets a single one, which is built on demand."""

    __slots__ = ("_lookups", "_members", "_page", "_table", "body", "code", "names", "stamps", "tails")

    starts = (b"",)
    is_pinned = False

    def __init__(self, table: MemberTable) -> None:
        self.body = table.body
        self.code = table.code
        self.names = table.names
        self.stamps = table.stamps
        self.tails = table.tails
        self.count = table.count
        self.digest = table.digest
        self.oldest = table.oldest
        self._table = table
        self._page = b""
        self._members: dict[bytes, Cells] | None = None
        self._lookups = 0

    @property
    def pages(self) -> tuple[bytes, ...]:  # type: ignore[override]
        if not self._page:
            self._page = self.digest.to_bytes(DIGEST_BYTES) + pack(self._all())
        return (self._page,)

    @property
    def first_indexes(self) -> Sequence[int]:
        return 0, self.count

    @property
    def counts(self) -> tuple[int, ...]:  # type: ignore[override]
        return (self.count,)

    @property
    def size_bytes(self) -> int:  # type: ignore[override]
        return len(self.body)

    def items(self) -> Iterator[tuple[bytes, Cells]]:
        return iter(self._all().items())

    def find(self, member: bytes) -> Cells | None:
        self._lookups += 1
        if self._members is not None or self._table.are_many(self._lookups):
            return self._all().get(member)
        return self._table.span(member)[2]

    def members(self, prefix: bytes) -> dict[bytes, Cells]:
        """See ``MemberTable.members``."""
        return self._table.members(prefix)

    def is_plain(self) -> bool:
        """Return whether each member is known to have one row, whose tail is its payload."""
        stamps = self.stamps
        assert isinstance(stamps, Rows)
        return stamps.count == self.count and stamps.template[MARKS_AT] < LEAST_MARK and MARKS_AT not in stamps.offsets

    def with_oldest(self, oldest: int) -> Pages:
        return PackedPages(open_table(self.body, self.count, self.digest, oldest))

    def without(self, members: Iterable[bytes]) -> tuple[Pages, list[bytes]]:
        left, taken = self._table.without(members)
        return self._as_pages(left), taken

    def changed(self, members: Iterable[bytes], change: Change) -> Pages:
        return self._as_pages(self._table.changed(list(members), change))

    def _as_pages(self, members: MemberTable | Pages) -> Pages:
        if members is self._table:
            return self
        return PackedPages(members) if isinstance(members, MemberTable) else members

    def _all(self) -> dict[bytes, Cells]:
        if self._members is None:
            self._members = self.members(self.code)
        return self._members


def members_at(record: bytes) -> int:
    """Return the length of a collection record's head."""
    _, _, _, actor_count, _, _, _, _ = read_header(record)
    clock_end = HEADER_BYTES + ENTRY_BYTES * actor_count
    _, _, length = read_counts(record, clock_end)
    return clock_end + _COUNTS_BYTES + length


def is_packed(record: bytes) -> bool:
    """Return whether a record is a collection in the packed form. It then has members, and is no delta."""
    return (
        record[KIND_AT] == MANY
        and record[RECORD_FLAGS_AT] & COLLECTED != 0
        and record.startswith(PACKED_MARK, members_at(record))
    )


def packed_limit(code: bytes) -> int:
    """Return up to how many members a collection of some type is packed."""
    return _PAGES_BY_TYPE.get(code, 0) * paging.PAGE_MEMBERS


def open_table(body: bytes, count: int, digest: int, oldest: int) -> MemberTable:
    """Decode the members of a packed record."""
    code, names, stamps, tails = unpack_raw(body, 1, len(body))
    table = _table(code, from_fields(names), from_fields(stamps), from_fields(tails), count, digest, oldest)
    table.body = body
    return table


def pack_members(members: dict[bytes, Cells], digest: int, oldest: int) -> MemberTable | None:
    """Pack at least one member. Returns None if they are too many, too large or of several types."""
    code = min(members)[:1]
    if len(members) > packed_limit(code) or max(members)[:1] != code or not all(members.values()):
        return None
    names = []
    cells = []
    for name in sorted(members) if code == IN_ORDER else members:
        held = members[name]
        if isinstance(held, bytes):
            names.append(name[1:])
            cells.append(held)
        else:
            names += [name[1:]] * len(held)
            cells += held
    if sum(map(len, cells)) > UNPACKED_LIMIT_BYTES:
        return None
    stamps = rows_of([cell[:CELL_BYTES] for cell in cells])
    tails = column_of([cell[CELL_BYTES:] for cell in cells])
    table = _table(code, column_of(names), stamps, tails, len(members), digest, oldest)
    return table if table._encode() else None
