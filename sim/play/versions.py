"""What became of each written value, from the changes to all replicas and hints.

To a client, a lost write looks like one that was overwritten. Only the chain of versions tells them apart.
"""

from collections.abc import Mapping
from typing import NamedTuple

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import EXPIRED, REGISTER, Version, resolve

from ..recording.history import StoreCause
from ..recording.ledger import Ledger
from ..report.replicas import payload_of
from ..world.clocks import WallClock
from .agreement import Agreement, Change, state_of
from .history import History, decode_value
from .load import Kind

_ENDING = (StoreCause.EXPIRE, StoreCause.INVALIDATE)


class Value(NamedTuple):
    """What one call wrote. Its retries may have made several versions of it."""

    key: str
    number: int | None


class Versions:
    """The fates of the values of one history."""

    def __init__(self, history: History, agreement: Agreement) -> None:
        self._agreement = agreement
        self._keys = {call.key for call in history.calls if call.stores_value}
        events = [each for each in history.changes if each.key.decode(errors="replace") in self._keys]
        self._ledger = Ledger.of(events)
        changes = [each for each in agreement.changes if each.key in self._keys]
        merges = (call for call in history.calls if call.kind is Kind.MERGE and call.value is not None)
        self._merged = {Value(call.key, call.value): call.merged for call in merges}
        self.stored: set[Value] = set()
        self.concurrent: set[Value] = set()
        """The values that a replica held beside another."""
        self.hidden: set[Value] = set()
        """The values that a read would not have returned, among the siblings that no write had replaced yet."""
        self._ended: set[tuple[str, Dot]] = set()
        """The versions that expired or were invalidated."""
        for event, change in zip(events, changes, strict=True):
            if event.cause in _ENDING:
                self._ended |= {(change.key, dot) for dot in state_of(event.before).dots.keys() - change.state.dots}
        for change in changes:
            self._note(change)

    def lost(self, acknowledged: set[Value]) -> set[Value]:
        """Return the acknowledged values that no owner has, and that no write, invalidation or TTL has removed.

        A write that failed explains a removal only if it has survived. So does a merge, which carries on what it read.
        """
        explained = {value for key in self._keys for value in self._explained(key, acknowledged)}
        for merge in sorted(self._merged, reverse=True):  # it is numbered after the values that it has read
            if merge in explained:
                explained.update(Value(merge.key, number) for number in self._merged[merge])
        return acknowledged - explained

    def at_end(self, key: str) -> list[int]:
        """Return the numbers of the values that the owners of a key hold in the end, beginning with the newest."""
        held = {dot: version for state in self._agreement.at_end(key) for dot, version in state.dots.items()}
        dots = sorted(held, key=lambda dot: (held[dot].time, dot), reverse=True)
        numbers = (value_of(key, held[dot]).number for dot in dots)
        return list(dict.fromkeys(number for number in numbers if number is not None))

    def ended(self) -> set[Value]:
        """Return the values that expired or were invalidated."""
        mints = ((key, self._ledger.mints.get((key.encode(), dot))) for key, dot in self._ended)
        return {value_of(key, mint.version) for key, mint in mints if mint is not None}

    def _note(self, change: Change) -> None:
        key = change.key
        dots = change.state.dots
        held = _values(key, dots)
        self.stored |= held
        self._ended |= {(key, dot) for dot, version in dots.items() if version.flags & EXPIRED}
        if len(held) > 1:
            self.concurrent |= held
        # Replicas and hints that lag deliver versions which their own side has long since replaced.
        live = {dot: version for dot, version in dots.items() if not version.flags & EXPIRED}
        current = {dot: version for dot, version in live.items() if not self._is_replaced(key, dot, change.sequence)}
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
        explained = {dot for state in self._agreement.at_end(key) for dot in state.dots}
        explained |= {dot for dot in values if (key, dot) in self._ended}
        for dot in reversed(values):  # a successor is created later, so it is decided first
            for successor in ledger.superseders.get((stored_key, dot), ()):
                if values[successor] in self._merged:
                    continue
                is_overwritten = values[successor] in acknowledged and values[successor] != values[dot]
                is_deleted = values[successor].number is None
                if is_overwritten or is_deleted or successor in explained:
                    explained.add(dot)
        return {value for dot, value in values.items() if dot in explained}


def concurrent_results(history: History, agreement: Agreement) -> set[tuple[str, bytes]]:
    """Return the keys and payloads of the cached results that a replica held beside another, before either expired."""
    keys = {call.key for call in history.calls if call.kind is Kind.CACHED}
    found = set()
    for change in agreement.changes:
        if change.key in keys and len(change.state.dots) > 1:
            now_ms = WallClock().now_ms(history.zero_s + change.at_s)
            versions = (each for each in change.state.dots.values() if not 0 < each.expire_ms <= now_ms)
            held = {(change.key, payload_of(each)) for each in versions if each.kind == REGISTER}
            found |= held if len(held) > 1 else set()
    return found


def value_of(key: str, version: Version) -> Value:
    """Return the value of a stored version."""
    return Value(key, decode_value(version.payload) if version.kind == REGISTER else None)


def _values(key: str, dots: Mapping[Dot, Version]) -> set[Value]:
    return {value_of(key, version) for version in dots.values() if version.kind == REGISTER}
