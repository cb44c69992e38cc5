"""Compares the rows of runs."""

import enum
import statistics
from typing import NamedTuple

from tests.compare.rows import Kind, Row

BUSY = "% of the time without a free core"
_BUSY_PERCENT = 60
_TIMES = (Kind.SLOW_CALLS, Kind.SLOWEST_MS)


class Mark(enum.Enum):
    WORSE = "WORSE"
    DOUBTFUL = "?"
    """Worse within the noise."""
    ALIKE = ""
    BETTER = "better"


class Difference(NamedTuple):
    row: Row
    old: int
    new: int
    mark: Mark

    def __str__(self):
        return f"{self.mark.value:6}{self.old:>10}{self.new:>10}  {self.row}"


def compare(old_runs, new_runs):
    """Return every row, with the worst value of the old runs and the best of the new ones."""
    rows = dict.fromkeys(row for run in (*new_runs, *old_runs) for row in run)
    worst = {row: max(run.get(row, 0) for run in old_runs) for row in rows}
    kinds = list(Kind)
    return [_difference(row, worst, new_runs) for row in sorted(rows, key=lambda row: kinds.index(row.kind))]


def _difference(row, old, new_runs):
    kind = row.kind
    new = min(run.get(row, 0) for run in new_runs)
    excess = min(run.get(row, 0) - kind.factor * _standard(row, old, run) for run in new_runs)
    if excess > row.floor:
        mark = Mark.WORSE
    elif old[row] > kind.factor * new + row.floor:
        mark = Mark.BETTER
    else:
        mark = Mark.DOUBTFUL if excess > row.floor / 5 else Mark.ALIKE
    return Difference(row, old[row], new, mark)


def _standard(row, old, run):
    """Return the old value, allowing for the speed of the machine during a new run."""
    peers = [each for each in run if each.kind is row.kind and each.phase == row.phase]
    if row.kind is Kind.CPU_US:  # a shared machine's speed varies threefold, so a cost must stand out
        slowdown = statistics.median(run[each] / old[each] for each in peers)
        return old[row] * max(1, slowdown)
    if row.kind in _TIMES and run.get(Row(Kind.BUSY, row.phase, BUSY), 0) > _BUSY_PERCENT:
        third_worst = sorted([0, 0, 0, *(run[each] for each in peers)])[-3]
        return max(old[row], third_worst)
    return old[row]
