"""The throughput report. Any failed, missed or unanswered request makes the exit code 1."""

from collections.abc import Mapping, Sequence
from typing import Any

import attrs

from dynacache.bench.load.job import Outcome
from dynacache.bench.throughput.rounds import Spread, Summary, ratio_of, summarise
from dynacache.cli.output import Result, Table

__all__ = ["throughput_report"]

_COLUMNS = (
    *("case", "system", "requests/s", "lowest-highest", "p50 ms", "p99 ms", "p99.9 ms"),
    *("server us/request", "generator us/request", "generator share"),
)
_OURS = "dynacache"


def throughput_report(
    settings: Mapping[str, Any], found: Mapping[str, Mapping[str, Sequence[Outcome]]], open_loop: bool
) -> Result:
    """The report of a load, by case and system."""
    rows: list[tuple[object, ...]] = []
    ratio_rows: list[tuple[object, ...]] = []
    record: list[dict[str, Any]] = []
    errors = []
    for case, systems in found.items():
        summaries = {name: summarise(outcomes) for name, outcomes in systems.items()}
        ratios = _ratios(systems, open_loop)
        for name, summary in summaries.items():
            rows.append(_row(case, name, summary, open_loop))
            errors += _errors(case, name, summary)
        ratio_rows += [(case, f"{_OURS} / {name}", what, *_cells(ratio)) for name, what, ratio in ratios]
        record.append(
            {
                "case": case,
                "systems": {name: attrs.asdict(summary) for name, summary in summaries.items()},
                "ratios": [{"against": n, "of": what} | attrs.asdict(ratio) for n, what, ratio in ratios],
            }
        )
    columns = (*_COLUMNS, "sent late ms") if open_loop else _COLUMNS
    tables = [Table(_title(settings), columns, tuple(rows))]
    if ratio_rows:
        tables.append(Table("ratios, round by round", ("case", "of", "figure", "median", "spread"), tuple(ratio_rows)))
    return Result(
        {"settings": dict(settings), "cases": record},
        tables=tuple(tables),
        error="\n".join(errors),
        exit_code=1 if errors else 0,
    )


def _ratios(systems: Mapping[str, Sequence[Outcome]], open_loop: bool) -> list[tuple[str, str, Spread]]:
    ours = systems.get(_OURS)
    if ours is None:
        return []
    measures = {"requests/s": lambda each: each.rate}
    if open_loop:
        measures = {"p50": lambda each: each.latencies.p50_ms, "p99": lambda each: each.latencies.p99_ms}
    found = []
    for name, theirs in systems.items():
        for what, measure in measures.items():
            ratio = None if name == _OURS else ratio_of(ours, theirs, measure)
            if ratio is not None:
                found.append((name, what, ratio))
    return found


def _row(case: str, name: str, summary: Summary, open_loop: bool) -> tuple[object, ...]:
    cells: tuple[object, ...] = (
        case,
        name,
        f"{summary.rate.median:,.0f}",
        f"{summary.rate.lowest:,.0f}-{summary.rate.highest:,.0f}",
        f"{summary.p50_ms.median:.2f}",
        f"{summary.p99_ms.median:.2f}",
        f"{summary.p999_ms.median:.2f}",
        "-" if summary.server_cpu_us is None else f"{summary.server_cpu_us:.1f}",
        f"{summary.generator_cpu_us:.1f}",
        f"{summary.generator_share:.0%}",
    )
    return (*cells, f"{summary.late_ms:.2f}") if open_loop else cells


def _cells(ratio: Spread) -> tuple[str, str]:
    return f"{ratio.median:.2f}", f"{ratio.lowest:.2f}-{ratio.highest:.2f}"


def _errors(case: str, name: str, summary: Summary) -> list[str]:
    counts = {"failed": summary.failures, "missed": summary.misses, "were not answered": summary.unanswered}
    return [f"{case}, {name}: {count} requests {what}" for what, count in counts.items() if count]


def _title(settings: Mapping[str, Any]) -> str:
    return ", ".join(f"{name.replace('_', ' ')} {value}" for name, value in settings.items() if value is not None)
