"""The story of one key: its calls, and what each node held, with which vector clock and why."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from dynacache.cli.terminal.tables import Table
from dynacache.common.versioning.actors import Actor, Dot
from dynacache.common.versioning.kernel import State, resolve

from ..faults.wording import counted, seconds
from ..recording.history import HINT, KeyHint, StoreCause, StoreEvent
from ..recording.states import decode
from .counts import Run
from .history import History, is_visible
from .load import Call, Kind
from .versions import value_of

_TOGETHER_S = 0.05
"""Nodes that make the same change within this time share a line."""
_DECLINED = {Kind.ADD: "exists", Kind.TOUCH: "a miss", Kind.LOCK: "taken", Kind.POP: "empty"}
_REMOVALS = {
    StoreCause.LOST: "lost with the node's memory",
    StoreCause.EVICT: "evicted",
    StoreCause.EXPIRE: "expired",
    StoreCause.INVALIDATE: "invalidated",
}


class Entry(NamedTuple):
    """One line of a timeline."""

    at_s: float
    who: str
    what: str


def timeline(run: Run, key: str) -> list[Entry]:
    """Return everything that concerns a key, in order."""
    is_tagged = key in run.scenario.keys or any(call.key == key for call in run.of_kind(Kind.CACHED))
    names = {key, run.scenario.load.tag_of(key)} if is_tagged else {key}
    calls = [Entry(call.begin_s, call.client, _call_text(run, call)) for call in run.calls if call.key in names]
    changes = _joined(_changes(run.history, key)) if key in run.history.owners else []
    entries = sorted([*_faults(run), *calls, *changes], key=lambda entry: entry.at_s)
    if remains := _remains_text(run, key):
        entries.append(Entry(max([run.scenario.duration_s, *(entry.at_s for entry in entries)]), "END", remains))
    return entries


def timeline_table(run: Run, key: str) -> Table:
    """Return a timeline with its heading."""
    heading = f"Timeline of {key}"
    if key in run.history.owners:
        owners = ", ".join(run.history.owners[key])
        heading += f", owned by {owners}. Vector clocks count the writes that each node coordinated."
    rows = tuple((f"{at_s:8.3f} s", who, what) for at_s, who, what in timeline(run, key))
    return Table(heading, ("", "", ""), rows, key_columns=2)


def _remains_text(run: Run, key: str) -> str:
    remains = run.history.remains
    if key in remains.counters:
        return f"the counter is {remains.counters[key]:,}, with {counted(run.lost_increments[key], 'lost increment')}"
    if key in remains.queues:
        lost = ", ".join(f"v{job}" for job in sorted(push.value or 0 for push in run.jobs.lost if push.key == key))
        return f"the queue has {counted(len(remains.queues[key]), 'job')}" + (f", and has lost {lost}" if lost else "")
    return f"the set has {counted(len(remains.members[key]), 'member')}" if key in remains.members else ""


def _faults(run: Run) -> Iterator[Entry]:
    for number, event in enumerate(run.scenario.events, 1):
        yield Entry(event.begin_s, f"FAULT {number}", event.text)
        if event.end_s > event.begin_s:
            yield Entry(event.end_s, f"FAULT {number}", "ends")


def _call_text(run: Run, call: Call) -> str:
    value = "a miss" if call.value is None else f"v{call.value}"
    returns_value = call.kind in (Kind.GET, Kind.CACHED, Kind.POP)
    action = call.kind if returns_value or call.value is None else f"{call.kind} {value}"
    result = value if returns_value else "ok"
    outcome = call.error or (_DECLINED[call.kind] if call.is_declined else result)
    marks = {
        "STALE": run.reads.stale,
        "deleted": run.reads.deleted,
        "invalidated": run.reads.invalidated,
        "MISSING": run.reads.misses,
        "EXPIRED after a renewal": run.reads.expired,
        "LOST": {Kind.ADD_MEMBER: run.lost_members, Kind.PUSH: run.jobs.lost}.get(call.kind, run.lost),
        "SECOND WINNER": run.second_winners,
        "SECOND HOLDER": run.second_holders,
        "TAKEN TWICE": run.jobs.repeated_pops,
        "loaded": {call} if call.has_loaded else (),
        "loses to a concurrent write": run.hidden,
    }
    notes = "".join(f" ({mark})" for mark, calls in marks.items() if call in calls)
    return f"{action} -> {outcome} in {seconds(round(call.end_s - call.begin_s, 4))}{notes}"


def _changes(history: History, key: str) -> Iterator[Entry]:
    """Yield what happened to the replicas and hints of a key, in order."""
    events = [each for each in history.changes if each.key == key.encode() and is_visible(each)]
    key_hints = [each for each in history.key_hints if each.key == key.encode()]
    clocks = _Clocks(events)
    targets: dict[str, set[str]] = defaultdict(set)
    changes: list[StoreEvent | KeyHint] = [*events, *key_hints]
    for each in sorted(changes, key=_order):
        at_s = max(0.0, each.at_s)
        if isinstance(each, KeyHint):
            held = "refers to the replica" if each.is_held else "removed"
            yield Entry(at_s, each.node_id, f"hint for {each.target}: {held}")
            (targets[each.node_id].add if each.is_held else targets[each.node_id].discard)(each.target)
            continue
        yield Entry(at_s, each.node_id, _change_text(key, each, clocks))
        if each.cause is StoreCause.LOST:
            for target in sorted(targets.pop(each.node_id, ())):
                yield Entry(at_s, each.node_id, f"hint for {target}: {_REMOVALS[each.cause]}")


def _order(change: StoreEvent | KeyHint) -> tuple[int, bool]:
    return (change.after_sequence, True) if isinstance(change, KeyHint) else (change.sequence, False)


def _joined(changes: Iterable[Entry]) -> list[Entry]:
    """Let nodes share a line, unless that would put a node's change before one that it has made earlier."""
    entries: list[Entry] = []
    last_of_text: dict[str, int] = {}
    last_of_node: dict[str, int] = {}
    for change in changes:
        index = last_of_text.get(change.what, -1)
        is_in_order = index >= last_of_node.get(change.who, 0)
        if not is_in_order or change.at_s - entries[index].at_s > _TOGETHER_S:
            index = last_of_text[change.what] = len(entries)
            entries.append(change)
        elif change.who not in entries[index].who.split():
            entries[index] = entries[index]._replace(who=f"{entries[index].who} {change.who}")
        last_of_node[change.who] = index
    return entries


class _Clocks:
    """Shows the vector clocks of one key.

    A record has one clock for all its versions. That of a sibling is the clock of the record that its write made.
    """

    def __init__(self, changes: Sequence[StoreEvent]) -> None:
        self._names = _actor_names(changes)
        self._first_states: dict[Dot, State] = {}
        for state in (decode(change.after) for change in changes if change.after):
            for dot in state.dots:
                self._first_states.setdefault(dot, state)

    def text(self, clock: Mapping[Actor, int]) -> str:
        counts = sorted(f"{self._names[actor]}:{count}" for actor, count in clock.items() if count)
        return f"{{{', '.join(counts)}}}"

    def of_version(self, dot: Dot) -> dict[Actor, int]:
        """A write has not replaced the versions that it left beside it, although its record's clock covers them."""
        state = self._first_states[dot]
        clock = dict(state.context)
        for actor, count in state.dots:
            clock[actor] = min(clock.get(actor, 0), count - 1)
        own_actor, own_count = dot
        return clock | {own_actor: own_count}


def _actor_names(changes: Sequence[StoreEvent]) -> dict[Actor, str]:
    """Name each entry of the clocks after its node. A node begins another one when it has lost its count."""
    names: dict[Actor, str] = {}
    counts: Counter[str] = Counter()
    for change in changes:
        node = change.node_id
        state = decode(change.after) if change.after else None
        for actor in (*state.context, *(actor for actor, _ in state.dots)) if state else ():
            if actor not in names:
                counts[node] += 1
                names[actor] = node if counts[node] == 1 else f"{node}.{counts[node]}"
    return names


def _change_text(key: str, change: StoreEvent, clocks: _Clocks) -> str:
    place = f"hint for {change.place.removeprefix(HINT)}" if change.place else "replica"
    if change.after is None:
        return f"{place}: {_REMOVALS.get(change.cause, 'removed')}"
    state = decode(change.after)
    seen = resolve(state.dots, None)
    values = {
        dot: f"v{value_of(key, state.dots[dot]).number}" for dot in (seen.winner, *seen.losers) if dot is not None
    }
    if len(values) > 1:
        held = ", sibling ".join(f"{value} {clocks.text(clocks.of_version(dot))}" for dot, value in values.items())
    else:
        held = f"{next(iter(values.values()), 'no value')} {clocks.text(state.context)}"
    return f"{place}: {held} ({_cause_text(change)})"


def _cause_text(change: StoreEvent) -> str:
    if change.source:
        return f"{change.repair or 'loaded'} from {change.source}"
    if change.repair is not None:
        return change.repair
    if change.cause in (StoreCause.PUT, StoreCause.MERGE):
        return "write"
    return _REMOVALS.get(change.cause, "older versions removed")
