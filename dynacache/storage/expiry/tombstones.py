"""Removal of tombstones: reaped when they are no longer needed, evicted when they exceed their share of memory."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from pyroaring import BitMap

from dynacache.storage.absence import Absence
from dynacache.storage.changes import Cause
from dynacache.storage.records import deleted_ms
from dynacache.storage.store import Store

_TRIM_COST: Final = 8
"""Work units for evicting a tombstone."""


@dataclass(eq=False, slots=True)
class TombstoneCollector:
    """Reaps and evicts tombstones. Partitions in ``warming`` or ``stale`` are not reaped."""

    _store: Store
    _absence: Absence
    warming: BitMap = field(default_factory=BitMap)
    stale: BitMap = field(default_factory=BitMap)
    confirmed: Callable[[int, int], bool] = lambda partition, prefix: False
    """Returns whether every owner is known to agree with this replica at a tree position."""

    replicated_ms: Callable[[int], int] = lambda partition: 0
    """Returns a time before which every owner has received this replica's deletes."""

    reaped: int = 0
    reaped_early: int = 0

    def reap(self, now_ms: int, budget: int) -> int:
        """Reap tombstones that are due or confirmed, examining about ``budget``; return how many were examined."""
        store, held = self._store, (self.warming, self.stale)
        dropped, looked = store.reaper.sweep(store.tombstones, now_ms, budget, held, self._is_confirmed)
        for shard, key, is_early in dropped:
            self._reap_one(shard, key, is_early)
        return looked

    def reap_shard(self, shard: int) -> int:
        """Reap a shard's tombstones whose grace period has ended; return how many were examined."""
        store = self._store
        if not store.reaper.is_due(shard, store.now_ms // 1000) or shard in self.warming or shard in self.stale:
            return 0
        entries = store.tombstones.items(shard)
        looked = len(entries)
        for _, key, is_early in store.reaper.examine(shard, entries, store.now_ms, ()):
            self._reap_one(shard, key, is_early)
        return looked

    def _is_confirmed(self, shard: int, key: bytes) -> bool:
        return self._has_ghost_room(shard, key) and self.confirmed(shard, self._store.index.prefix(key))

    def _has_ghost_room(self, shard: int, key: bytes) -> bool:
        """Without a ghost the trees would differ, and anti-entropy would bring the tombstone back."""
        return self._store.ghosts.has_room_for_deleted(shard, self._store.index.fingerprint(key))

    def _reap_one(self, shard: int, key: bytes, is_early: bool) -> None:
        store = self._store
        if not is_early:
            store.reduce(shard, key, None, Cause.REAP, marked=False)
        elif self._has_ghost_room(shard, key):
            store.reap_early(shard, key)
            self.reaped_early += 1
        else:  # Tombstones confirmed in the same slice took the room.
            store.reaper.note(shard, store.tombstones.get(shard, key) or b"")
            return
        self.reaped += 1

    def trim(self, budget: int, spared: bytes | None = None) -> int:
        """Evict the oldest tombstones while they exceed their share, within a budget; return how many.

        Watermarks do not apply to ``noeviction`` keys, so their tombstones stay until every owner has received them.
        """
        store, table, queue, evicted = self._store, self._store.tombstones, self._store.tombstone_queue, 0
        limit_bytes, kept = min(store.tombstone_limit_bytes, store.budget.limit_bytes >> 1), 0
        while table.size_bytes > limit_bytes and kept < queue.count and _TRIM_COST * (evicted + kept) < budget:
            entry = queue.segments[0].first()
            shard, key = entry[2:4]
            if key != spared and (
                store.may_evict(shard, key) or deleted_ms(table.record(entry)) < self.replicated_ms(shard)
            ):
                self._absence.evict_tombstone(shard, key)
                evicted += 1
            else:
                table.move(entry, queue)
                kept += 1
        return evicted
