"""Finds and counts the keys of one namespace without visiting those of the others.

The store knows how many entries a namespace has in each partition (``memory.namespace_usage``). A read may miss some of
them: those that have expired and await their removal, and those in ``Store.hidden``. Both kinds are few, so they are
examined and subtracted. While a sweep or a purge removes its entries, only a scan can count the keys.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Final

import attrs

from dynacache.common.namespaces.names import NAME_AT, NAME_LENGTH_AT, bare
from dynacache.common.versioning.layout import KIND_AT, VALUE
from dynacache.core.datatypes.reading import read
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.memory.spread import Spread
from dynacache.core.storage.primitives import read_expiry
from dynacache.core.storage.sorted_keys import SMALL_COUNT, keys_behind

DOUBTFUL_LIMIT = 4_096
"""The most entries that one count examines. That takes about ten milliseconds."""

_LOOKUP_COST: Final = 8
"""Finding the keys at a tree position takes as long as reading this many in a row."""


def live_record(engine: Engine, partition: int, key: bytes, now_ms: int, with_siblings: bool = False) -> bytes | None:
    """Return a key's record if a read would find a value in it, or ``with_siblings`` one behind a miss."""
    record = engine.peek(partition, key)
    if record is not None:
        record = engine.invalidation.without_invalidated(key, record)
    if record is None:
        return None
    if record[KIND_AT] != VALUE:
        view = read(record, now_ms)
        return record if view.found or (with_siblings and view.siblings) else None
    (expire_ms,) = read_expiry(record)
    return None if 0 < expire_ms <= now_ms else record


def _head_of(key: bytes) -> bytes:
    """Return the prefix of the namespace of a key or key prefix, which is empty for the default one."""
    is_named = len(key) >= NAME_AT and not key[0] and key[NAME_LENGTH_AT]
    return key[: NAME_AT + key[NAME_LENGTH_AT]] if is_named else b""


@attrs.define(eq=False)
class NamespaceKeys:
    """The keys with a prefix, as the store names them. It is valid only until the store changes."""

    _engine: Engine
    _prefix: bytes
    _now_ms: int
    _head: bytes = attrs.field(init=False)
    _spread: Spread | None = attrs.field(init=False)
    """None for the default namespace, and for one that is not counted separately."""
    _missed: Counter[int] | None = attrs.field(init=False, default=None)
    """By partition, the entries that a read would miss. None until ``prepare_count`` has found them."""

    def __attrs_post_init__(self) -> None:
        self._head = _head_of(self._prefix)
        self._spread = self._engine.store.census.spread_of(self._head) if self._head else None

    def most_in(self, partition: int) -> int:
        """Return at least the number of the namespace's keys in a partition."""
        if self._spread is not None:
            return self._spread.count(partition)
        store = self._engine.store
        count = store.live.shards[partition].count
        return count if self._head else count - store.census.named_counts[partition]

    def behind(self, partition: int, after: bytes) -> tuple[Iterator[bytes], int] | None:
        """As ``SortedKeys.behind``."""
        live = self._engine.store.live
        cost = _LOOKUP_COST * self.most_in(partition)
        is_sparse = cost <= min(live.shards[partition].count, SMALL_COUNT)
        positions = self._spread.positions(partition) if self._spread and is_sparse else None
        if positions is None:
            return self._engine.key_orders.behind(partition, self._prefix, after, self._now_ms)
        keys = [key for position in positions for key in live.keys(partition, position, position + 1)]
        return keys_behind(keys, self._prefix, after), cost

    def prepare_count(self) -> int:
        """Enable ``count_in`` if the prefix is a whole namespace and few entries are in doubt. Return their number."""
        engine = self._engine
        store = engine.store
        is_counted = self._spread is not None or not self._head
        if self._prefix != self._head or not is_counted:
            return 0
        if engine.invalidation.is_unswept(bare(self._head[NAME_AT:])):
            engine.invalidation.hurry()  # the sweep costs less than this scan, and saves the next one
            return 0
        expiring = store.wheel.due_by(self._now_ms, DOUBTFUL_LIMIT)
        if expiring is None or len(expiring) + len(store.hidden) > DOUBTFUL_LIMIT:
            return 0
        doubtful = {key: shard for _, _, shard, key, _ in expiring} | store.hidden
        self._missed = Counter(
            shard
            for key, shard in doubtful.items()
            if _head_of(key) == self._head and live_record(engine, shard, key, self._now_ms) is None
        )
        return len(doubtful)

    def count_in(self, partition: int) -> int | None:
        """Return the number of keys that a scan of a partition would return, or None if only the scan can tell."""
        if self._missed is None or partition in self._engine.purges.running:
            return None
        return self.most_in(partition) - self._missed.get(partition, 0)
