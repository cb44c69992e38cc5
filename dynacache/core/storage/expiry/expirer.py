"""Removal of expired records, on access and in the background.

A plain value that needs no tombstone is removed in the second of its expiry. That second is the same on every replica,
so their Merkle trees stay equal. Any other record is replaced by what ``packed.clean`` leaves of it.
"""

from typing import Final

import attrs

from dynacache.common.versioning.layout import HEAD_END, KIND_AT
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.expiry.tombstones import TombstoneCollector
from dynacache.core.storage.formats import ENTRY_KEY_AT, ENTRY_SHARD_AT
from dynacache.core.storage.merkle.contributions import PLAIN_HEADS
from dynacache.core.storage.records import due_of, is_tombstone
from dynacache.core.storage.store import Store
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.context import make_context
from dynacache.types import MissReason

_TRIM_LOOKS: Final = 8
"""Tombstones that may be examined for each expired record, to make room for those that expiry leaves."""

_BATCH_COUNT: Final = 16
"""Records that ``expire_briefly`` takes at a time. It cannot tell beforehand how many of them are plain."""

_REDUCE_COST: Final = 16
"""Work units for expiring a record that is not plain, which takes that many times as long."""


@attrs.define(eq=False)
class Expirer:
    """Expires records and counts them."""

    _store: Store
    _tombstones: TombstoneCollector
    expired: int = 0
    watched: dict[bytes, bytes] = attrs.field(factory=dict)
    """For the keys that transactions put here, the version that expired last and left no record."""
    _reduced: int = attrs.field(init=False, default=0)
    """The due records that were not plain."""

    def expire(self, shard: int, key: bytes, record: bytes, now_ms: int) -> bytes | None:
        """Replace a live record by what is left of it at ``now_ms``, and return that."""
        left = packed.clean(record, now_ms)
        if left is record:
            return record
        self.expired += 1
        if left is None or is_tombstone(left):
            self._store.gone_keys.add(key, MissReason.EXPIRED)
        if left is None and key in self.watched:
            self.watched[key] = make_context(record, 0, False)
        is_early = due_of(record) * 1000 > now_ms
        self._store.reduce(shard, key, left, Cause.EXPIRE, marked=left is not None or is_early)
        return left

    def merge_expired(self, shard: int, key: bytes, held: bytes, incoming: bytes, now_ms: int) -> bytes | None:
        """Merge an expired record that leaves nothing: remove ``held`` if it is superseded. Return what is held."""
        if is_tombstone(held) or packed.clean(packed.merge(held, incoming), now_ms) is not None:
            return held
        self._store.reduce(shard, key, None, Cause.MERGE)
        self.expired += 1
        return None

    def expire_briefly(self, now_ms: int, budget: int, effort_limit: int) -> tuple[int, int]:
        """As ``expire_due``, but stop after about ``effort_limit`` work units. Return the budget used and the effort.

        A budget counts all records alike, so that they leave at the same rate whatever each one costs.
        """
        done = effort = 0
        while done < budget and effort < effort_limit and self._store.wheel.due_count(now_ms):
            reduced_before = self._reduced
            work = self.expire_due(now_ms, min(_BATCH_COUNT, budget - done))
            done += work
            effort += work + _REDUCE_COST * (self._reduced - reduced_before)
        return done, effort

    def expire_due(self, now_ms: int, budget: int, spared: bytes | None = None) -> int:
        """Expire some records that are due, but not that of the key ``spared``; return the work done."""
        store = self._store
        entries, done = store.wheel.take(now_ms, budget, spared)
        plain = []
        records = []
        pending = store.index.pending
        for entry in entries:
            record = store.live.record(entry)
            if record[KIND_AT:HEAD_END] in PLAIN_HEADS and entry[ENTRY_KEY_AT] not in pending:
                plain.append(entry)
                records.append(record)
            else:
                left = self.expire(entry[ENTRY_SHARD_AT], entry[ENTRY_KEY_AT], record, now_ms)
                assert left is not record, "a timer is due only when its record has expired"
        if watched := self.watched:
            for entry, record in zip(plain, records, strict=True):
                if entry[ENTRY_KEY_AT] in watched:
                    watched[entry[ENTRY_KEY_AT]] = make_context(record, 0, False)
        if plain:
            store.remove_plain(plain, records, Cause.EXPIRE, MissReason.EXPIRED)
            self.expired += len(plain)
        if len(plain) < len(entries):
            self._reduced += len(entries) - len(plain)
            self._tombstones.trim(_TRIM_LOOKS * len(entries), spared)
        return done
