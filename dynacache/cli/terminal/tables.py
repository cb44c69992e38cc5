"""The tables in the results of commands."""

from collections.abc import Collection, Mapping, Sequence
from typing import Final, Self

import attrs

_MISSING: Final = "-"


@attrs.frozen
class Table:
    """A table with an optional title."""

    title: str
    columns: tuple[str, ...]
    """The headings. If all are empty, the table begins with its first row."""
    rows: tuple[tuple[object, ...], ...]
    notes: tuple[str, ...] = attrs.field(default=(), kw_only=True)
    key_columns: int = attrs.field(default=1, kw_only=True)
    """How many columns identify a row."""
    right_aligned: Collection[int] = attrs.field(default=(), kw_only=True)
    """The positions of the columns that are aligned to the right."""
    narrow: tuple["Table", ...] = attrs.field(default=(), kw_only=True)
    """What a terminal shows if this table does not fit."""

    def cells(self, column: str) -> list[object]:
        """Return the cells of one column."""
        position = self.columns.index(column)
        return [row[position] for row in self.rows]

    def without(self, columns: Collection[str]) -> Self:
        """Return the table without these columns."""
        return self.select([position for position, name in enumerate(self.columns) if name not in columns])

    def without_usual(self, usual: Mapping[str, object]) -> Self:
        """Return the table without the columns that say nothing: each cell is missing or has its usual value."""
        return self.without(
            [name for name in self.columns if all(cell in (_MISSING, usual.get(name)) for cell in self.cells(name))]
        )

    def select(self, positions: Sequence[int]) -> Self:
        """Return the table with the columns at these positions."""
        rows = tuple(tuple(row[position] for position in positions) for row in self.rows)
        columns = tuple(self.columns[position] for position in positions)
        right_aligned = tuple(new for new, old in enumerate(positions) if old in self.right_aligned)
        return attrs.evolve(self, columns=columns, rows=rows, right_aligned=right_aligned)
