"""The results of a scenario as text."""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from ..faults.requests import Cast
from ..faults.wording import counted, seconds
from .guarantees import Status
from .results import Expectation, Result, Series
from .scenario import Event, Scenario

_LABELS: Final = (
    "Calls",
    "Failed calls",
    "Stale reads",
    "Lost writes",
    "Lost to a concurrent write",
    "Concurrent versions",
    "Hints",
)
"""In the order of `Totals`."""
_AGREED: Final = "Replicas agreed after"


def report(columns: Sequence[Series], own: Series) -> str:
    """Return the report on one or more pairs of levels. ``own`` is the pair in the file."""
    if len(columns) > 1:
        parts = [_comparison(columns), _reasons(columns)]
    elif len(own.results) > 1:
        parts = [_by_seed(own), _verdict(own)]
    else:
        parts = [_by_phase(own.results[0]), _totals(own.scenario, own.results[0]), _verdict(own)]
    parts = [_setup(own), *parts, _expectations(own)]
    return "\n\n".join("\n".join(part) for part in parts if part)


def levels_of(scenario: Scenario) -> str:
    """Name a scenario's consistency levels."""
    return f"writes at {scenario.write_level}, reads at {scenario.read_level}"


def _setup(series: Series) -> list[str]:
    scenario = series.scenario
    cluster = scenario.cluster
    load = scenario.load
    seeds = [result.seed for result in series.results]
    seeds_text = f"seeds {seeds[0]} to {seeds[-1]}" if len(seeds) > 1 else f"seed {seeds[0]}"
    size = f"{counted(cluster.nodes, 'node')}, {counted(cluster.replication_factor, 'replica')} of each key"
    disks = f"disks with fsync={cluster.fsync}" if cluster.fsync else "no disks"
    keys = counted(load.keys, "shared key" if load.shared else "private key")
    rows = [
        ["Scenario", f"{scenario.name}, {seconds(scenario.duration_s)}, {seeds_text}"],
        ["Cluster", f"{size}, {disks}, latency {seconds(scenario.latency_s)}"],
        ["Zones", "; ".join(f"{zone}: {', '.join(nodes)}" for zone, nodes in scenario.zones.items())],
        ["Clients", f"{', '.join(scenario.clients)}: {levels_of(scenario)}, timeout {seconds(scenario.timeout_s)}"],
        ["Load", f"{load.rate:g} calls/s per client on {keys}, {load.reads * 100:g}% reads"],
    ]
    for number, event in enumerate(scenario.events, 1):
        rows.append([f"Fault {number}" if len(scenario.events) > 1 else "Fault", event.text])
        rows.append(["", _bystanders(scenario, event)])
    return _table([row for row in rows if row[1]], "<<")


def _bystanders(scenario: Scenario, event: Event) -> str:
    named = {name for side in event.faults[0].arguments.get("sides", ()) for name in side}
    others = [name for name in (*Cast(scenario.cluster, ()).nodes, *scenario.clients) if name not in named]
    return f"{', '.join(others)} can still reach every side" if named and others else ""


def _by_phase(result: Result) -> list[str]:
    rows = [["Phase", "Time", "Client", "Calls", "Failed", "Stale reads", "Median latency", "Slowest"]]
    for phase, client, seen in result.rows:
        counts = [f"{count:,}" for count in (seen.calls, seen.failed_calls, seen.stale_reads)]
        latencies = [_time(seen.latency_median_s), _time(seen.latency_max_s)]
        rows.append([phase.name, f"{phase.begin_s:g}-{phase.end_s:g} s", client, *counts, *latencies])
    return _table(rows, "<<<")


def _totals(scenario: Scenario, result: Result) -> list[str]:
    meanings = (
        "",
        ", ".join(f"{count:,} {error}" for error, count in result.errors.most_common()),
        "missed a newer, acknowledged write",
        "acknowledged, and then gone without being overwritten",
        "kept as a sibling, but get returns the other value",
        "values that a replica held side by side",
        "writes kept for an owner that was away",
    )
    rows = [[label, f"{count:,}", text] for label, count, text in zip(_LABELS, result.totals, meanings, strict=True)]
    since = "the last fault" if scenario.events else "the load"
    rows.append([_AGREED, _time(result.agreed_after_s, "never"), f"from the end of {since}"])
    tip = [f"To follow an affected key, add --timeline {result.notable_key}"] if result.notable_key else []
    return _table(rows, "<><") + tip


def _by_seed(series: Series) -> list[str]:
    rows = [["Seed", "Calls", "Failed", "Stale reads", "Lost writes", "Lost to concurrent", "Hints", "Agreed after"]]
    named: dict[str, Result | Series] = {str(result.seed): result for result in series.results}
    for name, each in (named | {"all": series}).items():
        counts = [f"{count:,}" for field, count in each.totals._asdict().items() if field != "concurrent_versions"]
        rows.append([name, *counts, _time(each.agreed_after_s, "never")])
    return _table(rows, "<")


def _comparison(columns: Sequence[Series]) -> list[str]:
    worst = " (worst run)" if len(columns[0].results) > 1 else ""
    times = [label + worst for label in ("Median latency", "99th percentile", _AGREED)]
    guarantees = [finding.guarantee.capitalize() for finding in columns[0].findings]
    labels = ["Write level", "Read level", "", *_LABELS, *times, "", *guarantees]
    return _table(list(zip(labels, *map(_column, columns), strict=True)), "<")


def _column(series: Series) -> Iterator[str]:
    yield from (str(series.scenario.write_level), str(series.scenario.read_level), "")
    yield from (f"{count:,}" for count in series.totals)
    yield _time(max(result.overall.latency_median_s or 0.0 for result in series.results))
    yield _time(max(result.overall.latency_p99_s or 0.0 for result in series.results))
    yield _time(series.agreed_after_s, "never")
    yield ""
    yield from (finding.status for finding in series.findings)


def _reasons(columns: Sequence[Series]) -> list[str]:
    found = (finding for series in columns for finding in series.findings if finding.status is not Status.HELD)
    return [f"{each.status.capitalize()}: {each.guarantee} ({each.detail})" for each in dict.fromkeys(found)]


def _verdict(series: Series) -> list[str]:
    rows = [[each.guarantee.capitalize(), each.status, each.detail] for each in series.findings]
    return _table([["Guarantee", "Verdict", ""], *rows], "<<<")


def _expectations(series: Series) -> list[str]:
    return [_expectation(series, each) for each in series.expectations]


def _expectation(series: Series, expectation: Expectation) -> str:
    least, most = series.scenario.expected[expectation.name]
    bound = f"at least {least:,}" if most == math.inf else f"{least:,} to {most:,}" if least else f"at most {most:,}"
    text = f"Expected {expectation.name} {bound}"
    if not expectation.misses:
        return f"{text}: met"
    (seed, total), *others = expectation.misses.items()
    more = f", and in {counted(len(others), 'more run')}" if others else ""
    return f"{text}: NOT MET, with {total:,} at --seed {seed}{more}"


def _time(value_s: float | None, otherwise: str = "-") -> str:
    return otherwise if value_s is None else seconds(round(value_s, 4))


def _table(rows: Sequence[Sequence[str]], alignments: str) -> list[str]:
    """Align the first columns as given, and the others to the right."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    formats = [f"{side}{width}" for side, width in zip(alignments.ljust(len(widths), ">"), widths, strict=True)]
    return ["  ".join(map(format, row, formats)).rstrip() for row in rows]
