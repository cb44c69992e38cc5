"""Formats the manual's measured tables, and reads and replaces them in its pages.

A table stands between ``<!-- measured: NAME -->`` and ``<!-- end -->``.
"""

import operator
import re
import statistics
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from dynacache.bench.rounds import OURS, REDIS

ROOT = Path(__file__).parents[2]
BENCHMARKS = ROOT / "docs/benchmarks.md"
PAGES = [ROOT / "README.md", BENCHMARKS, ROOT / "docs/operations/memory.md", ROOT / "docs/deploy/index.md"]
TITLES = {"redis": "Redis", "valkey": "Valkey"}

Row = dict[str, str]
"""The cells of a row, by column."""


def number(value: float) -> str:
    """Format three significant digits, or two below 100. The rounds never agree on more."""
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 99.5 else f"{value:#.2g}".rstrip(".")


def value_of(cell: str) -> float:
    """Return the first number of a cell."""
    return float(cell.split()[0].replace(",", ""))


def markdown(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Format a table."""
    header, *lines = (f"| {' | '.join(map(str, row))} |" for row in (columns, *rows))
    return "\n".join([header, "|---" * len(columns) + "|", *lines])


def compared(unit: str, found: Mapping[str, Mapping[str, Sequence[float]]]) -> str:
    """Format the rounds of each case and system: the medians, their ratio, and the range of the rounds' ratios.

    Nothing is rounded before it is printed, so the ratio lies within its range.
    """
    rows = []
    for case, sides in found.items():
        medians = {side: number(statistics.median(rounds)) for side, rounds in sides.items()}
        by_round = list(map(operator.truediv, sides[OURS], sides[REDIS]))
        ratio = number(statistics.median(sides[OURS]) / statistics.median(sides[REDIS]))
        rows.append([case, *medians.values(), f"{ratio} ({number(min(by_round))} to {number(max(by_round))})"])
    systems = [TITLES.get(side, side) for side in next(iter(found.values()))]
    return markdown([unit, *systems, "Ratio to Redis"], rows)


def _block(name: str) -> re.Pattern[str]:
    return re.compile(f"(?<=<!-- measured: {name} -->)(.*?)(?=<!-- end -->)", re.DOTALL)


def read_block(name: str) -> str:
    """Return the text of a table, from the page that has it."""
    (text,) = (text for page in PAGES for text in _block(name).findall(page.read_text(encoding="utf-8")))
    return text.strip()


def read_rows(name: str) -> list[Row]:
    """Return the rows of a table."""
    lines = [line for line in read_block(name).splitlines() if line.startswith("| ")]
    columns, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return [dict(zip(columns, row, strict=True)) for row in rows]


def write_block(name: str, text: str) -> None:
    """Replace a table."""
    for page in PAGES:
        replaced = _block(name).sub(lambda _: f"\n\n{text}\n\n", page.read_text(encoding="utf-8"))
        page.write_text(replaced, encoding="utf-8")
