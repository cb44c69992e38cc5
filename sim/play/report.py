"""The results of a scenario as tables and sentences."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from dynacache.cli.terminal.layout import lay_out, lay_out_unwrapped, wrap_prose
from dynacache.cli.terminal.tables import Table

from ..faults.requests import Cast
from ..faults.wording import counted, seconds
from .counts import is_reported
from .expectations import SLOWEST, counted_as
from .guarantees import Status
from .load import KEYS_AT_REST, Kind, Load
from .results import Expectation, Result, Series
from .ring_changes import RingChange
from .scenario import Event, Scenario

Section = Table | list[str]
"""A table, or sentences that each begin a line."""


class Count(NamedTuple):
    """A row of the totals."""

    name: str
    label: str
    meaning: str
    kind: Kind | None = None
    """It is shown only if the load has such calls."""


_COUNTS: Final = (
    Count("stale_reads", "Stale reads", "returned a value that a newer write or a TTL had outdated"),
    Count("deleted_reads", "  of deleted values", "", Kind.DELETE),
    Count("invalidated_reads", "  of invalidated values", "", Kind.INVALIDATE_TAG),
    Count("misses", "Misses", "found nothing, although the key should have had a value"),
    Count(
        "expired_after_renewal",
        "Expired after a renewal",
        "keys found expired although a touch was acknowledged",
        Kind.TOUCH,
    ),
    Count("lost_writes", "Lost writes", "acknowledged, and then gone without being overwritten"),
    Count("lost_at_rest", "  of keys at rest", f"of {len(KEYS_AT_REST)} keys that no client used during the run"),
    Count("lost_increments", "Lost increments", "acknowledged, but not in the final sum", Kind.INCREMENT),
    Count("lost_members", "Lost members", "acknowledged, but not in the final set", Kind.ADD_MEMBER),
    Count("lost_additions", "Lost additions", "acknowledged, but the article is in no final cart"),
    Count("adds_with_two_winners", "Adds with two winners", "keys that more than one client could add", Kind.ADD),
    Count("database_loads", "Database loads", "calls that ran the cached function"),
    Count("locks_with_two_holders", "Locks with two holders", "acquired while another holder was still at work"),
    Count("expired_locks", "Expired locks", "no longer held when their holder's work ended"),
    Count("lost_jobs", "Lost jobs", "pushed, but neither popped nor in the final queue"),
    Count("jobs_taken_twice", "Jobs taken twice", "popped again, or back in the final queue"),
    Count("lost_to_concurrent", "Lost to a concurrent write", "kept as a sibling, but get returns the other value"),
    Count("concurrent_versions", "Concurrent versions", "values that a replica held side by side"),
    Count("resolved_conflicts", "Resolved conflicts", "merges that replaced several siblings"),
    Count("unresolved_conflicts", "Unresolved conflicts", "carts that still have siblings at the end"),
    Count("hints", "Hints", "writes kept for an owner that was away; those of one key share a hint"),
    Count("hints_delivered", "  delivered", "hints handed over when their owner was back"),
    Count("hints_dropped", "  dropped", "hints that were outdated or expired by then, or were given up"),
    Count("hint_repairs", "Repairs by hints", "replicas that a hint updated before another repair did"),
    Count("read_repairs", "Repairs by reads", "replicas that a read found outdated"),
    Count("anti_entropy_repairs", "Repairs by anti-entropy", "replicas whose Merkle trees differed"),
    Count("transfer_repairs", "Repairs by state transfer", "replicas copied to a new or restarted owner"),
)
_PHASE_COLUMNS: Final = {
    "calls": "Calls",
    "failed_calls": "Failed",
    "stale_reads": "Stale reads",
    "misses": "Misses",
    "database_loads": "Loads",
}
_SEED_COLUMNS: Final = {
    "calls": "Calls",
    "failed_calls": "Failed",
    "stale_reads": "Stale reads",
    "misses": "Misses",
    "lost_writes": "Lost writes",
    "lost_to_concurrent": "Lost to concurrent",
    "hints": "Hints",
}
_AGREED: Final = "Replicas agreed after"
_MIXED: Final = "per client"


def report(columns: Sequence[Series], own: Series, *, has_details: bool = False) -> list[Section]:
    """Return the report on a scenario, or on several variants of it. ``own`` is the one in the file.

    ``has_details`` says that a page or a timeline comes with it.
    """
    first = own.results[0]
    parts: list[Section]
    if len(columns) > 1:
        parts = [_comparison(columns), _reasons(columns)]
    elif len(own.results) > 1:
        parts = [_by_seed(own), _by_kind(own), _totals(own), _verdict(own)]
    else:
        needs_tip = first.notable_key and not has_details
        tip = [f"To see why, add --report run.html or --timeline {first.notable_key}"] if needs_tip else []
        parts = [_by_phase(first, own.scenario.load), _by_kind(own), _totals(own, tip), _verdict(own)]
    return [setup_table(own), *parts, _ring_changes(own), _expectations(own)]


def text_of(sections: Sequence[Section], width: int | None) -> str:
    """Return the text for a terminal of this width, or with None for a pipe or file."""
    blocks = (_lines(section, width) for section in sections)
    return "\n\n".join("\n".join(lines) for lines in blocks if lines)


def _lines(section: Section, width: int | None) -> list[str]:
    if isinstance(section, Table):
        title = [section.title] if section.title else []
        grid = lay_out_unwrapped(section) if width is None else lay_out(section, width)
        return [*_lines(title, width), *grid, *_lines(list(section.notes), width)]
    return section if width is None else [line for sentence in section for line in wrap_prose(sentence, width)]


def setup_table(series: Series) -> Table:
    """Return the settings and faults of a scenario."""
    scenario = series.scenario
    cluster = scenario.cluster
    load = scenario.load
    seeds = [result.seed for result in series.results]
    seeds_text = f"seeds {seeds[0]} to {seeds[-1]}" if len(seeds) > 1 else f"seed {seeds[0]}"
    size = f"{counted(cluster.nodes, 'node')}, {counted(cluster.replication_factor, 'replica')} of each key"
    disks = f"disks with fsync={cluster.fsync}" if cluster.fsync else "no disks"
    keys = counted(load.keys, "shared key" if load.shared else "private key")
    ttl = "" if load.ttl_s is None else f", TTL {seconds(load.ttl_s)}"
    rows = [
        ["Scenario", f"{scenario.name}, {seconds(scenario.duration_s)}, {seeds_text}"],
        ["Cluster", f"{size}, {disks}, latency {seconds(scenario.latency_s)}"],
        ["Zones", "; ".join(f"{zone}: {', '.join(nodes)}" for zone, nodes in scenario.zones.items())],
        ["", _between_zones(scenario)],
        *(["" if index else "Clients", text] for index, text in enumerate(_clients(scenario))),
        ["Load", f"{load.rate:g} calls/s per client on {keys}{ttl}"],
        ["", ", ".join(f"{share * 100:.3g}% {kind}" for kind, share in load.mix.items())],
        ["", _work(load)],
    ]
    for number, event in enumerate(scenario.events, 1):
        rows.append([f"Fault {number}" if len(scenario.events) > 1 else "Fault", event.text])
        rows.append(["", _bystanders(scenario, event)])
    return Table("", ("", ""), tuple((label, text) for label, text in rows if text))


def _between_zones(scenario: Scenario) -> str:
    texts = []
    if scenario.zone_latency_s > scenario.latency_s:
        texts.append(f"{seconds(scenario.zone_latency_s)} between zones")
    if scenario.cluster.local_reads and not scenario.compares_local_reads:
        texts.append("local reads")
    return ", ".join(texts)


def _work(load: Load) -> str:
    texts = {
        Kind.CACHED: f"the cached function takes {seconds(load.query_time_s)}",
        Kind.LOCK: f"a lock is held for {seconds(load.hold_time_s)}",
    }
    return ", ".join(text for kind, text in texts.items() if kind in load.mix)


def _clients(scenario: Scenario) -> list[str]:
    by_levels = defaultdict(list)
    for name, own in scenario.clients.items():
        by_levels[scenario.levels_of(name)].append(f"{name} in {own.zone}" if own.zone else name)
    timeout = seconds(scenario.timeout_s)
    return [f"{', '.join(names)}: {levels}, timeout {timeout}" for levels, names in by_levels.items()]


def _bystanders(scenario: Scenario, event: Event) -> str:
    named = {name for side in event.faults[0].arguments.get("sides", ()) for name in side}
    others = [name for name in (*Cast(scenario.cluster, ()).nodes, *scenario.clients) if name not in named]
    return f"{', '.join(others)} can still reach every side" if named and others else ""


def _by_phase(result: Result, load: Load) -> Table:
    columns = {name: label for name, label in _PHASE_COLUMNS.items() if is_reported(name, load)}
    rows = []
    for phase, client, seen in result.rows:
        counts = [f"{getattr(seen, name):,}" for name in columns]
        latencies = [time_text(seen.latency_median_s), time_text(seen.latency_max_s)]
        rows.append((phase.name, f"{phase.begin_s:g}-{phase.end_s:g} s", client, *counts, *latencies))
    headings = ("Phase", "Time", "Client", *columns.values(), "Median latency", "Slowest")
    return Table("", headings, tuple(rows), key_columns=3, right_aligned=range(3, len(headings)))


def _by_kind(series: Series) -> Table:
    rows = []
    for kind in series.scenario.load.mix:
        seen = [result.kinds[kind] for result in series.results]
        calls = sum(each.calls for each in seen)
        failed = sum(each.failed_calls for each in seen)
        slowest_s = max(each.latency_max_s or 0.0 for each in seen)
        rows.append((kind, f"{calls:,}", f"{failed:,}", time_text(slowest_s if calls else None)))
    untested = " and no ".join(kind for kind, calls, failed, _ in rows if calls == failed)
    notes = (f"No {untested} succeeded, so the counts below say nothing about them.",) if untested else ()
    return Table("", ("Call", "Calls", "Failed", "Slowest"), tuple(rows), notes=notes, right_aligned=(1, 2, 3))


def _totals(series: Series, notes: Sequence[str] = ()) -> Table:
    totals = series.totals
    errors = sum((result.errors for result in series.results), Counter[str]())
    failures = ", ".join(f"{count:,} {name}" for name, count in errors.most_common())
    since = "the last fault" if series.scenario.events else "the load"
    rows = (
        ("Calls", f"{totals.calls:,}", ""),
        ("Failed calls", f"{totals.failed_calls:,}", failures),
        *((each.label, f"{getattr(totals, each.name):,}", each.meaning) for each in shown_counts(series.scenario)),
        (_AGREED, time_text(series.agreed_after_s, "never"), f"from the end of {since}"),
    )
    return Table("", ("", "", ""), rows, notes=tuple(notes), right_aligned=(1,))


def shown_counts(scenario: Scenario) -> list[Count]:
    """Return the counts that apply to a scenario's load."""
    load = scenario.load
    return [each for each in _COUNTS if each.kind in (None, *load.mix) and is_reported(each.name, load)]


def _by_seed(series: Series) -> Table:
    rows = []
    named: dict[str, Result | Series] = {str(result.seed): result for result in series.results}
    for seed, each in (named | {"all": series}).items():
        counts = [f"{getattr(each.totals, name):,}" for name in _SEED_COLUMNS]
        rows.append((seed, *counts, time_text(each.agreed_after_s, "never")))
    headings = ("Seed", *_SEED_COLUMNS.values(), "Agreed after")
    return Table("", headings, tuple(rows), right_aligned=range(1, len(headings)))


def _comparison(columns: Sequence[Series]) -> Table:
    labels = [label for label, _ in _column(columns[0])]
    cells = ([cell for _, cell in _column(series)] for series in columns)
    count = 1 + len(columns)
    return Table("", ("",) * count, tuple(zip(labels, *cells, strict=True)), right_aligned=range(1, count))


def _column(series: Series) -> Iterator[tuple[str, str]]:
    """Yield the label and the cell of each row."""
    totals = series.totals
    results = series.results
    levels = series.scenario.common_levels or (_MIXED, _MIXED)
    yield from zip(("Write level", "Read level"), map(str, levels), strict=True)
    if series.scenario.compares_local_reads:
        yield "Local reads", "on" if series.scenario.cluster.local_reads else "off"
        yield "", ""
        yield from _latencies_by_kind(series)
    yield "", ""
    yield "Calls", f"{totals.calls:,}"
    yield "Failed calls", f"{totals.failed_calls:,}"
    for kind in series.scenario.load.mix:
        calls = sum(result.kinds[kind].calls for result in results)
        yield f"  of {calls:,} {kind.plural}", f"{getattr(totals, kind.failures):,}"
    for count in shown_counts(series.scenario):
        yield count.label, f"{getattr(totals, count.name):,}"
    worst = " (worst run)" if len(results) > 1 else ""
    yield f"Median latency{worst}", time_text(max(result.overall.latency_median_s or 0.0 for result in results))
    yield f"99th percentile{worst}", time_text(max(result.overall.latency_p99_s or 0.0 for result in results))
    yield "Slowest call", time_text(series.slowest_s)
    yield _AGREED + worst, time_text(series.agreed_after_s, "never")
    yield "", ""
    yield from ((finding.guarantee.capitalize(), finding.status) for finding in series.findings)


def _latencies_by_kind(series: Series) -> Iterator[tuple[str, str]]:
    """Local reads speed up some kinds of call, and can slow down others."""
    worst = " (worst run)" if len(series.results) > 1 else ""
    for kind in series.scenario.load.mix:
        seen = [result.kinds[kind] for result in series.results]
        medians_s = [each.latency_median_s for each in seen if each.latency_median_s is not None]
        tails_s = [each.latency_p99_s for each in seen if each.latency_p99_s is not None]
        yield f"Median latency of {kind.plural}{worst}", time_text(max(medians_s, default=None))
        yield "  99th percentile", time_text(max(tails_s, default=None))


def _reasons(columns: Sequence[Series]) -> list[str]:
    found = (finding for series in columns for finding in series.findings if finding.status is not Status.HELD)
    return [f"{each.status.capitalize()}: {each.guarantee} ({each.detail})" for each in dict.fromkeys(found)]


def _verdict(series: Series) -> Table:
    rows = tuple((each.guarantee.capitalize(), each.status, each.detail) for each in series.findings)
    return Table("", ("Guarantee", "Verdict", ""), rows)


def _ring_changes(series: Series) -> list[str]:
    by_change = zip(*(result.ring_changes for result in series.results), strict=True)
    return [_ring_change(by_run, series.scenario.duration_s) for by_run in by_change]


def _ring_change(by_run: Sequence[RingChange], duration_s: float) -> str:
    kind, node, begin_s, _ = by_run[0]
    subject = f"The {'removal' if kind == 'remove' else kind} of {node} at {seconds(begin_s)}"
    ends_s = [change.finished_s for change in by_run if change.finished_s is not None]
    if unfinished := len(by_run) - len(ends_s):
        return f"{subject} DID NOT FINISH" + (f" in {unfinished} of {len(by_run)} runs" if len(by_run) > 1 else "")
    worst = " (worst run)" if len(by_run) > 1 else ""
    late = ", only after the load and all faults had ended" if max(ends_s) > duration_s else ""
    return f"{subject} finished at {seconds(round(max(ends_s), 1))}{worst}{late}"


def _expectations(series: Series) -> list[str]:
    lines = [_expectation(series, each) for each in series.expectations]
    if seeds := series.seeds_without_success:
        remedy = "If that is intended, expect failed_calls = { min = 1 }"
        lines.append(f"FAILED: no call succeeded at --seed {seeds[0]}, so nothing was tested. {remedy}")
    return lines


def bound_text(scenario: Scenario, name: str) -> str:
    """Say what a scenario expects of one count."""
    expected = scenario.expected
    least, most = expected[name]
    shown = partial(figure_text, name)
    bound = f"{shown(least)} to {shown(most)}" if least else f"at most {shown(most)}"
    if most == math.inf:
        bound = f"at least {shown(least)}"
    return f"Expected {' + '.join(counted_as(name, expected))} {bound}"


def figure_text(name: str, figure: float) -> str:
    """Format a count, or the slowest call."""
    return time_text(figure) if name == SLOWEST else f"{figure:,}"


def _expectation(series: Series, expectation: Expectation) -> str:
    text = bound_text(series.scenario, expectation.name)
    if not expectation.unmet:
        return f"{text}: met"
    (seed, figure), *others = expectation.unmet.items()
    more = f", and in {counted(len(others), 'more run')}" if others else ""
    return f"{text}: NOT MET, with {figure_text(expectation.name, figure)} at --seed {seed}{more}"


def time_text(value_s: float | None, otherwise: str = "-") -> str:
    """Format a measured duration."""
    return otherwise if value_s is None else seconds(round(value_s, 4))
