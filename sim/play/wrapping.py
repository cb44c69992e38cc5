"""Fits a report into a terminal, which would otherwise break its lines inside words."""

import re
import textwrap
from typing import Final

_GAP: Final = re.compile(r"(?<=\S)  +")
_LABEL_WIDTH: Final = 16
"""The least room for a first column that wraps."""
_CELL_WIDTH: Final = 24
"""A last cell with less room than this continues at the left."""


def wrapped(text: str, width: int) -> str:
    """Narrow the tables of figures, and wrap other long lines at spaces."""
    return "\n\n".join("\n".join(_fitted(block.split("\n"), width)) for block in text.split("\n\n"))


def _fitted(lines: list[str], width: int) -> list[str]:
    excess = len(lines[0]) - width
    gaps = [list(_GAP.finditer(line)) for line in lines]
    has_figures = all(len(line) == len(lines[0]) for line in lines) and all(len(each) > 2 for each in gaps)
    if excess > 0 and has_figures:
        starts = [each[0].end() for each in gaps]
        if min(starts) - excess >= _LABEL_WIDTH:
            return [part for line, at in zip(lines, starts, strict=True) for part in _wrap_label(line, at, excess)]
        if excess <= min(map(len, gaps)):
            return [_GAP.sub(lambda gap: gap[0][1:], line) for line in lines]
    return [part for line in lines for part in _wrap_last_cell(line, width)]


def _wrap_label(line: str, figures_at: int, excess: int) -> list[str]:
    room = figures_at - excess
    *above, last = textwrap.wrap(line[:figures_at], room - 2, subsequent_indent="  ", break_long_words=False)
    return [*above, last.ljust(room) + line[figures_at:]]


def _wrap_last_cell(line: str, width: int) -> list[str]:
    if len(line) <= width:
        return [line]
    start = max((gap.end() for gap in _GAP.finditer(line)), default=2)
    indent = " " * (start if start <= width - _CELL_WIDTH else 2)
    return textwrap.wrap(line, width, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
