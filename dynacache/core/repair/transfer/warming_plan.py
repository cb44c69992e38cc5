"""Tracks the warming partitions, assigns them to sources, and completes them.

``warming.decide`` runs again whenever a partition's owners, a source's state or link, or the merged data changes.
Partitions with the same owners and state are decided as a group, so a link change costs a millisecond and not a
hundred.

An ``EVERYONE`` ending waits until no node has hints for this one, or for ``hints_wait_s``. If a stale source's values
did not all fit, the partition ends as stale. Otherwise that source would discard the only replicas when it catches up
from this one.

The first such ending logs ``memory.lost`` for all partitions that are heading for one, so a failure is logged once.

A partition that waits very long is merged again from its complete owners, before they forget deletes that it missed. If
that is impossible, it becomes stale.
"""

from collections.abc import Iterable

import attrs
from pyroaring import BitMap

from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberState
from dynacache.config.transfer import TransferConfig
from dynacache.core.repair.ports import RepairPort
from dynacache.core.repair.transfer.callbacks import Ended
from dynacache.core.repair.transfer.source import PartialTransfer, Source
from dynacache.core.repair.transfer.warming import (
    Decision,
    Ending,
    OwnerSets,
    View,
    decide,
    has_too_few_complete,
    owner_sets,
)
from dynacache.core.storage.engine import Engine
from dynacache.types import NodeId

_SLICE_COUNT = 100
"""The number of groups decided in one step."""
_SHOWN_COUNT = 10
"""The number of partitions named in a log event."""
_REMOVED = frozenset({MemberState.REMOVING, MemberState.REMOVED})
_LOST_WITH_DISK = "the last writes before the crash, which had not reached a disk"
_LOST_WITHOUT_DISK = "acknowledged writes that only the failed owners held"


@attrs.define(eq=False)
class WarmingPlan:
    """The warming partitions of one node."""

    port: RepairPort
    settings: TransferConfig
    store: Engine
    sources: dict[NodeId, Source]
    ended: Ended
    stale_after_ms: int
    endings: dict[Ending, int] = attrs.field(factory=lambda: dict.fromkeys(Ending, 0))
    """The number of endings of each kind since the process started."""
    started_s: float = 0.0
    done: int = 0
    """Partitions completed in the current transfer."""
    lost: int = 0
    """The completed partitions with an ``EVERYONE`` ending."""
    loaded: BitMap = attrs.field(factory=BitMap)
    """The warming partitions that were loaded from disk."""
    recent: BitMap = attrs.field(factory=BitMap)
    """The loaded partitions that lack only recent changes."""
    _undecided: BitMap = attrs.field(factory=BitMap)
    _by_owners: dict[OwnerSets, BitMap] | None = None
    """The warming partitions by owners, or None if it must be recomputed."""
    synced_ms: dict[int, int] = attrs.field(factory=dict)
    """When each started warming, or last started a transfer from a complete owner."""
    _sync_due_ms: int = 0
    _lacking: BitMap = attrs.field(factory=BitMap)
    """Partitions for which a stale source had values that did not fit."""
    _removed_owners: dict[int, set[NodeId]] = attrs.field(factory=dict)
    """For each partition, the owners removed before their replica was merged."""
    _lost_quorum: BitMap = attrs.field(factory=BitMap)
    """Partitions with at least W-1 of those."""
    _since_ms: dict[int, int] = attrs.field(factory=dict)
    _ready_s: dict[int, float] = attrs.field(factory=dict)
    """Since when each partition has been waiting only for hints."""
    _at_risk: BitMap = attrs.field(factory=BitMap)
    """The warming partitions that had too few complete owners at their last decision."""
    _logged: BitMap = attrs.field(factory=BitMap)
    """The warming partitions that a ``memory.lost`` event has counted, unless an owner may have failed since."""
    _progress_s: float = 0.0
    _stalled: bool = False

    def add(self, partitions: Iterable[int]) -> None:
        """Mark partitions as warming, and restart their transfers."""
        warming = self.store.warming
        if not warming:
            self.started_s = self.port.now_s
            self.done = self.lost = 0
        placement = self.port.placement
        removing = {name for name, entry in placement.table.entries.items() if entry.state is MemberState.REMOVING}
        for partition in partitions:
            for name in removing.intersection(placement.old(partition)):
                self._count_removed(placement, partition, name)
            warming.add(partition)
            self.synced_ms.setdefault(partition, self.port.now_ms)
            self.forget(partition)
        self._sync_due_ms = self.port.now_ms
        self.owners_changed()
        self._made_progress()

    def remove(self, partition: int) -> None:
        """Drop a partition that this node no longer owns."""
        self._close(partition)

    def forget(self, partition: int) -> None:
        """Restart a partition: what was merged no longer counts."""
        for source in self.sources.values():
            source.forget(partition)
        self._lacking.discard(partition)
        self._logged.discard(partition)
        self._since_ms.pop(partition, None)
        self._ready_s.pop(partition, None)
        self._undecided.add(partition)

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Count removed owners. Call this before the sources are updated to the new table."""
        for name, source in self.sources.items():
            entry = after.table.entries.get(name)
            if entry is None or entry.state not in _REMOVED:
                continue
            for partition in (source.owned & self.store.warming) - source.complete:
                if name in before.owners(partition):
                    self._count_removed(before, partition, name)
        self.owners_changed()

    def _count_removed(self, placement: Placement, partition: int, name: NodeId) -> None:
        removed = self._removed_owners.setdefault(partition, set())
        removed.add(name)
        if len(removed) >= placement.factor_of(partition) // 2:
            self._lost_quorum.add(partition)

    def owners_changed(self) -> None:
        self._by_owners = None

    def linked(self, source: Source) -> None:
        """Record that a source became usable or unusable. Its return counts as progress, because it may complete."""
        concerned = source.owned & self.store.warming
        self._undecided |= concerned
        self._logged -= concerned
        if concerned and source.is_usable:
            self._made_progress()

    def heard(self, changed: BitMap, completed: BitMap) -> None:
        """Record that a source's partitions changed state."""
        self._undecided |= changed & self.store.warming
        if completed & self.store.warming:
            self._made_progress()

    def merged(self, source: Source, partition: int, begun: PartialTransfer) -> None:
        """Record that a source's replica of a partition is fully merged."""
        source.todo.discard(partition)
        source.merged.add(partition)
        if begun.complete:
            source.complete.add(partition)
            self.synced_ms[partition] = max(begun.since_ms, self.synced_ms.get(partition, 0))
        if begun.lacking:
            self._lacking.add(partition)
        self._since_ms[partition] = min(begun.since_ms, self._since_ms.get(partition, begun.since_ms))
        self._undecided.add(partition)

    def has_had_source(self, partition: int) -> bool:
        """Return whether a partition was loaded from disk, or has merged a complete replica."""
        return partition in self.loaded or any(partition in each.complete for each in self.sources.values())

    def step(self) -> None:
        """Check timers, and decide about a bounded number of groups."""
        self._check_timers()
        for sets, group in self._groups():
            self._undecided -= group
            self._decide(sets, group)

    @property
    def is_behind(self) -> bool:
        """Whether another step is due at once."""
        return bool(self._undecided)

    @property
    def waits_for_hints(self) -> bool:
        """Whether a partition is waiting only for hints, so that every source must be probed."""
        return bool(self._ready_s)

    def waiting_for(self) -> dict[NodeId, int]:
        """Return the number of partitions waiting for each node."""
        return {node_id: len(source.waited) for node_id, source in self.sources.items() if source.waited}

    def _groups(self) -> list[tuple[OwnerSets, BitMap]]:
        """Return a bounded number of groups of undecided partitions with the same owners and state."""
        undecided = self._undecided & self.store.warming
        if not undecided:
            self._undecided.clear()
            return []
        if self._by_owners is None:
            self._by_owners = {}
            for partition in self.store.warming:
                sets = owner_sets(self.port.placement, partition, self.port.node_id)
                self._by_owners.setdefault(sets, BitMap()).add(partition)
        found: list[tuple[OwnerSets, BitMap]] = []
        for sets, partitions in self._by_owners.items():
            group = partitions & undecided
            if group:
                found += [(sets, piece) for piece in self._split_by_state(sets, group)]
                if len(found) >= _SLICE_COUNT:
                    break
        return found

    def _split_by_state(self, sets: OwnerSets, group: BitMap) -> list[BitMap]:
        """Split a group by the state of its partitions at each source."""
        pieces = [part for part in (group & self._lost_quorum, group - self._lost_quorum) if part]
        for node_id in sets.others(self.port.node_id):
            source = self.sources[node_id]
            for known in (source.merged, source.complete, source.warming, source.stale):
                if known:
                    pieces = [part for piece in pieces for part in (piece & known, piece - known) if part]
        return pieces

    def _decide(self, sets: OwnerSets, group: BitMap) -> None:
        sources = self.sources
        first = group.min()
        view = View(
            replica_state=lambda each: sources[each].replica_state(first),
            is_up=lambda each: sources[each].is_usable,
            merged=lambda each: first in sources[each].merged,
            merged_complete=lambda each: first in sources[each].complete,
            stalled=self._stalled,
            lost_quorum=first in self._lost_quorum,
        )
        decision = decide(self.port.node_id, first, sets, view)
        self._assign(group, sets.others(self.port.node_id), decision)
        if has_too_few_complete(self.port.node_id, first, sets, view):
            self._at_risk |= group
        else:
            self._at_risk -= group
        for partition in group:
            if decision.ending is not Ending.EVERYONE:
                self._ready_s.pop(partition, None)
            if decision.ending is not None and self._may_end(partition, decision.ending):
                self._end(partition, decision.ending)

    def _assign(self, group: BitMap, others: Iterable[NodeId], decision: Decision) -> None:
        for node_id in others:
            source = self.sources[node_id]
            if node_id in decision.ask:
                source.todo |= group
            else:
                source.todo -= group
            if node_id in decision.wait:
                source.waited |= group
            else:
                source.waited -= group

    def _may_end(self, partition: int, ending: Ending) -> bool:
        if ending is not Ending.EVERYONE:
            return True
        ready_s = self._ready_s.setdefault(partition, self.port.now_s)
        return ready_s <= self._hints_done_s() or self.port.now_s >= ready_s + self.settings.hints_wait_s

    def _hints_done_s(self) -> float:
        """Return the latest time as of which every source reported no hints for this node."""
        if any(not source.is_up or source.hints_left for source in self.sources.values()):
            return float("-inf")
        return min((source.heard_s for source in self.sources.values()), default=float("inf"))

    def _end(self, partition: int, ending: Ending) -> None:
        since_ms = self._since_ms.get(partition, self.port.now_ms)
        if ending is Ending.EVERYONE and partition in self._lacking:
            self.store.stale.add(partition)
        if ending is Ending.EVERYONE and partition not in self._logged:
            self._log_loss(partition)
        self._close(partition)
        self.endings[ending] += 1
        self.done += 1
        if ending is Ending.EVERYONE:
            self.lost += 1
        self.ended(partition, since_ms)

    def _log_loss(self, partition: int) -> None:
        partitions = self._at_risk - self._logged
        partitions.add(partition)
        self._logged |= partitions
        self.port.note(
            "memory.lost",
            "error",
            partitions=len(partitions),
            among_them=list(partitions[:_SHOWN_COUNT]),
            may_be_lost=_LOST_WITH_DISK if partitions.issubset(self.recent) else _LOST_WITHOUT_DISK,
        )

    def _close(self, partition: int) -> None:
        """Remove all state of a partition that is no longer warming."""
        self.forget(partition)
        self._undecided.discard(partition)
        for each in (self._lost_quorum, self._at_risk, self.loaded, self.recent):
            each.discard(partition)
        self._removed_owners.pop(partition, None)
        self.synced_ms.pop(partition, None)
        self.store.warming.discard(partition)

    def _check_timers(self) -> None:
        stalled = self.port.now_s >= self._progress_s + self.settings.patience_s
        if stalled and not self._stalled:
            self._undecided |= self.store.warming
        self._stalled = stalled
        if self._ready_s:
            done_s = self._hints_done_s()
            late_s = self.port.now_s - self.settings.hints_wait_s
            self._undecided.update(p for p, ready_s in self._ready_s.items() if ready_s <= done_s or ready_s <= late_s)

        if self.synced_ms and self.port.now_ms >= self._sync_due_ms:
            self._sync_due_ms = self.port.now_ms + self.stale_after_ms // 10
            self._refresh_old_transfers()

    def _refresh_old_transfers(self) -> None:
        now_ms = self.port.now_ms
        for partition, synced_ms in self.synced_ms.items():
            if now_ms - self._since_ms.get(partition, now_ms) > self.stale_after_ms // 2:
                self.forget(partition)
            if now_ms - synced_ms > self.stale_after_ms:
                self.store.stale.add(partition)

    def _made_progress(self) -> None:
        self._progress_s = self.port.now_s
        self._stalled = False
