"""Room for several records together: all of them find it, or none is stored.

What: ``at_once`` makes room for records of one partition before the first of them is stored, and lets whatever its
block stores have that room.

Invariants: ``OutOfMemory`` and ``InvalidRequest`` come before the block, with nothing changed but what was evicted;
within it no put and no merge is refused for want of room. Afterwards the limits are as they were, and the store is
within them: what the records took beyond what was foreseen is evicted.

Why beforehand, and nothing is taken back: what was stored for a moment would have been seen by repair, by subscribers
and by the memory of what was evicted, and each of them would have to be told that it was not so.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import attrs

from dynacache.storage.accounting import grown_dictionary_bytes, object_bytes, stored_bytes
from dynacache.storage.evicting import Evicting
from dynacache.storage.eviction.policy import EvictionPolicy
from dynacache.storage.records import is_tombstone
from dynacache.storage.tables import TableSet

__all__ = ["Reserving"]

_OVERHEAD_BYTES = 64
"""What an entry may add to the wheel and to the policy's queues."""


@attrs.define(eq=False)
class Reserving(Evicting):
    """The step."""

    @contextmanager
    def at_once(self, partition: int, records: Sequence[tuple[bytes, bytes]]) -> Iterator[None]:
        """Make room for records that the block is going to store, (key, record) as they will stand there, each of
        another key. Raises as ``put``."""
        self._reserve(partition, records)
        limit_bytes, self._limit_bytes = self._limit_bytes, sys.maxsize
        try:
            yield
        finally:
            self._limit_bytes = limit_bytes
            if self._used_bytes > self._limit_bytes:
                self._shrink(None)

    def _reserve(self, shard: int, records: Sequence[tuple[bytes, bytes]]) -> None:
        for _, record in records:
            self._check_size(record)
        live = [(key, record) for key, record in records if not is_tombstone(record)]
        dead = [(key, record) for key, record in records if is_tombstone(record)]
        self._admit_tombstones(shard, [key for key, _ in dead], self._growth(self._tombstones, shard, dead))
        if self._grouped:
            self._keep_shares(shard, live)
        made = 0
        # What makes room may be one of these keys, which then needs more of it.
        while (growth := self._growth(self._live, shard, live) - self._freed(shard, dead)) > made:
            self._make_room(growth, live[0][0], self._most_bound(shard, live))
            made = growth

    def _most_bound(self, shard: int, records: Sequence[tuple[bytes, bytes]]) -> EvictionPolicy:
        """Return the policy of one of the records; of one that evicts nothing, if there is any."""
        return min([self._policy_of(shard, key) for key, _ in records], key=lambda policy: policy.evicts)

    def _freed(self, shard: int, dead: Sequence[tuple[bytes, bytes]]) -> int:
        """Return the bytes of the live records that tombstones are going to replace."""
        entries = self._tables[shard].entries
        return sum([stored_bytes(key, entries[key]) for key, _ in dead if key in entries])

    def _growth(self, tables: TableSet, shard: int, records: Sequence[tuple[bytes, bytes]]) -> int:
        """Return by how many bytes a table and its records grow, at most."""
        table, growth, fresh = tables.tables[shard], 0, 0
        for key, record in records:
            held = table.entries.get(key)
            growth += object_bytes(len(record)) - (0 if held is None else object_bytes(len(held)))
            if held is None:
                growth += object_bytes(len(key)) + _OVERHEAD_BYTES
                fresh += 1
        if fresh > table.room:
            growth += max(0, grown_dictionary_bytes(len(table.entries) + fresh) - table.size_bytes)
        return growth

    def _keep_shares(self, shard: int, records: Sequence[tuple[bytes, bytes]]) -> None:
        """Make room within the groups that have a share of the memory."""
        by_group: dict[EvictionPolicy, list[tuple[bytes, bytes]]] = {}
        for key, record in records:
            by_group.setdefault(self._policy_of(shard, key), []).append((key, record))
        for members in by_group.values():
            self._keep_share(shard, members[0][0], max(0, self._growth(self._live, shard, members)))
