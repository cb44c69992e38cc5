"""Removal of expired records, on access and in the background.

A plain value that needs no tombstone is removed in the second of its expiry. That second is the same on every replica,
so their Merkle trees stay equal. Any other record is replaced by what ``packed.clean`` leaves of it.
"""

from collections.abc import Sequence

import attrs

from dynacache.storage.changes import Cause
from dynacache.storage.expiry.tombstones import TombstoneCollector
from dynacache.storage.merkle.contributions import PLAIN_HEADS
from dynacache.storage.records import HEAD, due_of, is_tombstone
from dynacache.storage.store import Store
from dynacache.types import MissReason
from dynacache.versioning import packed

__all__ = ["Expirer"]

_TRIM_LOOKS = 8
"""Tombstones that may be examined for each expired record, to make room for those that expiry leaves."""


@attrs.define(eq=False)
class Expirer:
    """Expires records and counts them."""

    _store: Store
    _tombstones: TombstoneCollector
    expired: int = 0

    def expire(self, shard: int, key: bytes, record: bytes, now_ms: int, scheduled: bool = True) -> bytes | None:
        """Replace a live record by what is left of it at ``now_ms``, and return that."""
        left = packed.clean(record, now_ms)
        if left is record:
            assert scheduled, "a bucket of the wheel is due only when everything in it has expired"
            return record
        self.expired += 1
        if left is None or is_tombstone(left):
            self._store.gone_keys.add(key, MissReason.EXPIRED)
        is_early = scheduled and due_of(record) * 1000 > now_ms
        self._store.reduce(shard, key, left, Cause.EXPIRE, marked=left is not None or is_early, scheduled=scheduled)
        return left

    def merge_expired(self, shard: int, key: bytes, held: bytes, incoming: bytes, now_ms: int) -> bytes | None:
        """Merge an expired record that leaves nothing: remove ``held`` if it is superseded. Return what is held."""
        if is_tombstone(held) or packed.clean(packed.merge(held, incoming), now_ms) is not None:
            return held
        self._store.reduce(shard, key, None, Cause.MERGE)
        self.expired += 1
        return None

    def expire_due(self, now_ms: int, count: int) -> int:
        """Expire up to ``count`` records that are due; return how many it was."""
        store, before = self._store, self._store.wheel.size_bytes
        taken = store.wheel.take(now_ms, count)
        store.budget.used_bytes += store.wheel.size_bytes - before
        if not taken:
            return 0
        pending, tables = store.index.pending, store.tables
        keys, shards = zip(*taken, strict=True)
        records = [tables[shard].entries[key] for key, shard in taken]
        if {record[HEAD] for record in records} <= PLAIN_HEADS and (not pending or pending.keys().isdisjoint(keys)):
            self._expire_plain(keys, shards, records)
            return len(taken)
        plain = []
        for key, shard, record in zip(keys, shards, records, strict=True):
            if record[HEAD] in PLAIN_HEADS and key not in pending:
                plain.append((key, shard, record))
            else:
                self.expire(shard, key, record, now_ms, scheduled=False)
        if plain:
            self._expire_plain(*zip(*plain, strict=True))
        self._tombstones.trim(_TRIM_LOOKS * len(taken))
        return len(taken)

    def _expire_plain(self, keys: Sequence[bytes], shards: Sequence[int], records: Sequence[bytes]) -> None:
        self._store.remove_plain(keys, shards, records, Cause.EXPIRE, scheduled=False)
        self._store.gone_keys.add_many(keys, MissReason.EXPIRED)
        self.expired += len(keys)
