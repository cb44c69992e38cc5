"""The reports of ``bench --exchange`` and ``--rest``."""

from collections.abc import Sequence

import attrs

from dynacache.bench.repair.anti_entropy import ExchangeCase, RestCase
from dynacache.bench.repair.idle import IdleFigures
from dynacache.bench.targets import Target, with_targets
from dynacache.cli.output import Result, Table

__all__ = ["exchange_report", "rest_report"]

_GROWTH_LIMIT = 2.0
"""Allowed growth of the traffic for ten times the data."""
_CORE_SHARE_LIMIT = 0.01
_QUIET_MINUTES = 10
_COLUMNS = (
    "entries",
    "differences",
    "exchanges",
    "message pairs",
    "bytes",
    "of which records",
    "CPU ms",
)


def exchange_report(cases: Sequence[ExchangeCase]) -> Result:
    """The report of exchanges, the smaller data first."""
    rows = tuple(
        (
            f"{each.entries:,}",
            f"{each.differences:,}",
            each.exchanges,
            each.pairs,
            f"{each.message_bytes + each.record_bytes:,}",
            f"{each.record_bytes:,}",
            f"{each.cpu_ms:.1f}",
        )
        for each in cases
    )
    targets = []
    by_case = {(each.entries, each.differences): each for each in cases}
    smaller, larger = cases[0].entries, cases[-1].entries
    for (entries, differences), each in by_case.items():
        if not differences:
            pairs = each.pairs / each.exchanges
            share = each.cpu_ms / 1000 / 2 / each.virtual_s
            targets.append(
                Target(
                    f"message pairs an exchange, {entries:,} equal entries",
                    round(pairs, 3),
                    1,
                    f"round trips per exchange, {entries:,} equal entries",
                )
            )
            targets.append(
                Target(
                    "share of a core for each of the two",
                    round(share, 6),
                    _CORE_SHARE_LIMIT,
                    "CPU use per replica (cores)",
                )
            )
        elif entries == larger:
            growth = each.message_bytes / by_case[smaller, differences].message_bytes
            name = f"message bytes, {differences:,} differing of {larger:,}, times those of {smaller:,}"
            targets.append(
                Target(
                    name, round(growth, 2), _GROWTH_LIMIT, f"traffic growth with data size, {differences:,} differences"
                )
            )
    title = "anti-entropy between two replicas: until they converge, or for five minutes without differences"
    return with_targets({"exchanges": [attrs.asdict(each) for each in cases]}, [Table(title, _COLUMNS, rows)], targets)


def rest_report(cases: Sequence[RestCase], idle: IdleFigures) -> Result:
    """The report of repair at rest."""
    rows, targets = [], []
    for each in cases:
        for minute in sorted({0, 1, 2, each.minutes - 1}):
            if minute < each.minutes:
                figures = (
                    getattr(each, f"{name}_by_minute")[minute] for name in ("differing_leaves", "records", "bytes")
                )
                rows.append((each.name, f"{each.entries:,}", minute + 1, *(f"{figure:,}" for figure in figures)))
        quiet = min(_QUIET_MINUTES, each.minutes)
        moved = sum(each.records_by_minute[-quiet:]) + sum(each.differing_leaves_by_minute[-quiet:])
        targets.append(Target(f"differences in the last {quiet} min: {each.name}", moved, 0))
    targets.append(
        Target(
            "share of a core for repair, idle node",
            round(idle.repair, 5),
            _CORE_SHARE_LIMIT,
            "CPU use of repair on an idle node (cores)",
        )
    )
    shares = ((f"{idle.nodes}", f"{idle.keys:,}", f"{idle.with_repair:.3%}", f"{idle.without_repair:.3%}"),)
    tables = [
        Table(
            "anti-entropy between two idle replicas",
            ("case", "entries", "minute", "differing leaves", "records, ghosts", "bytes"),
            tuple(rows),
        ),
        Table(
            f"idle nodes, {idle.seconds:g} s: CPU use per node",
            ("nodes", "keys", "with repair", "without repair"),
            shares,
        ),
    ]
    return with_targets({"rest": [attrs.asdict(each) for each in cases], "idle": attrs.asdict(idle)}, tables, targets)
