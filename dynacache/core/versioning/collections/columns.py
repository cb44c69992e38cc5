"""Columns: immutable sequences of byte strings, stored compactly.

Dots, timestamps, ids and list positions have equal lengths and differ in a few bytes. ``Rows`` stores only those bytes.
Any other column is a plain list. The loops over bytes are meant to be compiled, with bounds checks.
"""

from typing import Any, Final

from dynacache.common.versioning.encoding import filled, picked, with_part

WIDTH_LIMIT: Final = 48
"""Longer items stay in a list, which bounds how much a column can grow when it is unpacked."""

_LEAST_ROWS: Final = 8
"""A shorter list is not worth converting. A growing one is tried at each multiple."""


class Rows:
    """``count`` byte strings that equal ``template`` except at ``offsets``. ``data`` has those bytes, row by row."""

    __slots__ = ("count", "data", "offsets", "template")

    def __init__(self, count: int, template: bytes, offsets: bytes, data: bytes) -> None:
        if count < 0 or len(data) != count * len(offsets):
            raise ValueError(f"got {len(data)} bytes for {count} rows of {len(offsets)}")
        self.count = count
        self.template = template
        self.offsets = offsets
        self.data = data

    def __len__(self) -> int:
        return self.count

    def __getitem__(self, index: int) -> bytes:
        if not 0 <= index < self.count:
            raise IndexError(index)
        return self._row(index)

    def between(self, start: int, stop: int) -> list[bytes]:
        """Return a range of rows, which must exist."""
        return [self._row(index) for index in range(start, stop)]

    def find(self, row: bytes) -> int:
        """Return the first index of a row, or -1."""
        part = self._part(row)
        if part is None or not self.count:
            return -1
        at = self.data.find(part)
        while at > 0 and at % len(part):
            at = self.data.find(part, at + 1)
        return at // len(part) if at > 0 else at

    def spliced(self, start: int, stop: int, rows: list[bytes]) -> "Column":
        """Return the column with ``rows`` in place of a range."""
        parts = b""
        for row in rows:
            part = self._part(row)
            if part is None:
                items = self.between(0, self.count)
                items[start:stop] = rows
                return rows_of(items)
            parts += part
        size = len(self.offsets)
        data = with_part(self.data, size * start, size * stop, parts)
        return Rows(self.count + len(rows) - (stop - start), self.template, self.offsets, data)

    def _part(self, row: bytes) -> bytes | None:
        """Return a row's bytes at the offsets, or None if it differs from the template elsewhere."""
        if len(row) != len(self.template):
            return None
        part = picked(row, self.offsets)
        return part if filled(self.template, self.offsets, part, 0) == row else None

    def _row(self, index: int) -> bytes:
        return filled(self.template, self.offsets, self.data, len(self.offsets) * index)


Column = Rows | list[bytes]


def column_of(items: list[bytes]) -> Column:
    """Return the form that suits some items."""
    return items if len(items) < _LEAST_ROWS else rows_of(items)


def rows_of(items: list[bytes]) -> Column:
    """Return at least one item as ``Rows``, if their lengths allow it."""
    template = items[0]
    width = len(template)
    if width > WIDTH_LIMIT:
        return items
    for item in items:
        if len(item) != width:
            return items
    differing = []
    for offset in range(width):
        for item in items:
            if item[offset] != template[offset]:
                differing.append(offset)
                break
    offsets = bytes(differing) if differing else b""
    return Rows(len(items), template, offsets, b"".join([picked(item, offsets) for item in items]))


def between(column: Column, start: int, stop: int) -> list[bytes]:
    """Return a range of items, which must exist."""
    return column[start:stop] if isinstance(column, list) else column.between(start, stop)


def prefixed(column: Column, prefix: bytes) -> Column:
    """Return a column with a prefix before each item."""
    if not prefix:
        return column
    if isinstance(column, list):
        return [prefix + item for item in column]
    offsets = bytes([len(prefix) + offset for offset in column.offsets])
    return Rows(column.count, prefix + column.template, offsets, column.data)


def index_of(column: Column, item: bytes) -> int:
    """Return the first index of an item, or -1."""
    if isinstance(column, list):
        return column.index(item) if item in column else -1
    rows = column
    return rows.find(item)


def spliced(column: Column, start: int, stop: int, items: list[bytes]) -> Column:
    """Return a column with ``items`` in place of a range."""
    if not isinstance(column, list):
        rows = column
        return rows.spliced(start, stop, items)
    changed = list(column)
    changed[start:stop] = items
    return rows_of(changed) if len(changed) > len(column) and not len(changed) % _LEAST_ROWS else changed


def to_fields(column: Column) -> list[Any]:
    """Return a column that is not empty as a list for msgpack."""
    if isinstance(column, list):
        return column
    rows = column
    return [rows.count, rows.template, rows.offsets, rows.data]


def from_fields(fields: list[Any]) -> Column:
    """Undo ``to_fields``."""
    return Rows(*fields) if type(fields[0]) is int else fields
