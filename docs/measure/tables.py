"""Formats the manual's measured tables, and reads and replaces them in its pages.

A table stands between ``<!-- measured: NAME -->`` and ``<!-- end -->``.
"""

import operator
import re
import statistics
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

from dynacache.cli.bench.rounds import OURS, REDIS

ROOT = Path(__file__).parents[2]
BENCHMARKS = ROOT / "docs/benchmarks.md"
PAGES = [ROOT / "README.md", BENCHMARKS, ROOT / "docs/operations/memory.md", ROOT / "docs/deploy/index.md"]
TITLES = {"redis": "Redis", "valkey": "Valkey"}

Row = dict[str, str]
"""The cells of a row, by column."""


class NotMeasured(LookupError):
    """A table has its place in the manual, but no rows yet."""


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


def quotient(ours: Sequence[float], theirs: Sequence[float], form: Callable[[float], str] = number) -> str:
    """Format the ratio of two sides' medians, and the range of the rounds' ratios.

    Nothing is rounded before it is printed, so the ratio lies within its range.
    """
    by_round = list(map(operator.truediv, ours, theirs))
    ratio = statistics.median(ours) / statistics.median(theirs)
    return f"{form(ratio)} ({form(min(by_round))} to {form(max(by_round))})"


def compared(unit: str, found: Mapping[str, Mapping[str, Sequence[float]]]) -> str:
    """Format the rounds of each case and system: the medians, and their ratio with its range."""
    rows = []
    for case, sides in found.items():
        medians = {side: number(statistics.median(rounds)) for side, rounds in sides.items()}
        rows.append([case, *medians.values(), quotient(sides[OURS], sides[REDIS])])
    systems = [TITLES.get(side, side) for side in next(iter(found.values()))]
    return markdown([unit, *systems, "Ratio to Redis"], rows)


def _block(name: str) -> re.Pattern[str]:
    return re.compile(f"(?<=<!-- measured: {name} -->)(.*?)(?=<!-- end -->)", re.DOTALL)


def read_block(name: str) -> str:
    """Return the text of a table, from the page that has it."""
    (text,) = (text for page in PAGES for text in _block(name).findall(page.read_text(encoding="utf-8")))
    return text.strip()


def read_rows(name: str) -> list[Row]:
    """Return the rows of a table. Raises NotMeasured."""
    lines = [line for line in read_block(name).splitlines() if line.startswith("| ")]
    if not lines:
        raise NotMeasured(name)
    columns, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return [dict(zip(columns, row, strict=True)) for row in rows]


def write_block(name: str, text: str) -> None:
    """Replace a table."""
    for page in PAGES:
        replaced = _block(name).sub(lambda _: f"\n\n{text}\n\n", page.read_text(encoding="utf-8"))
        page.write_text(replaced, encoding="utf-8")
