"""The verdict on a run, and its figures."""

from collections import Counter, defaultdict

from tests.soak.faults import KINDS
from tests.soak.history import Finding, Outcome, Timeline
from tests.soak.workloads.values import READS

_CONTEXT_CALLS = 25
"""How many of a key's calls are printed before a violation. The folder of the run has all."""


def unexpected_errors(calls):
    for call in calls:
        if call.outcome is Outcome.UNEXPECTED:
            yield Finding("a valid request got an error that no fault explains", call.keys[0], call)


def failures_in_restarts(calls, timeline):
    for call in calls:
        if not call.acknowledged and timeline.is_in_graceful_restart(call):
            yield Finding("a call failed in a planned restart", call.keys[0], call)


def findings_of(soak):
    timeline = Timeline(soak.history.faults, soak.history.calls)
    found = list(unexpected_errors(soak.history.calls))
    found += failures_in_restarts(soak.history.calls, timeline)
    for workload in soak.workloads:
        found += workload.check(soak.load.calls_of(workload), timeline)
    return sorted(found, key=lambda finding: finding.call.began)


def figures(soak, findings):
    """Yield the lines of the summary."""
    calls = soak.history.calls
    timeline = Timeline(soak.history.faults, calls)
    failed = [call for call in calls if not call.acknowledged]
    calm = sum(map(timeline.is_calm, calls))
    yield f"{len(calls):,} calls in {soak.history.now():.0f} s, {calm:,} of them on a calm cluster"
    applied = {fault.kind for fault in soak.history.faults}
    if left_out := [kind.name for kind in KINDS if kind.name not in applied]:
        yield f"faults that this run had no time for: {', '.join(left_out)}"
    yield f"{len(failed):,} failed calls ({len(failed) / max(1, len(calls)):.2%})"
    errors = defaultdict(Counter)
    for call in failed:
        errors[_period(timeline, call)][f"{call.client} {call.error}"] += 1
    for period, counts in errors.items():
        yield f"  {period}: " + ", ".join(f"{count} {name}" for name, count in counts.most_common())
    reads = [call for call in soak.load.calls_of(soak.cache) if call.operation in READS and call.acknowledged]
    hits = [serial is not None for call in reads if call.level != "all" for serial in call.result]
    yield f"hit ratio of the evicting namespace: {sum(hits) / max(1, len(hits)):.1%} of {len(hits):,} keys read"
    yield f"most memory of a worker: {soak.cluster.peak_share:.1%} of its limit"
    sets = soak.cluster.set_counts
    if not soak.cluster.machines:  # a machine's sets are counted when it stops
        share = sets["direct"] / max(1, sets["all"])
        yield f"direct writes: {share:.0%} of {sets['all']:,.0f} sets after the upgrade, without spikes"
    yield "allowed by the manual:"
    yield from allowed_lines(findings, timeline)


def allowed_lines(findings, timeline):
    """Yield a line for each kind of allowed finding and fault, with the clients that met it."""
    clients = defaultdict(Counter)
    for each in findings:
        if each.allowed:
            clients[each.text, _period(timeline, each.call)][each.call.client] += 1
    for (text, period), counts in sorted(clients.items()):
        named = ", ".join(f"{count} {client}" for client, count in counts.most_common())
        yield f"  {counts.total()} × {text} ({period}): {named}"


def _period(timeline, call):
    return next((fault.kind for fault in timeline.faults_during(call)), "between faults")


def history_of(history, key):
    """The calls on a key and the faults, in the order in which they began."""
    return sorted([*history.faults, *(call for call in history.calls if key in call.keys)], key=lambda each: each.began)


def violations(history, findings):
    """Yield lines that show the first violation of each kind, with the history that led to it."""
    by_text = defaultdict(list)
    for finding in findings:
        if not finding.allowed:
            by_text[finding.text].append(finding)
    for text, (first, *others) in by_text.items():
        yield f"VIOLATION: {text}, {1 + len(others)} times. First on {first.key} {first.detail}"
        events = history_of(history, first.key)
        position = events.index(first.call)
        for event in events[max(0, position - _CONTEXT_CALLS) : position + 4]:
            yield f"{'>>' if event is first.call else '  '}{event!s:.240}"


def every_violation(findings):
    return [f"{each.call!s:.240}  !! {each.text}: {each.key} {each.detail}" for each in findings if not each.allowed]
