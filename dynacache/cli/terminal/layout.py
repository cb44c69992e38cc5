"""Fit tables into a terminal without a break inside a word.

A table that is too wide gives way to its narrow form, if it has one. Then its headings and long cells wrap at spaces.
If that is not enough, the columns continue in a second table. A word that no column can hold gets a line of its own.
"""

import re
from collections.abc import Collection, Sequence
from itertools import zip_longest
from typing import Final

from rich.cells import cell_len

from dynacache.cli.terminal.tables import Table

_GAP: Final = 2
_WRAP_WIDTH: Final = 12
"""Cells up to this wide are not wrapped."""
_CONTINUED_WIDTH: Final = 32
"""The same where there is room, because the columns continue in a second table."""
_WORD: Final = re.compile(r"( *)([^ ]+)")
_WORD_OR_COMMAND: Final = re.compile(r"( *)((?:`[^`]*`|[^ ])+)")


def fits(table: Table, width: int) -> bool:
    """Return whether a table needs no wrapping."""
    return _total(_natural_widths(table)) <= width


def lay_out(table: Table, width: int) -> list[str]:
    """Return the lines of a table of printable text. Only a word that is longer than ``width`` makes one longer."""
    if fits(table, width):
        return _grid(table, _natural_widths(table))
    words, cells = _word_widths(table, width), _cell_widths(table)
    for limit in range(width, _WRAP_WIDTH - 1, -1):
        widths = [max(word, min(cell, limit)) for word, cell in zip(words, cells, strict=True)]
        if _total(widths) <= width:
            return _grid(table, widths)
    widths = [max(word, min(cell, _CONTINUED_WIDTH)) for word, cell in zip(words, cells, strict=True)]
    groups = _column_groups(widths, table.key_columns, width)
    if len(groups) < 2:
        return _grid(table, words)
    return [line for group in groups for line in ("", *lay_out(table.select(group), width))][1:]


def lay_out_unwrapped(table: Table) -> list[str]:
    """Return the lines of a table for a pipe or file: one for each row, and no rule under the headings."""
    return _grid(table, _natural_widths(table), has_rule=False)


def wrap_prose(text: str, width: int) -> list[str]:
    """Wrap at spaces. Indented lines and text in backticks are commands to copy, so they stay whole."""
    return [text] if text.startswith(" ") else _wrap(text, width, _WORD_OR_COMMAND)


def _wrap(text: str, width: int, word_pattern: re.Pattern[str] = _WORD) -> list[str]:
    lines = []
    for paragraph in text.split("\n"):
        line = ""
        for space, word in word_pattern.findall(paragraph):
            if line and cell_len(line + space + word) > width:
                lines.append(line)
                line = word
            else:
                line += space + word
        lines.append(line)
    return lines


def _total(widths: Sequence[int]) -> int:
    return sum(widths) + _GAP * (len(widths) - 1)


def _widest(texts: Sequence[object]) -> int:
    return max((cell_len(line) for text in texts for line in str(text).split("\n")), default=0)


def _natural_widths(table: Table) -> list[int]:
    return [_widest(column) for column in zip(table.columns, *table.rows, strict=True)]


def _word_widths(table: Table, width: int) -> list[int]:
    """Return each column's longest word. Leave out those that would keep a column from fitting beside the keys."""
    columns = zip(table.columns, *table.rows, strict=True)
    sizes = [{cell_len(word) for cell in column for word in _wrap(str(cell), 0)} for column in columns]
    keys = table.key_columns
    key_limit = (width - _GAP * keys) * 2 // (2 * keys + 1)
    key_widths = [_largest(each, key_limit) for each in sizes[:keys]]
    limit = width - _total(key_widths) - _GAP
    return [*key_widths, *(_largest(each, limit) for each in sizes[keys:])]


def _largest(sizes: Collection[int], limit: int) -> int:
    return max((size for size in sizes if size <= limit), default=1)


def _cell_widths(table: Table) -> list[int]:
    return [_widest(column[1:]) for column in zip(table.columns, *table.rows, strict=True)]


def _column_groups(widths: Sequence[int], key_columns: int, width: int) -> list[list[int]]:
    """Divide the columns among tables that each begin with the key columns."""
    keys = list(range(key_columns))
    groups: list[list[int]] = []
    for position in range(key_columns, len(widths)):
        if groups and _total([widths[each] for each in (*groups[-1], position)]) <= width:
            groups[-1].append(position)
        else:
            groups.append([*keys, position])
    return groups


def _grid(table: Table, widths: Sequence[int], *, has_rule: bool = True) -> list[str]:
    lines = []
    if any(table.columns):
        lines += _row_lines(table.columns, widths, table.right_aligned)
        lines += ["─" * _total(widths)] if has_rule else []
    for row in table.rows:
        lines += _row_lines(row, widths, table.right_aligned)
    return lines


def _row_lines(row: Sequence[object], widths: Sequence[int], right_aligned: Collection[int]) -> list[str]:
    cells = [_wrap(str(cell), width) for cell, width in zip(row, widths, strict=True)]
    lines = []
    for parts in zip_longest(*cells, fillvalue=""):
        line = ""
        start = 0
        for position, (part, width) in enumerate(zip(parts, widths, strict=True)):
            if cell_len(part) > width:
                lines += [line, part] if line else [part]
                line = ""
            elif part:
                indent = width - cell_len(part) if position in right_aligned else 0
                line += " " * (start + indent - cell_len(line)) + part
            start += width + _GAP
        lines += [line] if line or not any(parts) else []
    return lines
