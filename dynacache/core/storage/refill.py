"""Stores the records of a state transfer.

A transfer happens once, so it may fill the store as far as writes do, even with keys that were evicted here. Beyond
that, only a key that is in use at the source evicts others.
"""

from collections.abc import Callable, Container, Iterator, Sequence
from contextlib import AbstractContextManager, suppress
from typing import Final

from dynacache.common import fast_paths
from dynacache.common.versioning.layout import KIND_AT, VALUE
from dynacache.core.storage import primitives
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.engine import TAKEN, Engine
from dynacache.core.storage.eviction.ghost_shard import GHOST_FINGERPRINT_AT, GHOST_TIME_AT, Ghost
from dynacache.core.storage.fingerprints import Fingerprints
from dynacache.core.storage.memory.accounting import ENTRY_BYTES
from dynacache.core.storage.merkle.contributions import DELETED, PREFIX_BITS, REST_BITS
from dynacache.core.storage.purges import REMOVAL_COST
from dynacache.core.storage.snapshot import fingerprints_of
from dynacache.core.storage.uses import restoring, uses_of
from dynacache.errors import DynacacheError, OutOfMemory

_MERGE = Cause.MERGE

_GHOSTS_PER_STEP: Final = 128
_KEYS_PER_GHOST: Final = 8
"""A step lists the keys between its ghosts only if there are at most so many for each."""


class Refill:
    """The engine's operations on the pages of a transfer."""

    _engine: Engine
    _limit_bytes: int

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._limit_bytes = 0

    def uses_of(self, keys: Sequence[bytes]) -> bytes:
        """Return the uses to send with some keys."""
        return uses_of(self._engine.groups, keys)

    def fingerprints(self, keys: Sequence[bytes]) -> list[int]:
        """Return the fingerprint of each key."""
        return fingerprints_of(self._engine.store, keys)

    def page(self) -> AbstractContextManager[None]:
        """Enclose the calls of ``merge`` for one page."""
        engine = self._engine
        self._limit_bytes = engine.budget.limit_bytes - engine.admission.promised_bytes - engine.evictor.reserve_bytes
        return restoring(engine.groups)

    def merge(self, partition: int, key: bytes, record: bytes, now_ms: int, uses: int = 0) -> int:
        """Merge a record that may be evicted. Return or raise as ``Engine.merge_cold``."""
        engine = self._engine
        size_bytes = len(key) + len(record) + ENTRY_BYTES
        fits = engine.budget.used_bytes + size_bytes <= self._limit_bytes and not (
            engine.groups.routed and engine.groups.over_share(key, size_bytes, engine.admission.entries_limit_bytes)
        )
        held = engine.peek(partition, key)
        if uses and held is None:
            for _ in range(uses):
                engine.store.policy_of(key).use(primitives.key_hash(key))
        is_live_value = record[KIND_AT] == VALUE and not 0 < primitives.read_expiry(record)[0] <= now_ms
        if is_live_value and held == record:
            return TAKEN
        if is_live_value and held is None and fits and not engine.invalidation.active:
            engine.store.now_ms = now_ms
            engine.store.insert(partition, key, record, _MERGE, engine.admission)
            return TAKEN
        if fits or uses:
            with suppress(OutOfMemory):
                engine.merge(partition, key, record, now_ms)
                return TAKEN
        return engine.merge_cold(partition, key, record, now_ms)

    def merge_unknown(
        self,
        partition: int,
        records: list[bytes],
        uses: bytes,
        first: int,
        confirmed: bool,
        now_ms: int,
        announce: Callable[[int, bytes, bytes], object] | None,
    ) -> int:
        """Merge a page's records from number ``first`` on, and return the number of the first one that is left.

        This fast path takes those that fit, if nothing is held or remembered of their keys. Unless they are
        ``confirmed``, it stops at one below the watermark. It calls ``announce`` with each before the merge.
        """
        engine = self._engine
        store = engine.store
        if not fast_paths.enabled or partition in engine.purges.running:
            return first
        for number in range(first, len(uses)):
            key = records[2 * number]
            record = records[2 * number + 1]
            fits = store.budget.used_bytes + len(key) + len(record) + ENTRY_BYTES <= self._limit_bytes
            if not fits or not store.policy_of(key).evicts or engine.peek(partition, key) is not None:
                return number
            if self._remembers(partition, store.index.fingerprint(key)):
                return number
            if not confirmed and primitives.read_times(record)[0] < store.ghosts.watermarks.of(partition):
                return number
            try:
                if announce is not None:
                    announce(partition, key, record)
                if self.merge(partition, key, record, now_ms, uses[number]) != TAKEN:
                    return number
            except DynacacheError:
                return number
        return len(uses)

    def _remembers(self, partition: int, fingerprint: int) -> bool:
        ghosts = self._engine.store.ghosts
        if ghosts.count and ghosts.has(partition, fingerprint):
            return True
        return partition in ghosts.watermarks.highest and ghosts.watermarks.trace(partition, fingerprint) != 0

    def take_ghosts(self, partition: int, ghosts: list[Ghost], confirmed: bool) -> Iterator[int]:
        """As ``Replica.take_ghosts``, with a fast path for the ghosts of unknown keys."""
        for first in range(0, len(ghosts), _GHOSTS_PER_STEP):
            step = ghosts[first : first + _GHOSTS_PER_STEP]
            left = self._keep_new_ghosts(partition, step) if fast_paths.enabled else step
            yield len(step)
            yield from self._engine.replica.take_ghosts(partition, left, confirmed)

    def _keep_new_ghosts(self, partition: int, ghosts: list[Ghost]) -> list[Ghost]:
        """Keep those that have room, and that nothing here is known about or can supersede. Return the others."""
        engine = self._engine
        store = engine.store
        first = min(ghosts)[GHOST_FINGERPRINT_AT] >> REST_BITS
        end = (max(ghosts)[GHOST_FINGERPRINT_AT] >> REST_BITS) + 1
        key_count = store.live.shards[partition].count + store.tombstones.shards[partition].count
        are_scattered = key_count * (end - first) >> PREFIX_BITS > _KEYS_PER_GHOST * len(ghosts)
        if are_scattered or partition in engine.purges.running:
            return ghosts
        held = set(fingerprints_of(store, store.keys(partition, first, end)))
        table = store.ghosts
        now_s = store.now_ms // 1000
        left = []
        for ghost in ghosts:
            number, time, added, second = ghost
            is_known = number in held or self._remembers(partition, number)
            is_current = time > table.watermarks.of(partition) and not 0 < second <= now_s
            if is_known or not is_current or not table.has_room(partition, number):
                left.append(ghost)
                continue
            store.budget.used_bytes += store.trees.toggle(partition, number >> REST_BITS, added & ~DELETED)
            store.budget.used_bytes += table.leave([(partition, number, time, added, second)], now_s)
            if store.budget.used_bytes > store.budget.limit_bytes:
                engine.admission.shrink(None)
        engine.absence.witnessed += len(ghosts) - len(left)
        return left

    def evict_unlisted(
        self, partition: int, watermark: int, listed: Fingerprints, skipped: Container[int]
    ) -> Iterator[int]:
        """Return a walk that evicts all that is below a source's watermark, unless the source listed or skipped it."""
        for first, end in self._engine.store.slices(partition):
            known = listed.between(first << REST_BITS, end << REST_BITS)
            yield self._evict_unlisted_between(partition, first, end, watermark, known, skipped)

    def _evict_unlisted_between(
        self, partition: int, first: int, end: int, watermark: int, listed: set[int], skipped: Container[int]
    ) -> int:
        """Do so in a range of tree positions, and return the work done."""
        engine = self._engine
        store = engine.store
        done = engine.purges.check_range(partition, first, end)
        for table in (store.live, store.tombstones):
            condemned = []
            for entry in table.entries(partition, first, end):
                _, _, _, key, _ = entry
                number = store.index.fingerprint(key)
                done += 1
                if number in listed or primitives.read_times(table.versions(entry))[0] >= watermark:
                    continue
                if number not in skipped and store.may_evict(partition, key):
                    condemned.append(key)
            evict = engine.absence.evict if table is store.live else engine.absence.evict_tombstone
            for key in condemned:
                evict(partition, key)
            done += REMOVAL_COST * len(condemned)
        ghosts = store.ghosts.between(partition, first, end)
        old = [ghost[GHOST_FINGERPRINT_AT] for ghost in ghosts if ghost[GHOST_TIME_AT] < watermark]
        unlisted = [number for number in old if number not in listed and number not in skipped]
        store.drop_ghosts(partition, unlisted)
        return done + len(ghosts) + REMOVAL_COST // 2 * len(unlisted)
