"""What became of each written value, from the changes to all replicas and hints.

To a client, a lost write looks like one that was overwritten. Only the chain of versions tells them apart.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import EXPIRED, REGISTER, State, Version, resolve

from ..recording.history import StoreCause
from ..recording.ledger import Ledger, Seen, covered
from ..recording.states import decode
from .history import History, decode_value
from .load import Kind

_NOTHING = State({}, frozenset(), {})
_ENDING = (StoreCause.EXPIRE, StoreCause.INVALIDATE)


class Value(NamedTuple):
    """What one call wrote. Its retries may have made several versions of it."""

    key: str
    number: int | None


class _Change(NamedTuple):
    sequence: int
    at_s: float
    key: str
    node: str
    hint_for: str
    state: State


class Versions:
    """The fates of the values of one history."""

    def __init__(self, history: History) -> None:
        self._history = history
        events = [each for each in history.changes if each.key.decode(errors="replace") in history.owners]
        self._ledger = Ledger.of(events)
        self._changes = [
            _Change(each.sequence, each.at_s, each.key.decode(), each.node_id, each.place, _state_of(each.after))
            for each in events
        ]
        self._final = {(each.key, each.node): each.state for each in self._changes if not each.hint_for}
        merges = (call for call in history.calls if call.kind is Kind.MERGE and call.value is not None)
        self._merged = {Value(call.key, call.value): call.merged for call in merges}
        self.stored: set[Value] = set()
        self.concurrent: set[Value] = set()
        """The values that a replica held beside another."""
        self.hidden: set[Value] = set()
        """The values that a read would not have returned, among the siblings that no write had replaced yet."""
        self._ended: set[tuple[str, Dot]] = set()
        """The versions that expired or were invalidated."""
        for event, change in zip(events, self._changes, strict=True):
            if event.cause in _ENDING:
                self._ended |= {(change.key, dot) for dot in _state_of(event.before).dots.keys() - change.state.dots}
        for change in self._changes:
            self._note(change)

    def lost(self, acknowledged: set[Value]) -> set[Value]:
        """Return the acknowledged values that no owner has, and that no write, invalidation or TTL has removed.

        A write that failed explains a removal only if it has survived.
        """
        explained = {value for key in self._history.owners for value in self._explained(key, acknowledged)}
        return acknowledged - explained

    def differing(self) -> list[str]:
        """Return the keys whose owners hold different versions at the end."""
        return [key for key in self._history.owners if len({frozenset(each.dots) for each in self._at_end(key)}) > 1]

    def agreed_s(self, since_s: float) -> float | None:
        """Return when every owner had seen all that existed at some time and was not lost, or None if one never did."""
        then = {(each.key, each.node, each.hint_for): each.state for each in self._changes if each.at_s <= since_s}
        wanted: dict[str, set[Dot]] = {key: set() for key in self._history.owners}
        for (key, _, _), state in then.items():
            wanted[key] |= {dot for dot in state.dots if any(_has_seen(each, [dot]) for each in self._at_end(key))}
        behind = {
            (key, node)
            for key, owners in self._history.owners.items()
            for node in owners
            if not _has_seen(then.get((key, node, ""), _NOTHING), wanted[key])
        }
        agreed_s = since_s
        for change in self._changes:
            is_awaited = change.at_s > since_s and not change.hint_for and (change.key, change.node) in behind
            if is_awaited and _has_seen(change.state, wanted[change.key]):
                behind.remove((change.key, change.node))
                agreed_s = change.at_s
        return None if behind else agreed_s

    def _note(self, change: _Change) -> None:
        key = change.key
        dots = change.state.dots
        held = _values(key, dots)
        self.stored |= held
        self._ended |= {(key, dot) for dot, version in dots.items() if version.flags & EXPIRED}
        if len(held) > 1:
            self.concurrent |= held
        # Replicas and hints that lag deliver versions which their own side has long since replaced.
        current = {dot: version for dot, version in dots.items() if not self._is_replaced(key, dot, change.sequence)}
        if len(current) > 1:
            winner = resolve(current, None).winner
            self.hidden |= _values(key, current) - _values(key, {} if winner is None else {winner: dots[winner]})

    def _is_replaced(self, key: str, dot: Dot, sequence: int) -> bool:
        successors = self._ledger.superseders.get((key.encode(), dot), ())
        return any(self._ledger.mints[key.encode(), each].event.sequence <= sequence for each in successors)

    def _explained(self, key: str, acknowledged: set[Value]) -> set[Value]:
        ledger = self._ledger
        stored_key = key.encode()
        values = {dot: value_of(key, ledger.mints[stored_key, dot].version) for dot in ledger.dots(stored_key)}
        explained = {dot for state in self._at_end(key) for dot in state.dots}
        explained |= {dot for dot in values if (key, dot) in self._ended}
        for dot in reversed(values):  # a successor is created later, so it is decided first
            for successor in ledger.superseders.get((stored_key, dot), ()):
                if values[dot].number not in self._merged.get(values[successor], [values[dot].number]):
                    continue  # a merge replaces only what it has read
                is_overwritten = values[successor] in acknowledged and values[successor] != values[dot]
                is_deleted = values[successor].number is None
                if is_overwritten or is_deleted or successor in explained:
                    explained.add(dot)
        return {value for dot, value in values.items() if dot in explained}

    def _at_end(self, key: str) -> list[State]:
        return [self._final.get((key, node), _NOTHING) for node in self._history.owners[key]]


def value_of(key: str, version: Version) -> Value:
    """Return the value of a stored version."""
    return Value(key, decode_value(version.payload) if version.kind == REGISTER else None)


def _values(key: str, dots: Mapping[Dot, Version]) -> set[Value]:
    return {value_of(key, version) for version in dots.values() if version.kind == REGISTER}


def _state_of(record: bytes | None) -> State:
    return decode(record) if record else _NOTHING


def _has_seen(state: State, dots: Iterable[Dot]) -> bool:
    return all(covered(Seen(state.context, state.cloud), dot) for dot in dots)
