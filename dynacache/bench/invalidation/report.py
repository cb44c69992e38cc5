"""The report of ``bench --invalidate``."""

from collections.abc import Sequence

import attrs

from dynacache.bench.invalidation.sweep import InvalidationFigures
from dynacache.bench.targets import Target, with_targets
from dynacache.cli.output import Result, Table

__all__ = ["invalidation_report"]

_GROWTH_LIMIT = 3.0
"""Allowed slowdown of the reply on a full node, for CPU cache effects."""
_SLICE_LIMIT_MS = 5.0
_COLUMNS = (
    "entries",
    "median reply ms",
    "longest reply CPU ms",
    "sweep s",
    "sweep CPU s",
    "longest slice ms",
    "longest slice CPU ms",
    "slices",
    "stale reads",
)


def invalidation_report(figures: Sequence[InvalidationFigures]) -> Result:
    """The report, the fewest entries first."""
    rows = tuple(
        (
            f"{each.entries:,}",
            f"{each.answer_median_ms:.3f}",
            f"{each.answer_longest_cpu_ms:.3f}",
            f"{each.sweep_s:.2f}",
            f"{each.sweep_cpu_s:.2f}",
            f"{each.longest_slice_ms:.2f}",
            f"{each.longest_slice_cpu_ms:.2f}",
            f"{each.slices:,}",
            each.stale_reads,
        )
        for each in figures
    )
    first, last = figures[0], figures[-1]
    growth = last.answer_median_ms / first.answer_median_ms
    targets = [
        Target(
            f"answer with {last.entries:,} entries, times that with none",
            round(growth, 2),
            _GROWTH_LIMIT,
            "reply time relative to an empty node",
        ),
        Target(
            "longest slice of the sweep, ms of processor",
            last.longest_slice_cpu_ms,
            _SLICE_LIMIT_MS,
            "longest sweep slice (CPU ms)",
        ),
        Target(
            "reads that returned what had been invalidated", sum(each.stale_reads for each in figures), 0, "stale reads"
        ),
    ]
    table = Table("tag invalidation on one node", _COLUMNS, rows)
    return with_targets({"invalidations": [attrs.asdict(each) for each in figures]}, [table], targets)
