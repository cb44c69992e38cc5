"""Which evictions a lack of memory or a lost hint explains.

An eviction policy may choose any key. A read, repair or a merge may also order an eviction, because the value may be
outdated. Such an order is no excuse in itself, since it is also how a wrong rule loses a write. It needs one of these:

- The policy of some store has chosen that version of the key or a later one, or a later one has expired.
- Some store has forgotten a later entry of the partition.
- A hint with a later, acknowledged write of the key has become too old to deliver (``lost_hints``).

A watermark does not prove the second, because a wrong rule can raise it too. It counts only as far as the entries that
its store has removed or kept a ghost of, and as those that any store has removed without an order.

Times are whole milliseconds, as in anti-entropy.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from math import inf
from typing import NamedTuple, TypeVar

import attrs

from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.core.versioning.records.horizons import replaces
from dynacache.core.versioning.records.packed import time_of

from ..recording.evidence import Evidence
from ..recording.history import StoreCause, StoreEvent
from ..recording.memory import Declined, Forgetting
from .lost_hints import too_old_hints

_Name = TypeVar("_Name")


class _Horizon(NamedTuple):
    """From ``sequence`` on, a partition's writes up to a time may have been forgotten."""

    sequence: int
    time_ms: int
    time_s: float
    """The same time on the simulator's clock."""


@attrs.define(eq=False)
class Evictions:
    """The explained evictions of one run."""

    _partitions: dict[bytes, int]
    _too_old_hints: list[StoreEvent]
    _explained: dict[bytes, list[StoreEvent]] = attrs.field(factory=dict)
    _declined: dict[bytes, list[Declined]] = attrs.field(factory=dict)
    _horizons: dict[int, list[_Horizon]] = attrs.field(factory=dict)
    _chosen_ms: dict[bytes, int] = attrs.field(factory=dict)
    """The newest version of each key that a store has declined, or removed without an order."""
    _unordered_ms: dict[int, int] = attrs.field(factory=dict)
    """The newest entry of each partition that any store has removed without an order."""
    _removed_ms: dict[tuple[str, int], int] = attrs.field(factory=dict)
    """The newest entry that a node has removed from a partition with a reason."""

    @classmethod
    def of(cls, evidence: Evidence) -> "Evictions":
        """Read the events of a run, in order."""
        evictions = cls(evidence.other_partitions | evidence.partitions, too_old_hints(evidence))
        replaced = set(_replaced_in_merges(evidence.store_events))
        removals = (each for each in evidence.store_events if _may_leave_a_ghost(each))
        events: list[StoreEvent | Declined | Forgetting] = [*removals, *evidence.declined, *evidence.forgettings]
        for event in sorted(events, key=lambda each: each.sequence):
            if isinstance(event, Forgetting):
                evictions._forget(event)
            elif isinstance(event, Declined):
                evictions._decline(event)
            else:
                evictions._remove(event, event.is_ordered or event.sequence in replaced)
        return evictions

    def explained(self, key: bytes) -> list[StoreEvent]:
        """Return the explained evictions of a key, in order."""
        return self._explained.get(key, [])

    def last_s(self, key: bytes, sequence: int) -> float:
        """Return when a key was last evicted or declined before a moment."""
        events: list[StoreEvent | Declined] = [*self.explained(key), *self._declined.get(key, ())]
        return max((each.at_s for each in events if each.sequence < sequence), default=-inf)

    def forgotten_until_s(self, key: bytes, sequence: int) -> float:
        """Return the time up to which writes to a key's partition may have been forgotten before a moment."""
        horizons = self._horizons.get(self._partition(key), [])
        count = bisect_left(horizons, sequence, key=lambda each: each.sequence)
        return horizons[count - 1].time_s if count else -inf

    def hides(self, key: bytes, time: int) -> bool:
        """Return whether a version of this time or later left without an order, or a later entry is forgotten."""
        return milliseconds(time) <= max(self._chosen_ms.get(key, 0), self._forgotten_ms(self._partition(key)))

    def lacked_room(self, key: bytes, time: int) -> bool:
        """Return whether a version of this time or later was evicted or declined, or a later entry is forgotten."""
        evicted = (time_of(each.before) for each in self.explained(key) if each.before is not None)
        declined = (each.time for each in self._declined.get(key, ()))
        newest_ms = max(map(milliseconds, (*evicted, *declined)), default=0)
        return milliseconds(time) <= max(newest_ms, self._forgotten_ms(self._partition(key)))

    def _remove(self, event: StoreEvent, is_ordered: bool) -> None:
        assert event.before is not None
        time = time_of(event.before)
        if is_ordered and not (self.hides(event.key, time) or self._follows_lost_write(event, time)):
            return
        if event.cause is StoreCause.EVICT:
            self._explained.setdefault(event.key, []).append(event)
        if not is_ordered:
            _raise(self._chosen_ms, event.key, time)
            _raise(self._unordered_ms, self._partition(event.key), time)
        _raise(self._removed_ms, (event.node_id, self._partition(event.key)), time)

    def _follows_lost_write(self, eviction: StoreEvent, time: int) -> bool:
        earlier = (each for each in self._too_old_hints if each.sequence < eviction.sequence)
        return any(each.key == eviction.key and each.before and time < time_of(each.before) for each in earlier)

    def _decline(self, event: Declined) -> None:
        partition = self._partition(event.key)
        self._declined.setdefault(event.key, []).append(event)
        _raise(self._chosen_ms, event.key, event.time)
        _raise(self._unordered_ms, partition, event.time)
        _raise(self._removed_ms, (event.node_id, partition), event.time)

    def _forget(self, event: Forgetting) -> None:
        partition = event.partition
        known_ms = max(milliseconds(event.newest_ghost), self._removed_ms.get((event.node_id, partition), 0))
        time_ms = min(milliseconds(event.watermark), known_ms, self._unordered_ms.get(partition, 0))
        if not time_ms:
            return
        time_s = event.at_s - (event.hybrid_ms - time_ms) / 1000
        horizons = self._horizons.setdefault(partition, [])
        if horizons:  # after a wrong clock, one of the two times can rise without the other
            time_ms = max(time_ms, horizons[-1].time_ms)
            time_s = max(time_s, horizons[-1].time_s)
        horizons.append(_Horizon(event.sequence, time_ms, time_s))

    def _forgotten_ms(self, partition: int) -> int:
        horizons = self._horizons.get(partition)
        return horizons[-1].time_ms if horizons else 0

    def _partition(self, key: bytes) -> int:
        return self._partitions.get(key, -1)


def _may_leave_a_ghost(event: StoreEvent) -> bool:
    """A tombstone that is reaped early leaves one too, and so does a victim that has just expired."""
    is_spent = event.cause in (StoreCause.EXPIRE, StoreCause.REAP) and event.after is None and not event.place
    return event.cause is StoreCause.EVICT or is_spent


def _replaced_in_merges(events: Sequence[StoreEvent]) -> Iterator[int]:
    """Yield the sequence numbers of the evictions that the horizon of an arriving record has ordered."""
    evictions: dict[tuple[str, str, bytes], StoreEvent] = {}
    for event in events:
        name = event.node_id, event.place, event.key
        eviction = evictions.pop(name, None)
        if event.cause is StoreCause.EVICT:
            evictions[name] = event
        elif eviction and eviction.at_s == event.at_s and event.cause is StoreCause.MERGE:
            assert eviction.before is not None
            if event.after is not None and replaces(event.after, eviction.before):
                yield eviction.sequence


def _raise(newest_ms: dict[_Name, int], name: _Name, time: int) -> None:
    newest_ms[name] = max(newest_ms.get(name, 0), milliseconds(time))
