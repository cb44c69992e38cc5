"""The reports of ``bench --soak-memory`` and ``--shift-sizes``."""

from collections.abc import Mapping, Sequence

import attrs

from dynacache.bench.load.phases import phases_table
from dynacache.bench.memory.size_shift import Stage
from dynacache.bench.memory.soak import Memory, SoakFigures
from dynacache.bench.targets import Target, with_targets
from dynacache.cli.output import Result, Table

__all__ = ["shift_report", "soak_report"]

_BAND = 0.05
_SOAK_PAUSE_MS = 10
_LOST_RATE = 0.3


def soak_report(figures: SoakFigures) -> Result:
    """The report of a soak."""
    churn, filling = figures.churn_memory, figures.filling_memory
    over = max(churn.most, filling.most) - 1
    targets = [
        Target(
            "resident memory above the limit, part of it",
            round(max(0.0, over), 4),
            _BAND,
            "peak memory above the limit (fraction)",
        ),
        Target(
            "resident memory below the limit in the median, part of it",
            round(1 - churn.median, 4),
            _BAND,
            "median memory below the limit (fraction)",
        ),
        Target(
            "longest pause, ms of the node",
            round(figures.churn.longest_busy_ms, 2),
            _SOAK_PAUSE_MS,
            "longest pause (CPU ms)",
        ),
        Target(
            "the same while filling",
            round(figures.filling.longest_busy_ms, 2),
            _SOAK_PAUSE_MS,
            "longest pause while filling (CPU ms)",
        ),
        Target(
            "throughput lost above the limit, part of it",
            round(1 - figures.kept_rate, 3),
            _LOST_RATE,
            "throughput loss when full (fraction)",
        ),
        Target(
            "the same by processor time",
            round(1 - figures.kept_cpu_rate, 3),
            _LOST_RATE,
            "throughput loss when full, by CPU time",
        ),
        Target("failed requests", figures.below.failures + figures.filling.failures + figures.churn.failures, 0),
    ]
    loads = {
        "filling to half": figures.inserting,
        "half full": figures.below,
        "filling to 4 times the limit": figures.filling,
        "full": figures.churn,
    }
    memory = [("filling", figures.filling_memory), ("full", churn)]
    memory += [(f"minute {number}", each) for number, each in enumerate(figures.by_minute, 1)]
    shares = Table("memory statistics at the end", ("statistic", "value"), tuple(_flat(figures.report).items()))
    title = f"one node, {figures.limit_bytes:,} bytes, values of mixed sizes, {figures.seconds:.0f} s"
    return with_targets(
        {"case": title}
        | attrs.asdict(figures)
        | {"kept_rate": figures.kept_rate, "kept_cpu_rate": figures.kept_cpu_rate}
        | {"kept_of_inserts": figures.kept_of_inserts, "kept_of_mixture": figures.kept_of_mixture},
        (phases_table(title, loads), _compared(figures), _memory(memory), shares),
        targets,
    )


def shift_report(limit_bytes: int, stages: Sequence[Stage]) -> Result:
    """The report of a node whose values changed their size."""
    over = max(stage.memory.most for stage in stages) - 1
    targets = [
        Target(
            "resident memory above the limit, part of it",
            round(max(0.0, over), 4),
            _BAND,
            "peak memory above the limit (fraction)",
        ),
        Target("failed requests", sum(stage.load.failures for stage in stages), 0),
    ]
    named = {f"{number}. values of {stage.value_bytes:,} bytes": stage for number, stage in enumerate(stages, 1)}
    title = f"one node, {limit_bytes:,} bytes, values of one size after the other"
    shares = tuple((name, f"{100 * stage.store_share:.0f} %") for name, stage in named.items())
    tables = (
        phases_table(title, {name: stage.load for name, stage in named.items()}),
        _memory([(name, stage.memory) for name, stage in named.items()]),
        Table("store size limit", ("after", "share of the memory limit"), shares),
    )
    return with_targets({"case": title, "stages": [attrs.asdict(stage) for stage in stages]}, tables, targets)


def _compared(figures: SoakFigures) -> Table:
    """What throughput above the limit is held against."""
    below, churn = figures.below, figures.churn
    inserts, inserts_cpu = figures.kept_of_inserts
    rewrites = f"{100 * below.missing_share:.0f} % and {100 * churn.missing_share:.0f} %"
    rows = (
        ("full / half full", rewrites, f"{figures.kept_rate:.2f}", f"{figures.kept_cpu_rate:.2f}"),
        ("inserts with eviction / without", "100 %", f"{inserts:.2f}", f"{inserts_cpu:.2f}"),
        ("full / same mix without eviction", "equal", "", f"{figures.kept_of_mixture:.2f}"),
    )
    title = "throughput ratios"
    return Table(title, ("ratio", "sets that insert", "by wall time", "by CPU time"), rows)


def _memory(memory: Sequence[tuple[str, Memory]]) -> Table:
    rows = tuple(
        (name, *(f"{100 * part:.1f} %" for part in (each.least, each.median, each.most)), each.samples)
        for name, each in memory
    )
    return Table("resident memory, share of the limit", ("phase", "min", "median", "max", "samples"), rows)


def _flat(report: Mapping[str, object]) -> dict[str, object]:
    flat: dict[str, object] = {}
    for name, value in report.items():
        if isinstance(value, Mapping):
            flat |= {f"{name}.{inner}": each for inner, each in value.items()}
        else:
            flat[name] = value
    return flat
