"""The table of `dynacache bench --failover`. Each cell says what one fault cost one system."""

import re
import statistics
from collections import defaultdict
from collections.abc import Iterable

from docs.measure.tables import markdown
from dynacache.cli.bench.report import Record

_UNITS = {
    "failed": "failed",
    "lost_s": "s",
    "lost_writes": "lost",
    "doubled_writes": "doubled",
    "stale_reads": "stale",
}
"""The word that follows each figure in a cell."""


def tabulate_runs(rows: Iterable[Record]) -> str:
    """Format the medians of several runs, with a row for each fault and a column for each system."""
    runs: dict[str, dict[str, list[Record]]] = defaultdict(lambda: defaultdict(list))
    for row in rows:
        runs[row["fault"]][row["system"]].append(row)
    systems = list(next(iter(runs.values())))
    cells = [[fault, *(_cell(by_system[system]) for system in systems)] for fault, by_system in runs.items()]
    return markdown(["Fault", *systems], cells)


def _cell(runs: list[Record]) -> str:
    medians = {unit: statistics.median(run[name] for run in runs) for name, unit in _UNITS.items()}
    return ", ".join(f"{median:g} {unit}" for unit, median in medians.items() if median) or "No effect"


def figures_in(cell: str) -> dict[str, float]:
    """Return the figures of a cell, by their names in the benchmark's result."""
    amounts = {unit: float(amount) for amount, unit in re.findall(r"([\d.]+) (\w+)", cell)}
    return {name: amounts.get(unit, 0.0) for name, unit in _UNITS.items()}
