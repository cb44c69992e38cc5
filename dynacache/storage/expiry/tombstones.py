"""Removal of tombstones: reaped when they are no longer needed, evicted when they exceed their share of memory."""

from collections.abc import Callable
from itertools import islice

import attrs
from pyroaring import BitMap

from dynacache.storage.absence import Absence
from dynacache.storage.changes import Cause
from dynacache.storage.records import deleted_ms
from dynacache.storage.store import Store

__all__ = ["TombstoneCollector"]

_TIME = slice(5, 13)

_TRIM_SHARDS = 4
"""Shards that are compared to find old tombstones."""

_TRIM_WINDOW = 64
"""Tombstones of one shard that are examined together. The oldest eighth is evicted."""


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
    _next_trimmed: int = 0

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
        entries = store.tombstones.tables[shard].entries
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
            store.reaper.note(shard, store.tombstones.tables[shard].entries[key])
            return
        self.reaped += 1

    def trim(self, budget: int, spared: bytes | None = None) -> int:
        """Evict old tombstones while they exceed their share, examining about ``budget``; return the evictions."""
        store, tombstones, looked, evicted = self._store, self._store.tombstones, 0, 0
        limit_bytes = min(store.tombstone_limit_bytes, store.budget.limit_bytes >> 1)
        while store.tombstone_bytes + tombstones.size_bytes > limit_bytes and tombstones.count and looked < budget:
            shard = self._shard_to_trim()
            window = list(islice(tombstones.tables[shard].entries.items(), _TRIM_WINDOW))
            looked += len(window)
            oldest = sorted([(record[_TIME], key) for key, record in self._evictable(shard, window) if key != spared])
            for _, key in oldest[: len(window) + 7 >> 3]:
                self._absence.evict_tombstone(shard, key)
                evicted += 1
        return evicted

    def _shard_to_trim(self) -> int:
        """Of the next few shards with tombstones, return the one whose first tombstone is oldest."""
        tables, occupied = self._store.tombstones.tables, self._store.tombstones.occupied
        self._next_trimmed = first = (self._next_trimmed + 1) % len(occupied)
        shards = occupied[first : first + _TRIM_SHARDS]
        return min(shards, key=lambda shard: next(iter(tables[shard].entries.values()))[_TIME])

    def _evictable(self, shard: int, window: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
        """Return the tombstones that may be evicted, and move the others to the end of their table.

        Watermarks do not apply to ``noeviction`` keys, so their tombstones stay until every owner has received them.
        """
        store = self._store
        if not store.groups.routed and store.groups.default.evicts:
            return window
        replicated_ms, found = self.replicated_ms(shard), []
        for key, record in window:
            if store.may_evict(shard, key) or deleted_ms(record) < replicated_ms:
                found.append((key, record))
            elif store.groups.routed:
                store.budget.used_bytes += store.tombstones.rotate(shard, key)
        return found
