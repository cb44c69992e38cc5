"""Summarises several rounds of `dynacache bench --overload`."""

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence

from docs.measure.tables import TITLES, markdown, number
from dynacache.bench.report import Record
from dynacache.bench.rounds import spread_of

_FIGURES = {
    "capacity_keys_per_s": "Rate with 50 callers, keys per second",
    "offered_percent": "Load offered, % of that rate",
    "kept_percent": "Throughput, % of that rate",
    "failed_writes_percent": "Failed writes, %",
    "read_p99_ms": "Another client's reads, p99 in ms",
    "failed_reads": "Failed reads",
    "recovery_s": "Time to recover, s",
}


def tabulate_spikes(rows: Iterable[Record]) -> str:
    """Format a table with a column for each system."""
    by_system = defaultdict(list)
    for row in rows:
        by_system[TITLES.get(row["system"], row["system"])].append(row)
    cells = [
        [title, *(_cell([row[name] for row in rounds]) for rounds in by_system.values())]
        for name, title in _FIGURES.items()
    ]
    return markdown(["", *by_system], cells)


def _cell(values: Sequence[float | None]) -> str:
    """A round without a figure, such as one that did not recover, counts as the highest."""
    spread = spread_of([math.inf if value is None else value for value in values])
    median, lowest, highest = map(_format, (spread.median, spread.lowest, spread.highest))
    return median if lowest == highest else f"{median} ({lowest} to {highest})"


def _format(value: float) -> str:
    if math.isinf(value):
        return "not seen"
    return number(value) if value >= 10 else f"{value:g}"
