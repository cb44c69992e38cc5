"""The story of one key: its calls, and what each node held with which vector clock."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from dynacache.versioning.actors import Actor
from dynacache.versioning.kernel import resolve

from ..faults.wording import seconds
from ..recording.history import HINT, StoreCause, StoreEvent
from ..recording.states import decode
from .counts import Run
from .history import Call
from .versions import value_of

_TOGETHER_S = 0.05
"""Nodes that make the same change within this time share a line."""
_REMOVALS = {StoreCause.LOST: "lost with the node's memory", StoreCause.EVICT: "evicted"}


class Entry(NamedTuple):
    """One line of a timeline."""

    at_s: float
    who: str
    what: str


def timeline(run: Run, key: str) -> list[Entry]:
    """Return everything that concerns a key, in order."""
    calls = [Entry(call.begin_s, call.client, _call_text(run, call)) for call in run.calls if call.key == key]
    changes = _changes(key, [change for change in run.history.changes if change.key == key.encode()])
    return sorted([*changes, *_faults(run), *calls], key=lambda entry: entry.at_s)


def timeline_text(run: Run, key: str) -> str:
    """Return a timeline with its heading."""
    entries = timeline(run, key)
    width = max(len(entry.who) for entry in entries)
    owners = ", ".join(run.history.owners[key])
    heading = f"Timeline of {key}, owned by {owners}. Vector clocks count the writes that each node coordinated."
    return "\n".join([heading, *(f"{at_s:8.3f} s  {who:{width}}  {what}" for at_s, who, what in entries)])


def _faults(run: Run) -> Iterator[Entry]:
    for number, event in enumerate(run.scenario.events, 1):
        yield Entry(event.begin_s, f"FAULT {number}", event.text)
        if event.end_s > event.begin_s:
            yield Entry(event.end_s, f"FAULT {number}", "ends")


def _call_text(run: Run, call: Call) -> str:
    value = "a miss" if call.value is None else f"v{call.value}"
    action = f"set {value}" if call.is_write else "get"
    outcome = call.error or ("ok" if call.is_write else value)
    marks = {"STALE": run.stale, "LOST": run.lost, "loses to a concurrent write": run.hidden}
    notes = "".join(f" ({mark})" for mark, calls in marks.items() if call in calls)
    return f"{action} -> {outcome} in {seconds(round(call.end_s - call.begin_s, 4))}{notes}"


def _changes(key: str, changes: Sequence[StoreEvent]) -> list[Entry]:
    names = _actor_names(changes)
    entries: list[Entry] = []
    latest: dict[str, int] = {}
    for change in changes:
        what = _change_text(key, change, names)
        index = latest.get(what)
        if index is None or change.at_s - entries[index].at_s > _TOGETHER_S:
            latest[what] = len(entries)
            entries.append(Entry(max(0.0, change.at_s), change.node_id, what))
        elif change.node_id not in entries[index].who.split():
            entries[index] = entries[index]._replace(who=f"{entries[index].who} {change.node_id}")
    return entries


def _actor_names(changes: Sequence[StoreEvent]) -> dict[Actor, str]:
    """Name each entry of the clocks after its node. A node begins another one when it has lost its count."""
    names: dict[Actor, str] = {}
    counts: Counter[str] = Counter()
    for change in changes:
        node = change.node_id
        for actor in decode(change.after).context if change.after else ():
            if actor not in names:
                counts[node] += 1
                names[actor] = node if counts[node] == 1 else f"{node}.{counts[node]}"
    return names


def _change_text(key: str, change: StoreEvent, names: dict[Actor, str]) -> str:
    place = f"hint for {change.place.removeprefix(HINT)}" if change.place else "replica"
    if change.after is None:
        return f"{place}: {_REMOVALS.get(change.cause, 'removed')}"
    state = decode(change.after)
    seen = resolve(state.dots, None)
    values = [f"v{value_of(key, state.dots[dot]).number}" for dot in (seen.winner, *seen.losers) if dot is not None]
    clock = ", ".join(sorted(f"{names[actor]}:{count}" for actor, count in state.context.items()))
    return f"{place}: {', sibling '.join(values) or 'no value'} {{{clock}}}"
