"""Background work of the engine, in slices short enough to run between requests.

Budgets are in work units: examining one entry costs 1. Whatever is removed by time is removed in the same second on
every replica, so Merkle trees may be compared only when nothing is overdue (``sweep``). What is left to do in a
large shard can make equal replicas look different, but is done in each range before that is listed (``settle_range``).
"""

import sys
from typing import Final

import attrs

from dynacache.core.storage.eviction.evictor import EVICTION_COST, Evictor
from dynacache.core.storage.eviction.policy import EvictionPolicy
from dynacache.core.storage.expiry.expirer import Expirer
from dynacache.core.storage.expiry.tombstones import TombstoneCollector
from dynacache.core.storage.invalidation import Invalidation
from dynacache.core.storage.memory.admission import RoomMaker
from dynacache.core.storage.merkle.index import SETTLED_PER_SLICE
from dynacache.core.storage.purges import Purges
from dynacache.core.storage.store import Store

STEP_COUNT: Final = 256
"""The work units of one ``step``. A request waits for the step that is running, so it takes under a millisecond."""

SWEEP_COUNT: Final = 500
"""The budget of one call of ``sweep``."""

SETTLE_COUNT: Final = 500
"""The budget that all calls of ``settle`` share in one millisecond."""

_AWAITED_COUNT: Final = 1_024
"""``sweep`` does not wait for a shard with more tombstones: others could fall due before every pass ends."""

_MOVE_COST: Final = 3
"""Work units for moving an entry out of a segment that is being cleaned."""

_GHOSTS_INTERVAL_MS: Final = 10_000
_SHARDS_PER_SLICE: Final = 32


@attrs.define(eq=False)
class Cleanup:
    """Schedules the work of the other parts."""

    _store: Store
    _purges: Purges
    _tombstones: TombstoneCollector
    _expirer: Expirer
    _invalidation: Invalidation
    _evictor: Evictor
    _admission: RoomMaker
    _next_ghosts_ms: int = 0
    _next_resized: int = 0
    _settled_ms: int = 0
    _settled_count: int = 0

    def collect(self, now_ms: int, budget_count: int | None = None) -> int:
        """Run one slice: expire, reap, resize trees, purge, invalidate, evict to the limits, clean, sweep ghosts.

        Return the work done. Less than the budget (``settings.collect_count`` by default) means that nothing is left to
        do before ``next_deadline_ms``.
        """
        store = self._store
        budget = store.settings.collect_count if budget_count is None else budget_count
        store.now_ms = now_ms
        store.live.forget()
        store.ceiling.tend(now_ms, store.groups.evictable_bytes > 0)
        store.key_orders.tend(now_ms)
        store.ghosts.watermarks.tend(now_ms)
        done = self._expirer.expire_due(now_ms, budget)
        for step in (self._tombstones.reap, self._tend, self._purges.run, self._invalidation.sweep):
            if done < budget:
                done += step(now_ms, budget - done)
        if done < budget and store.budget.used_bytes > store.budget.limit_bytes:
            most = max(1, (budget - done) // EVICTION_COST)
            done += EVICTION_COST * self._evictor.evict(None, store.budget.limit_bytes, most)
        done += _MOVE_COST * store.clean(-((done - budget) // _MOVE_COST))
        if store.groups.routed:
            done += self._trim_groups(budget - done)
        done += EVICTION_COST * self._tombstones.trim(budget - done)
        if done < budget and (store.ghosts.is_sweeping or now_ms >= self._next_ghosts_ms):
            self._next_ghosts_ms = now_ms + _GHOSTS_INTERVAL_MS
            done += store.sweep_ghosts(budget - done)
        return done

    def step(self, now_ms: int, budget_count: int) -> int:
        """Run the next ``STEP_COUNT`` work units of a slice. Return the budget for the rest, or 0 if it is over."""
        self._store.now_ms = now_ms
        expired, effort = self._expirer.expire_briefly(now_ms, budget_count, STEP_COUNT)
        left_count = max(0, budget_count - expired)
        if left_count and effort >= STEP_COUNT:
            return left_count
        count = min(left_count, max(0, STEP_COUNT - effort))
        done = self.collect(now_ms, count)
        may_have_more = 2 * done >= count  # eviction rounds its budget down
        return max(0, left_count - done) if may_have_more else 0

    @property
    def is_behind(self) -> bool:
        """Whether a long job is under way, so that the next slice should follow soon."""
        store = self._store
        is_sweeping = store.reaper.is_sweeping or self._invalidation.is_sweeping or store.ghosts.is_sweeping
        return bool(is_sweeping or self._purges.running or store.needs_cleaning or store.ceiling.is_sinking)

    def next_deadline_ms(self) -> int | None:
        """Return when ``collect`` next has work, or None."""
        store = self._store
        groups = self._store.groups
        if store.budget.used_bytes > store.budget.limit_bytes and groups.evictable_bytes:
            return store.now_ms
        if len(store.index.pending) > SETTLED_PER_SLICE or store.needs_cleaning or self._purges.running:
            return store.now_ms
        if store.trees.has_work or store.key_orders.dropped or store.ghosts.is_sweeping:
            return store.now_ms
        if groups.routed and (groups.is_moving or self._above_share() is not None):
            return store.now_ms
        instants = (store.wheel.next_due_ms(), store.reaper.next_ms, self._invalidation.next_sweep_ms())
        return min((instant for instant in instants if instant is not None), default=None)

    def sweep(self, now_ms: int) -> bool:
        """Remove a slice of what is due. Return True if nothing is left, so that trees may be compared."""
        store = self._store
        now_s = now_ms // 1000
        store.now_ms = now_ms
        looked = self._expirer.expire_due(now_ms, SWEEP_COUNT)
        looked += store.sweep_ghosts(SWEEP_COUNT - looked)  # ``collect`` finishes what this begins.
        if looked >= SWEEP_COUNT or store.ghosts.is_due(now_s):
            return False
        for shard in store.reaper.due_shards(now_s):
            if store.tombstones.shards[shard].count <= _AWAITED_COUNT:
                looked += self._tombstones.reap_shard(shard, SWEEP_COUNT - looked)
                if looked >= SWEEP_COUNT:
                    return False
        store.index.is_awaited = True
        return store.index.settle(SWEEP_COUNT - looked)

    def settle(self, shard: int) -> None:
        """Remove what is purged, invalidated or due in a shard, as far as ``SETTLE_COUNT`` allows."""
        store = self._store
        if self._settled_ms != store.now_ms:
            self._settled_ms = store.now_ms
            self._settled_count = 0
        for step in (self._purges.advance, self._invalidation.sweep_shard, self._tombstones.reap_shard):
            self._settled_count += step(shard, SETTLE_COUNT - self._settled_count)
        self._settled_count += store.sweep_ghosts(SETTLE_COUNT - self._settled_count)

    def settle_range(self, shard: int, first: int, end: int) -> int:
        """Remove all that is purged, invalidated or due in a range of tree positions; return the work done."""
        done = self._purges.check_range(shard, first, end) + self._invalidation.sweep_range(shard, first, end)
        done += self._store.sweep_ghosts(sys.maxsize, self._store.ghosts.places(shard, first, end))
        return done + self._tombstones.reap_range(shard, first, end)

    def _tend(self, now_ms: int, budget: int) -> int:
        """Move entries between eviction groups, and resize trees."""
        store = self._store
        trees = self._store.trees
        done = 0
        if store.groups.routed:
            done += store.change_groups(lambda groups: groups.tend(budget - done))
        if len(store.index.pending) > SETTLED_PER_SLICE or store.index.is_awaited:
            store.index.settle(SETTLED_PER_SLICE)
        trees.shorten()
        if not trees.is_growing:
            self._resize_tree()
        growth, added = trees.grow(budget - done, store.contributions)
        store.budget.used_bytes += growth
        return done + added

    def _resize_tree(self) -> None:
        """Check the next few shards, and start to resize the first tree that is too large or too small."""
        store = self._store
        trees = self._store.trees
        shards = self._store.shard_count
        looked = min(_SHARDS_PER_SLICE, shards)
        if trees.all_fit(store.live.count + store.tombstones.count + store.ghosts.count):
            self._next_resized = (self._next_resized + looked) % shards
            return
        for _ in range(looked):
            shard = self._next_resized = (self._next_resized + 1) % shards
            level = trees.misfit(shard, store.count_of(shard))
            if level < trees.level(shard):
                store.budget.used_bytes += trees.shrink(shard, level)
                return
            if level > trees.level(shard):
                store.budget.used_bytes += trees.start_growth(shard, level)
                return

    def _above_share(self) -> EvictionPolicy | None:
        return self._store.groups.above_share(self._admission.entries_limit_bytes)

    def _trim_groups(self, budget: int) -> int:
        """Evict from groups that exceed their share of memory."""
        done = 0
        evict = self._evictor.evict
        while done < budget and (policy := self._above_share()) is not None and evict(None, 0, 1, within=policy):
            done += EVICTION_COST
        return done
