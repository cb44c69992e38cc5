"""Moves entries whose key carries a different layout than their namespace now has.

A key includes its namespace's replication factor and colocation (``namespaces.names``). If these were set after the
key was written, or differently on two sides of a network partition, requests no longer find it. Each owner merges such
records under the right key, locally or through hints, and then removes its own. Until then reads miss them.

Warming and stale replicas wait until they are complete. If the settings changed more than ``stale_after_ms`` ago, a
delete under the right key may have been reaped, so the records are dropped and logged instead.
"""

from collections.abc import Iterator
from itertools import chain
from typing import Final

import attrs

from dynacache.common.namespaces.names import namespace_of, without_factor
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.walks import advance
from dynacache.core.versioning.records.packed import strip_local
from dynacache.errors import DynacacheError

INTERVAL_S: Final = 1.0
"""The pause between checks for misplaced entries, and before a retry when a hint did not fit."""

TICK_COUNT: Final = 4_096
"""Work units per tick. Examining an entry costs 1."""

_MOVE_COST: Final = 16
_PARTITION_COST: Final = 16


@attrs.define(eq=False)
class KeyMigration:
    """Finds and moves the misplaced entries of one node."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    namespaces: Namespaces
    engine: Engine
    moved: int = 0
    dropped: int = 0
    """Records too old to be moved."""
    _needs_scan: bool = False
    _walk: Iterator[int] | None = None
    _next_check_s: float = 0.0
    _unlogged_drops: int = 0

    def __attrs_post_init__(self) -> None:
        self.namespaces.changed.append(self._settings_changed)

    @property
    def is_walking(self) -> bool:
        """Whether partitions remain to be examined."""
        return self._walk is not None

    @property
    def is_idle(self) -> bool:
        """Whether no entry is known to be misplaced."""
        if self._needs_scan or self.is_walking:
            return False
        return not self._holds_misplaced()

    def tick(self) -> None:
        """Continue a scan, or start one if it is due."""
        if not self.namespaces.any_layout or not self.namespaces.is_known:
            return
        if self._walk is None and self.turn.now_s >= self._next_check_s:
            self._next_check_s = self.turn.now_s + INTERVAL_S
            holds_misplaced = self._holds_misplaced()
            if self._needs_scan or holds_misplaced:
                self._needs_scan = False
                has_uncounted = self.engine.store.census.other.entries > 0
                self._walk = self._scan(only_tombstones=not holds_misplaced and not has_uncounted)
        if self._walk is not None:
            work_done = advance(self._walk, TICK_COUNT)
            if work_done < TICK_COUNT:
                self._walk = None
        if self._unlogged_drops:
            self.turn.note("namespace.entries_dropped", "warning", entries=self._unlogged_drops)
            self._unlogged_drops = 0

    def statistics(self) -> dict[str, int]:
        """Return counters."""
        return {"rehomed_entries": self.moved, "rehoming_dropped_entries": self.dropped}

    def _settings_changed(self, name: str) -> None:
        if self.namespaces.any_layout:
            self._needs_scan = True

    def _holds_misplaced(self) -> bool:
        is_placed = self.namespaces.is_placed
        tenants = self.engine.store.census.tenants.values()
        return any(tenant.entries and not is_placed(tenant.prefix) for tenant in tenants)

    def _scan(self, *, only_tombstones: bool = False) -> Iterator[int]:
        """Examine the store. Live entries are counted by namespace, so only tombstones can be misplaced unnoticed."""
        engine = self.engine
        tables = (engine.store.tombstones,) if only_tombstones else (engine.store.live, engine.store.tombstones)
        for partition in chain(*engine.store.partitions):
            yield _PARTITION_COST
            for entries in chain.from_iterable(table.batches(partition) for table in tables):
                if partition in engine.warming or partition in engine.stale:
                    break
                # Keys that do not begin with a zero byte are in the default namespace, and carry no layout.
                misplaced = [key for _, _, _, key, _ in entries if not key[0] and not self.namespaces.is_placed(key)]
                for key in misplaced:
                    record = engine.peek(partition, key)
                    if record is not None and not self._move(partition, key, record):
                        self._needs_scan = True  # from the start, after a pause
                        return
                yield len(entries) + _MOVE_COST * len(misplaced)

    def _move(self, partition: int, key: bytes, record: bytes) -> bool:
        """Move one record. Return False if there is no room for it now."""
        changed_ms = milliseconds(self.namespaces.version(namespace_of(key)))
        if self.turn.now_ms - changed_ms > self.local.stale_after_ms:
            self.dropped += 1
            self._unlogged_drops += 1
        else:
            new_key = self.namespaces.placed(without_factor(key))
            if not self._write_to_owners(new_key, strip_local(record)):
                return False
            self.moved += 1
        self.engine.store.remove(partition, key)
        return True

    def _write_to_owners(self, key: bytes, record: bytes) -> bool:
        """Merge a record locally or store a hint, for each owner of its key. Return whether all of that succeeded."""
        placement = self.cluster.routes.placement
        partition = partition_of_key(key, self.cluster.partition_shift)
        if not placement.has(partition):
            return False
        owners = placement.write_owners(partition)
        try:
            for owner in owners:
                if owner == self.cluster.node_id:
                    self.local.merge(partition, key, record)
                elif self.local.hints.add(owner, partition, key, record, self.turn.now_ms, counted=True):
                    self.turn.counters.hints_stored += 1
                else:
                    return False
        except DynacacheError:
            return False
        return bool(owners)
