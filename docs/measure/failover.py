"""Summarises several runs of `dynacache bench --failover`."""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from dynacache.bench.report import Record
from dynacache.bench.rounds import spread_of

FIGURES = {
    "failed": "Failed calls",
    "longest_s": "Longest call, s",
    "lost_s": "Waiting, s",
    "lost_writes": "Lost writes",
    "doubled_writes": "Doubled writes",
    "stale_reads": "Stale reads",
}


def summarise_runs(rows: Iterable[Record]) -> list[list[str]]:
    """Return the cells of one row for each fault and system."""
    by_case = defaultdict(list)
    for row in rows:
        by_case[row["fault"], row["system"]].append(row)
    return [[*case, *(_cell([run[name] for run in runs]) for name in FIGURES)] for case, runs in by_case.items()]


def _cell(values: Sequence[float]) -> str:
    spread = spread_of(values)
    if spread.lowest == spread.highest:
        return f"{spread.median:g}"
    return f"{spread.median:g} ({spread.lowest:g} to {spread.highest:g})"
