"""Stores the records of a state transfer.

A transfer happens once, so it may fill the store as far as writes do, even with keys that were evicted here. Beyond
that, only a key that is in use at the source evicts others.
"""

from collections.abc import Sequence
from contextlib import AbstractContextManager, suppress

import attrs

from dynacache.errors import OutOfMemory
from dynacache.storage.changes import Cause
from dynacache.storage.engine import TAKEN, Engine
from dynacache.storage.memory.accounting import ENTRY_BYTES
from dynacache.storage.primitives import read_expiry
from dynacache.storage.snapshot import fingerprints_of
from dynacache.storage.uses import restore_uses, restoring, uses_of
from dynacache.versioning.layout import KIND_AT, VALUE

_MERGE = Cause.MERGE


@attrs.define(eq=False)
class Refill:
    """The engine's operations on the pages of a transfer."""

    _engine: Engine
    _limit_bytes: int = 0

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
            restore_uses(engine.groups, key, uses)
        is_live_value = record[KIND_AT] == VALUE and not 0 < read_expiry(record)[0] <= now_ms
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
