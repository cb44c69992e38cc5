"""Eviction: removes the victims that the policies choose until enough memory is free.

Entries that are due to expire go first. A victim that turns out to be expired or invalidated is removed for that reason
instead, so that it leaves the same tombstone as on the other replicas.
"""

import sys
from typing import Final

from dynacache.core.storage import primitives
from dynacache.core.storage.eviction.policy import EvictionPolicy
from dynacache.core.storage.expiry.expirer import Expirer
from dynacache.core.storage.formats import ENTRY_KEY_AT, ENTRY_SHARD_AT
from dynacache.core.storage.invalidation import Invalidation
from dynacache.core.storage.purges import Purges
from dynacache.core.storage.records import due_of, leaves_nothing
from dynacache.core.storage.segments import Entry
from dynacache.core.storage.store import Store

EVICTION_COST: Final = 8
"""Work units for one eviction. Examining an entry costs 1."""

EVICT_COUNT: Final = 64
"""Most entries evicted in one batch."""

RESERVE_BYTES: Final = 1024 * 1024
"""Memory kept free for the next writes, or 1/256 of the limit if that is less."""

RESERVE_COUNT: Final = 8
"""Most entries evicted for the reserve in one turn, which takes a few tenths of a millisecond."""

HURRIED_RESERVE_COUNT: Final = 32
"""Replaces ``RESERVE_COUNT`` once half of the reserve is in use, because eviction has then fallen behind the writes."""

_RESERVE_LOG: Final = 8
_EXPIRE_COUNT: Final = 16


class Evictor:
    """Evicts records and counts them. ``expired`` counts victims that had expired but were not yet due."""

    _store: Store
    _purges: Purges
    _expirer: Expirer
    _invalidation: Invalidation
    evicted: int
    expired: int

    def __init__(self, store: Store, purges: Purges, expirer: Expirer, invalidation: Invalidation) -> None:
        self._store = store
        self._purges = purges
        self._expirer = expirer
        self._invalidation = invalidation
        self.evicted = 0
        self.expired = 0

    def evict(
        self,
        spared: bytes | None,
        goal_bytes: int,
        most_count: int = sys.maxsize,
        writer: EvictionPolicy | None = None,
        within: EvictionPolicy | None = None,
    ) -> int:
        """Evict until usage is down to ``goal_bytes`` or no victim is left; return the number of victims.

        The key ``spared`` is never chosen. ``writer`` is the policy of the key that needs room, and ``within`` the only
        policy whose entries may be evicted.
        """
        store = self._store
        budget = self._store.budget
        groups = self._store.groups
        purging = self._purges.running
        done = 0
        while store.wheel.count and within is None and budget.used_bytes > goal_bytes and done < most_count:
            done += (work := self._expirer.expire_due(store.now_ms, _EXPIRE_COUNT, spared))
            if work < _EXPIRE_COUNT:
                break
        before_bytes = store.live.size_bytes
        policy = within or (None if groups.routed else groups.default)
        (policy or groups).begin_search()
        victims: list[tuple[int, bytes, bytes]] = []
        try:
            while budget.used_bytes > goal_bytes and done < most_count:
                entry = groups.victim(spared, writer) if policy is None else policy.victim(spared)
                if entry is None:
                    break
                done += 1
                if not (purging and self._purges.check(entry[ENTRY_SHARD_AT], entry[ENTRY_KEY_AT])):
                    record = store.live.abridged(entry)
                    may_be_dead = store.wheel.count > 0 or self._invalidation.unswept
                    if not (may_be_dead and self._remove_if_dead(entry, record)):
                        store.drop_live(entry, record)
                        victims.append((entry[ENTRY_SHARD_AT], entry[ENTRY_KEY_AT], record))
                if len(victims) >= EVICT_COUNT or (budget.used_bytes <= goal_bytes and victims):
                    self._finish(victims)  # Their ghosts may need further room.
        finally:  # If the heap cannot take a victim's record, those before it still need their ghosts.
            if victims:
                self._finish(victims)
        if policy is not None:
            policy.count_turnover(before_bytes - store.live.size_bytes)
        return done

    def _finish(self, victims: list[tuple[int, bytes, bytes]]) -> None:
        expired = self._store.finish_eviction(victims)
        self.evicted += len(victims) - expired
        self.expired += expired
        victims.clear()

    def _remove_if_dead(self, entry: Entry, record: bytes) -> bool:
        """Hand an expired or invalidated victim to the part that removes those; return whether it was one."""
        _, _, shard, key, _ = entry
        invalidation = self._invalidation
        if invalidation.unswept and invalidation.markers.without_invalidated(key, record) is not record:
            invalidation.check(shard, key, self._store.live.record(entry))
            return True
        now_ms = self._store.now_ms
        if 0 < primitives.read_expiry(record)[0] <= now_ms and (
            not leaves_nothing(record) or due_of(record) * 1000 <= now_ms
        ):
            self._expirer.expire(shard, key, self._store.live.record(entry), now_ms)
            return True
        return False

    def evict_one(self) -> bool:
        """Evict one entry even if there is room; return False if nothing may be evicted."""
        return self.evict(None, 0, 1) > 0

    @property
    def reserve_bytes(self) -> int:
        """Memory kept free for the next writes. Eviction groups have none, because it matters who needs the room."""
        return self.reserve_at(self._store.budget.limit_bytes)

    def reserve_at(self, limit_bytes: int) -> int:
        """Return the reserve of a store with this limit."""
        groups = self._store.groups
        if groups.routed or not groups.default.evicts:
            return 0
        return min(RESERVE_BYTES, limit_bytes >> _RESERVE_LOG)

    def make_reserve(self) -> None:
        """Evict a few entries if a quarter of the reserve is in use. Call it once per turn.

        Freeing a megabyte for one large value takes hundreds of evictions. The reserve spreads them over many turns.
        """
        budget = self._store.budget
        if budget.limit_bytes - budget.used_bytes >= RESERVE_BYTES:
            return
        reserve = self.reserve_at(budget.limit_bytes)
        if reserve and budget.used_bytes > budget.limit_bytes - reserve + (reserve >> 2):
            is_behind = budget.used_bytes > budget.limit_bytes - (reserve >> 1)
            self.evict(None, budget.limit_bytes - reserve, HURRIED_RESERVE_COUNT if is_behind else RESERVE_COUNT)
