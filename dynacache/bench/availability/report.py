"""The report of a scaling or restart scenario."""

from collections.abc import Mapping, Sequence
from typing import Any

import attrs

from dynacache.bench.availability.trial import Stretch
from dynacache.bench.targets import Target, with_targets
from dynacache.cli.output import Result, Table
from dynacache.harness.checker import Verdict
from dynacache.harness.workload import Counts

__all__ = ["common_targets", "trial_report"]

_COLUMNS = ("phase", "seconds", "requests", "failed", "p50 ms", "p99 ms", "moved", "ideal", "moved / ideal")
_MEGABYTE = 1e6


def common_targets(counts: Counts, verdict: Verdict) -> list[Target]:
    """What every trial targets."""
    return [
        Target("failed requests", counts.failed + counts.unknown, 0),
        Target("lost acknowledged writes", verdict.lost_acknowledged_writes, 0),
        Target("values of nobody or of another key", verdict.foreign_values + counts.wrong_values, 0, "wrong values"),
    ]


def trial_report(
    title: str,
    settings: Mapping[str, Any],
    stretches: Sequence[Stretch],
    targets: Sequence[Target],
    verdict: Verdict,
    counts: Counts,
) -> Result:
    """The report of one trial."""
    rows = tuple(_row(stretch) for stretch in stretches)
    errors = [f"{count} times {error}" for error, count in counts.errors.most_common(3)]
    described = ", ".join(f"{name.replace('_', ' ')} {value}" for name, value in settings.items())
    record = {
        "trial": title,
        "settings": dict(settings),
        "stretches": [attrs.asdict(stretch) for stretch in stretches],
        "requests": counts.requests,
        "verdict": attrs.asdict(verdict),
        "errors": dict(counts.errors),
    }
    result = with_targets(record, [Table(f"{title}: {described}", _COLUMNS, rows)], targets)
    summary = f"{counts.requests:,} requests, {verdict.acknowledged_writes:,} acknowledged writes checked"
    error = "\n".join([result.error, *errors, *verdict.examples]) if result.error else ""
    return attrs.evolve(result, notes=(summary,), error=error)


def _row(stretch: Stretch) -> tuple[object, ...]:
    ratio = f"{stretch.moved_bytes / stretch.ideal_bytes:.2f}" if stretch.ideal_bytes else "-"
    return (
        stretch.name,
        f"{stretch.seconds:.1f}",
        f"{stretch.requests:,}",
        stretch.failed + stretch.unknown,
        f"{stretch.p50_ms:.2f}",
        f"{stretch.p99_ms:.2f}",
        f"{stretch.moved_bytes / _MEGABYTE:.1f} MB",
        f"{stretch.ideal_bytes / _MEGABYTE:.1f} MB" if stretch.ideal_bytes else "-",
        ratio,
    )
