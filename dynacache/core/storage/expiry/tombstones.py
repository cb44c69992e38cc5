"""Removal of tombstones: reaped when they are no longer needed, evicted when they exceed their share of memory."""

from collections.abc import Callable
from typing import Final

import attrs
from pyroaring import BitMap

from dynacache.core.storage.absence import Absence
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.formats import ENTRY_KEY_AT
from dynacache.core.storage.records import deleted_ms, deleted_s
from dynacache.core.storage.store import Store

_LOOK_COST: Final = 4
"""Work units for examining a tombstone, and perhaps reaping it."""

_TRIM_COST: Final = 8
"""Work units for evicting a tombstone."""


@attrs.define(eq=False)
class TombstoneCollector:
    """Reaps and evicts tombstones. Partitions in ``warming`` or ``stale`` are not reaped."""

    _store: Store
    _absence: Absence
    warming: BitMap = attrs.field(factory=BitMap)
    stale: BitMap = attrs.field(factory=BitMap)
    confirmed: Callable[[int, int], bool] = lambda partition, prefix: False
    """Returns whether every owner is known to agree with this replica at a tree position."""

    replicated_ms: Callable[[int], int] = lambda partition: 0
    """Returns a time before which every owner has received this replica's deletes."""

    reaped: int = 0
    reaped_early: int = 0

    def reap(self, now_ms: int, budget: int) -> int:
        """Reap some tombstones that are due or confirmed; return the work done."""
        store = self._store
        held = (self.warming, self.stale)
        count = -(-budget // _LOOK_COST)
        dropped, looked = store.reaper.sweep(store.tombstones, now_ms, count, held, self._is_confirmed)
        for shard, key, is_early in dropped:
            self._reap_one(shard, key, is_early)
        return _LOOK_COST * looked

    def reap_shard(self, shard: int, budget: int) -> int:
        """Reap some of a shard's tombstones whose grace period has ended; return the work done."""
        store = self._store
        done = 0
        while done < budget and self._is_due(shard):
            count = -((done - budget) // _LOOK_COST)
            dropped, looked = store.reaper.examine(store.tombstones, shard, store.now_ms, count, ())
            for _, key, _ in dropped:
                self._reap_one(shard, key, False)
            done += looked + (_LOOK_COST - 1) * len(dropped)
        return done

    def reap_range(self, shard: int, first: int, end: int) -> int:
        """As ``reap_shard``, for a whole range of tree positions."""
        if not self._is_due(shard):
            return 0
        store = self._store
        entries = store.tombstones.entries(shard, first, end)
        for entry in entries:
            if deleted_s(store.tombstones.record(entry)) + store.reaper.grace_s <= store.now_ms // 1000:
                self._reap_one(shard, entry[ENTRY_KEY_AT], False)
        return _LOOK_COST * len(entries)

    def _is_due(self, shard: int) -> bool:
        is_due = self._store.reaper.is_due(shard, self._store.now_ms // 1000)
        return is_due and shard not in self.warming and shard not in self.stale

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
        store = self._store
        table = self._store.tombstones
        queue = self._store.tombstone_queue
        evicted = 0
        limit_bytes = min(store.tombstone_limit_bytes, store.budget.limit_bytes >> 1)
        kept = 0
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
