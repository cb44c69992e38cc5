"""The HTML report of a played scenario."""

import shlex
from collections.abc import Collection, Iterator, Mapping

from ..faults.wording import counted
from ..report.calls import ShownCall
from ..report.page import Link, Page, Tone, Verdict
from .counts import Run
from .expectations import NEEDS, SLOWEST, counted_as, measured
from .guarantees import Status, checks
from .load import KEYS_AT_REST, Call, Kind
from .report import bound_text, figure_text, setup_table, shown_counts, time_text
from .results import Series
from .scenario import Bound
from .timeline import recording_of, shown_calls, slow_s_of, subject_of

_TONES = {Status.VIOLATED: Tone.BAD, Status.NOT_COVERED: Tone.WARNING, Status.HELD: Tone.GOOD}


def page_of(run: Run, series: Series, key: str | None, without_local_reads: Series | None = None) -> Page:
    """Describe a recorded run, which is the only one of its series. The page opens at ``key``, if one is given."""
    recording = recording_of(run)
    scenario = run.scenario
    shown = shown_calls(run)
    facts = [(str(label), str(text)) for label, text in setup_table(series).rows]
    repeat = f"dynacache sim play {shlex.quote(scenario.name)} --seed {run.seed}"
    return Page(
        title=scenario.name,
        has_passed=series.has_passed,
        facts=[*facts, *_remarks(run), ("Repeat", repeat), *(("Warning", each) for each in series.warnings)],
        recording=recording,
        end_s=recording.zero_s + scenario.duration_s,
        clients=list(scenario.clients),
        calls=list(shown.values()),
        slow_s=slow_s_of(scenario),
        verdicts=[*_guarantees(run, shown), *_expectations(run, series, shown)],
        counts=[*_counts(run, series, shown), *_latencies(series, without_local_reads)],
        first_key=None if key is None else subject_of(run, key),
    )


def _remarks(run: Run) -> Iterator[tuple[str, str]]:
    prepared = counted(len(run.history.calls) - len(run.calls), "value")
    yield "Setup", f"{prepared} written before the load, which the verdicts check too"
    if run.scenario.compares_local_reads:
        yield "Shown", "the run with local reads"


def _guarantees(run: Run, shown: Mapping[Call, ShownCall]) -> Iterator[Verdict]:
    for (guarantee, status, detail), examined, suspects in checks(run):
        links = [_link("affected call", suspects, shown)]
        if status is not Status.NOT_COVERED or not suspects:
            links.append(_link("call", examined, shown))
        yield Verdict(guarantee.capitalize(), status, _TONES.get(status, Tone.NEUTRAL), detail, links)


def _expectations(run: Run, series: Series, shown: Mapping[Call, ShownCall]) -> Iterator[Verdict]:
    expected = run.scenario.expected
    behind = _calls_by_count(run)
    for name, unmet in series.expectations:
        figure = figure_text(name, measured(name, expected, series.totals, series.slowest_s))
        calls = [call for each in counted_as(name, expected) for call in behind.get(each, ())]
        status, tone = ("not met", Tone.BAD) if unmet else ("met", Tone.GOOD)
        link = _link("affected call", calls, shown) if calls else _link("call", _calls_under(run, name), shown)
        yield Verdict(bound_text(run.scenario, name), status, tone, f"got {figure}", [link])
    if series.seeds_without_success:
        yield Verdict(
            "Some call succeeds", "not met", Tone.BAD, "nothing was tested", [_link("call", run.calls, shown)]
        )


def _counts(run: Run, series: Series, shown: Mapping[Call, ShownCall]) -> Iterator[Verdict]:
    behind = _calls_by_count(run)
    errors = ", ".join(f"{count:,} {name}" for name, count in series.results[0].errors.most_common())
    rows = [("failed_calls", "Failed calls", errors), *(each[:3] for each in shown_counts(run.scenario))]
    for name, label, meaning in rows:
        if (count := getattr(series.totals, name)) and meaning:
            yield Verdict(label, f"{count:,}", Tone.NEUTRAL, meaning, [_link("call", behind.get(name, ()), shown)])


def _latencies(series: Series, without_local_reads: Series | None) -> Iterator[Verdict]:
    for kind in series.scenario.load.mix:
        if own := _percentiles(series, kind):
            median, tail = own
            detail = f"99th percentile {tail}"
            if without_local_reads and (other := _percentiles(without_local_reads, kind)):
                detail += "; without local reads, median {} and 99th percentile {}".format(*other)
            yield Verdict(f"Median latency of {kind.plural}", median, Tone.NEUTRAL, detail, [])


def _percentiles(series: Series, kind: Kind) -> tuple[str, str] | None:
    """Return the median and the 99th percentile of a kind of call, if there was any."""
    seen = series.results[0].kinds[kind]
    if seen.latency_median_s is None or seen.latency_p99_s is None:
        return None
    return time_text(seen.latency_median_s), time_text(seen.latency_p99_s)


def _link(label: str, calls: Collection[Call], shown: Mapping[Call, ShownCall]) -> Link:
    return Link(label, [shown[call] for call in calls if call in shown])


def _calls_under(run: Run, name: str) -> list[Call]:
    """Return the calls that could have added to a count."""
    if name in ("calls", "failed_calls", SLOWEST):
        return run.calls
    if name == "stale_reads":
        return [call for call in run.calls if not call.is_write]
    kinds = {kind for group in NEEDS.get(name, ()) for kind in group}
    return [call for call in run.calls if (call.kind in kinds if kinds else call.is_write)]


def _calls_by_count(run: Run) -> dict[str, Collection[Call]]:
    """Return the calls behind each count that has any. A lost increment could be any of its counter."""
    calls = run.calls
    failed = [call for call in calls if call.error]
    limit_s = run.scenario.expected.get(SLOWEST, Bound()).most
    return {
        "calls": calls,
        "failed_calls": failed,
        **{kind.failures: [call for call in failed if call.kind is kind] for kind in Kind},
        "stale_reads": run.reads.stale,
        "deleted_reads": run.reads.deleted,
        "invalidated_reads": run.reads.invalidated,
        "misses": run.reads.misses,
        "expired_after_renewal": run.reads.expired,
        "lost_writes": run.lost,
        "lost_at_rest": [call for call in run.lost if call.key in KEYS_AT_REST],
        "lost_increments": [call for call in calls if call.is_acknowledged and run.lost_increments[call.key]],
        "lost_members": run.lost_members,
        "lost_additions": run.carts.lost,
        "adds_with_two_winners": run.second_winners,
        "database_loads": [call for call in calls if call.has_loaded],
        "locks_with_two_holders": run.second_holders,
        "expired_locks": [call for call in calls if call.hold is not None and call.hold.has_expired],
        "lost_jobs": run.jobs.lost,
        "jobs_taken_twice": run.jobs.repeated_pops,
        "lost_to_concurrent": run.hidden,
        "resolved_conflicts": [call for call in calls if call.resolves_conflict],
        "unresolved_conflicts": [
            call for call in calls if call.key in run.carts.unresolved and call.value in run.carts.final[call.key]
        ],
        SLOWEST: [call for call in calls if call.end_s - call.begin_s > limit_s],
    }
