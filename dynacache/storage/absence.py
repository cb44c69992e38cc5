"""What a replica knows about keys that it does not hold.

A ghost or a trace gives the exact timestamp of the version that went. Otherwise the partition's watermark gives an
upper bound. Reads, merges and anti-entropy rest on these timestamps alone; ``why_gone`` only explains a miss to people.
"""

from collections.abc import Iterable

import attrs

from dynacache.storage.accounting import stored_bytes
from dynacache.storage.contributions import DELETED, LEAVES_TOMBSTONE, key_hash
from dynacache.storage.ghost_shard import Ghost
from dynacache.storage.invalidation import Invalidation
from dynacache.storage.records import read_times
from dynacache.types import MissReason

__all__ = ["Absence"]

_FORGOTTEN = (MissReason.NEVER_WRITTEN, MissReason.NEVER_OR_LONG_AGO)


@attrs.define(eq=False)
class Absence(Invalidation):
    """The store as it remembers what it does not hold."""

    def missing(self, partition: int, key: bytes) -> int | None:
        """Return why a key is not held: None if it was never seen to be evicted or is known to be deleted, else the
        hybrid time of the version that was evicted, 0 if that is not remembered (the partition has a watermark)."""
        ghost = self._ghost_of(partition, key) if self._ghosts.count else None
        if ghost is None:
            return 0 if partition in self.watermarks.highest else None
        return None if ghost[2] & DELETED else ghost[1]

    def superseded_before(self, partition: int, key: bytes) -> int | None:
        """Return the hybrid time of the version that this node remembers of a key it does not hold, evicted or deleted:
        what is older was superseded by it. None if nothing is remembered."""
        ghost = self._ghost_of(partition, key) if self._ghosts.count else None
        if ghost is not None:
            return ghost[1]
        if partition not in self.watermarks.highest:
            return None
        return self.watermarks.trace(partition, self._fingerprint(key)) or None

    def may_have_held_until(self, partition: int, key: bytes) -> int:
        """Return the newest timestamp that a key which is not held may have had here, or 0."""
        number, watermarks = self._fingerprint(key), self.watermarks
        ghost = self._ghosts.find(partition, number, self._now_ms // 1000)
        return max(watermarks.of(partition), watermarks.trace(partition, number)) if ghost is None else ghost[1]

    def watermark_of(self, partition: int, key: bytes) -> int:
        """Return the timestamp below which this replica abstains on a key that it does not hold, or 0."""
        if not (self._ghosts.count or self.watermarks.highest) or not self.may_evict(partition, key):
            return 0
        return self.may_have_held_until(partition, key)

    def doubts(self, partition: int, key: bytes, record: bytes) -> bool:
        """Return whether a record is below the watermark, and nothing is known here about its key."""
        return (
            partition in self.watermarks.highest
            and read_times(record)[0] < self.watermarks.of(partition)
            and key not in self._tables[partition].entries
            and key not in self._tombstones.tables[partition].entries
            and self._ghost_of(partition, key) is None
            and self.may_evict(partition, key)
        )

    def evict(self, partition: int, key: bytes) -> None:
        """Evict a value that may be outdated, without a ghost. Values of ``noeviction`` namespaces stay."""
        record = self._tables[partition].entries.get(key)
        if record is None or not self.may_evict(partition, key):
            return
        self._forget(partition, key, record)
        self.watermarks.forget(partition, [(self._fingerprint(key), read_times(record)[0])], self._now_ms)
        self._gone_keys.add(key, MissReason.EVICTED)
        self._evicted([(partition, key, key_hash(key), record, stored_bytes(key, record))], [])
        self.unconfirmed_evicted += 1

    def _ghost_of(self, shard: int, key: bytes) -> Ghost | None:
        return self._ghosts.find(shard, self._fingerprint(key), self._now_ms // 1000)

    def why_gone(self, partition: int, key: bytes) -> MissReason:
        """Return why a key is not found that has left neither a tombstone nor the time of its eviction, as far as is
        remembered."""
        if key in self._tables[partition].entries:
            return MissReason.EXPIRED
        reason = self._gone_keys.reason(key)
        if reason not in _FORGOTTEN:
            return reason
        ghost = self._ghost_of(partition, key) if self._ghosts.count else None
        if ghost is not None and ghost[2] & DELETED:
            return MissReason.EXPIRED if ghost[2] & LEAVES_TOMBSTONE else MissReason.DELETED
        return MissReason.NEVER_OR_LONG_AGO if partition in self._reasons_lost else reason

    def remembers(self, partition: int) -> bool:
        """Tell whether a value is remembered here that was evicted or only witnessed."""
        return self._ghosts.has_values(partition)

    def has_forgotten(self, partition: int) -> bool:
        """Tell whether a miss in a partition may be an eviction that is not remembered."""
        return partition in self.watermarks.highest

    def watermark(self, partition: int) -> int:
        """Return the watermark of a partition as other replicas see it, traces included."""
        return self.watermarks.highest.get(partition, 0)

    def inherit_watermark(self, partition: int, time: int) -> None:
        """Take over the watermark of a state transfer's source."""
        self.watermarks.raise_to(partition, time)
        self._reasons_lost.add(partition)

    def drop_ghosts(self, partition: int, fingerprints: Iterable[int]) -> None:
        """Discard ghosts behind the watermark."""
        ghosts, now_s, before = self._ghosts, self._now_ms // 1000, self._ghosts.size_bytes
        for number in fingerprints:
            ghost = ghosts.find(partition, number, now_s)
            if ghost is not None:
                ghosts.note_forgotten(partition, ghost, now_s)
            ghosts.discard(partition, number)
        self._used_bytes += ghosts.size_bytes - before
