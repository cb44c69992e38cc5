"""The calls of a played scenario as reports show them, and the text timeline of one key."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from dynacache.cli.terminal.tables import Table
from dynacache.common.wire.marker_names import TAG

from ..faults.wording import counted
from ..report.calls import Flaw, ShownCall, by_subject, slow_limit_s
from ..report.causes import conflicts, dots_of, why_stale
from ..report.labels import Marker, Subject
from ..report.messages import Message
from ..report.recording import Recording
from ..report.timeline import Entry, entries_of, rows_of
from .carts import articles_text
from .counts import Run
from .load import REMOVALS, Call, Kind
from .scenario import Scenario
from .versions import Value

_DECLINED: Final = {Kind.ADD: "exists", Kind.TOUCH: "a miss", Kind.LOCK: "taken", Kind.POP: "empty"}
_SETUP: Final = "(setup)"


def timeline(run: Run, key: str) -> list[Entry]:
    """Return everything that concerns a key of a recorded run, in order."""
    recording = recording_of(run)
    rows = rows_of(recording, subject_of(run, key), by_subject(shown_calls(run).values()))
    entries = list(entries_of(recording, rows))
    if remains := _remains_text(run, key):
        entries.append(Entry(max([run.scenario.duration_s, *(entry.at_s for entry in entries)]), "END", remains))
    return entries


def timeline_table(run: Run, key: str) -> Table:
    """Return a timeline with its heading."""
    heading = f"Timeline of {key}"
    if recording_of(run).replicas(key.encode()).changes:
        owners = ", ".join(recording_of(run).owners(key.encode()))
        heading += f", owned by {owners}. Vector clocks count the writes that each node coordinated."
    rows = tuple((f"{at_s:8.3f} s", who, what) for at_s, who, what in timeline(run, key))
    return Table(heading, ("", "", ""), rows, key_columns=2)


def recording_of(run: Run) -> Recording:
    """Return the recording of a run that was played with one."""
    assert run.history.recording is not None
    return run.history.recording


def subject_of(run: Run, key: str) -> Subject:
    """Return a key or a tag of a run, as its recording has it."""
    is_tag = any(call.key == key for call in run.of_kind(Kind.INVALIDATE_TAG))
    return Marker(TAG, b"", key.encode()) if is_tag else key.encode()


def slow_s_of(scenario: Scenario) -> float:
    """Return how long a call may take, apart from its own work, before it counts as slow."""
    return slow_limit_s(max(scenario.latency_s, scenario.zone_latency_s))


def shown_calls(run: Run) -> dict[Call, ShownCall]:
    """Describe the calls of a run, and those writes from before it that it has lost."""
    recording = recording_of(run)
    requests = _requests(run, recording)
    calls = [call for call in run.history.calls if call.client or call in run.lost or call in run.jobs.lost]
    shown = {call: _shown(run, recording, call, requests[call]) for call in calls}
    by_key = defaultdict(list)
    for call in run.history.calls:
        by_key[call.key].append(call)
    for read in run.reads.stale | run.reads.misses:
        missed = _missed_write(run, read, by_key)
        shown[read].why = why_stale(recording, requests[read], [] if missed is None else requests[missed])
    siblings = {call for call in run.carts.additions if Value(call.key, call.value) in run.carts.siblings}
    unexplained = {call for call in siblings if not call.resolves_conflict}
    rivals = (run.hidden | run.second_winners | unexplained) & shown.keys()
    for key in {call.key for call in rivals}:
        found = list(conflicts(recording, key.encode()))
        for write in rivals.intersection(by_key[key]):
            dots = set(dots_of(recording, requests[write]))
            lost = [each.why for each in found if each.loser in dots]
            won = [
                each.why for each in found if each.winner in dots and (write in run.second_winners or write in siblings)
            ]
            shown[write].why = next(iter(lost + won), "")
    for addition, last in run.carts.last_holders().items():
        earlier = shown[addition].why if addition.resolves_conflict else ""
        shown[addition].why = f"{earlier} {_why_lost(run, addition, last)}".lstrip()
        shown[addition].is_lost_addition = True
    return shown


def _requests(run: Run, recording: Recording) -> Mapping[Call, Sequence[Message]]:
    """The initial values were written together, and not by calls of their own."""
    initial = {call.key.encode(): call for call in run.history.calls if not call.client and call.stores_value}
    requests = defaultdict(list)
    for subject, messages in recording.messages.items():
        for message in (each for each in messages if each.frame.source not in recording.nodes):
            if isinstance(message.frame.origin, Call):
                requests[message.frame.origin].append(message)
            elif message.frame.source == _SETUP and isinstance(subject, bytes) and subject in initial:
                requests[initial[subject]].append(message)
    return requests


def _shown(run: Run, recording: Recording, call: Call, requests: Sequence[Message]) -> ShownCall:
    value = "a miss" if call.value is None else f"v{call.value}"
    returns_value = call.kind in (Kind.GET, Kind.CACHED, Kind.POP)
    result = value if returns_value else "ok"
    shown = ShownCall(
        client=call.client or _SETUP,
        subject=Marker(TAG, b"", call.key.encode()) if call.kind is Kind.INVALIDATE_TAG else call.key.encode(),
        begin_s=recording.zero_s + call.begin_s,
        end_s=recording.zero_s + call.end_s,
        action=call.kind if returns_value or call.value is None else f"{call.kind} {value}",
        outcome=call.error or (_DECLINED[call.kind] if call.is_declined else result),
        requests=requests,
        is_read=not call.is_write and not call.has_loaded,
    )
    for flaw, mark in _remarks(run, call):
        shown.flaws += [] if flaw is None or flaw in shown.flaws else [flaw]
        shown.marks += [mark] if mark else []
    if call.resolves_conflict:
        shown.resolves_conflict = True
        shown.why = _why_merged(run, call)
    return shown


def _why_merged(run: Run, merge: Call) -> str:
    def content(number: int) -> str:
        return articles_text(run.carts.articles(merge.key, [number]))

    assert merge.value is not None
    siblings = " and ".join(f"v{number} ({content(number)})" for number in merge.merged)
    result = f"v{merge.value} ({content(merge.value)})"
    return (
        f"{merge.client} read the siblings {siblings}. It merged them, added article {merge.value} and wrote {result}."
    )


def _why_lost(run: Run, addition: Call, last: int) -> str:
    is_gone = addition in run.lost or Kind.SET not in run.scenario.load.cart_kinds
    fate = "no replica kept that" if is_gone else "a plain set that had not read it took its place"
    return f"No final cart has article {addition.value}. The last cart with it was v{last}, and {fate}."


def _remarks(run: Run, call: Call) -> Iterator[tuple[Flaw | None, str]]:
    load = run.scenario.load
    work_s = load.query_time_s * (call.kind is Kind.CACHED) + load.hold_time_s * (call.hold is not None)
    remarks = (
        (Flaw.FAILED, "", bool(call.error)),
        (Flaw.STALE, "STALE", call in run.reads.stale),
        (None, "deleted", call in run.reads.deleted),
        (None, "invalidated", call in run.reads.invalidated),
        (Flaw.MISSED, "MISSING", call in run.reads.misses),
        (Flaw.HARMED, "EXPIRED after a renewal", call in run.reads.expired),
        (Flaw.HARMED, "LOST", call in run.lost or call in run.lost_members or call in run.jobs.lost),
        (Flaw.HARMED, "article LOST", call in run.carts.lost and call not in run.lost),
        (Flaw.HARMED, "SECOND WINNER", call in run.second_winners),
        (Flaw.HARMED, "SECOND HOLDER", call in run.second_holders),
        (Flaw.HARMED, "TAKEN TWICE", call in run.jobs.repeated_pops),
        (None, "loaded", call.has_loaded),
        (Flaw.CONFLICT, "loses to a concurrent write", call in run.hidden),
        (Flaw.CONFLICT, "becomes a sibling", Value(call.key, call.value) in run.carts.siblings),
        (Flaw.SLOW, "", call.end_s - call.begin_s - work_s > slow_s_of(run.scenario)),
    )
    return ((flaw, mark) for flaw, mark, holds in remarks if holds)


def _missed_write(run: Run, read: Call, by_key: Mapping[str, Sequence[Call]]) -> Call | None:
    """Return the latest acknowledged write that a stale read or a miss should have seen."""
    related = [*by_key[read.key], *by_key.get(run.scenario.load.tag_of(read.key), ())]
    kinds = (Kind.SET,) if read.value is None else (Kind.SET, *REMOVALS)
    earlier = [call for call in related if call.kind in kinds and call.is_acknowledged and call.end_s <= read.begin_s]
    return max(earlier, key=lambda call: call.begin_s, default=None)


def _remains_text(run: Run, key: str) -> str:
    remains = run.history.remains
    if key in remains.counters:
        return f"the counter is {remains.counters[key]:,}, with {counted(run.lost_increments[key], 'lost increment')}"
    if key in run.carts.final:
        final = run.carts.final[key]
        siblings = f", in {len(final)} unmerged siblings" if len(final) > 1 else ""
        missing = sorted(call.value or 0 for call in run.carts.lost if call.key == key)
        losses = f", and has lost {articles_text(missing)}" if missing else ""
        return f"the cart has {articles_text(run.carts.articles(key, final))}{siblings}{losses}"
    if key in remains.queues:
        lost = ", ".join(f"v{job}" for job in sorted(push.value or 0 for push in run.jobs.lost if push.key == key))
        return f"the queue has {counted(len(remains.queues[key]), 'job')}" + (f", and has lost {lost}" if lost else "")
    return f"the set has {counted(len(remains.members[key]), 'member')}" if key in remains.members else ""
