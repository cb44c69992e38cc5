"""When each replica last synchronized with a complete one, and which are stale.

A replica is stale after ``STALE_SHARE`` of the grace limit without a sync. That is before any tombstone it missed can
be reaped elsewhere, so it never serves or spreads a value whose delete is forgotten. A sole or warming replica does not
become stale.

A sync dates from the start of a session that resolved every difference, because later writes may have missed it. One
peer is enough: a delete is on W owners, so one of any N - W + 1 = 2 of three has it.
"""

from array import array

import attrs
from pyroaring import BitMap

STALE_SHARE = 0.8
"""The share of the grace limit after which an unsynchronized replica is stale."""


@attrs.define(eq=False)
class SyncTimes:
    """Sync times by partition, in hybrid milliseconds. ``overdue`` finds nothing before ``next_due_ms``."""

    grace_ms: int
    times_ms: "array[int]"
    next_due_ms: int
    last_syncs_ms: dict[int, int] = attrs.field(factory=dict)
    """When incomplete replicas last synchronized as complete ones, if known. Neither time nor restarts advance it."""

    @classmethod
    def since(cls, now_ms: int, partition_count: int, grace_ms: int) -> "SyncTimes":
        """Start with all replicas synchronized at ``now_ms``."""
        limit_ms = int(grace_ms * STALE_SHARE)
        return cls(grace_ms, array("Q", [now_ms]) * partition_count, now_ms + limit_ms)

    def extend(self, count: int, now_ms: int) -> None:
        """Grow to ``count`` partitions. New ones are synchronized as of now."""
        more = count - len(self.times_ms)
        if more > 0:
            self.times_ms.extend([now_ms] * more)
            self.next_due_ms = min(self.next_due_ms, now_ms + self.limit_ms)

    @property
    def limit_ms(self) -> int:
        """How long a replica may go without a sync."""
        return int(self.grace_ms * STALE_SHARE)

    def synced_all(self, partitions: BitMap, at_ms: int) -> None:
        """Record a session that started at ``at_ms``."""
        times_ms = self.times_ms
        for partition in partitions:
            if at_ms > times_ms[partition]:
                times_ms[partition] = at_ms

    def completed(self, partition: int, at_ms: int) -> None:
        """Record that a warming or stale replica is complete as of ``at_ms``, which may move its time back."""
        self.last_syncs_ms.pop(partition, None)
        self.times_ms[partition] = at_ms
        self.next_due_ms = min(self.next_due_ms, at_ms + self.limit_ms + 1)

    def set_back(self, now_ms: int) -> None:
        """Cap all times at ``now_ms``, after the clock was set back."""
        for partition, at_ms in enumerate(self.times_ms):
            if at_ms > now_ms:
                self.times_ms[partition] = now_ms
        for partition in [each for each, at_ms in self.last_syncs_ms.items() if at_ms > now_ms]:
            del self.last_syncs_ms[partition]
        self.next_due_ms = now_ms

    def overdue(self, shared: BitMap, incomplete: BitMap, now_ms: int) -> BitMap:
        """Return the ``shared`` partitions that have gone too long without a sync.

        The times of ``incomplete`` ones (warming or already stale) restart, until ``completed`` sets them.
        """
        times_ms = self.times_ms
        before_ms = now_ms - self.limit_ms
        oldest_ms = now_ms
        found = BitMap()
        for partition in shared:
            if partition in incomplete:
                times_ms[partition] = now_ms
            elif times_ms[partition] < before_ms:
                found.add(partition)
                self.last_syncs_ms[partition] = times_ms[partition]
            elif times_ms[partition] < oldest_ms:
                oldest_ms = times_ms[partition]
        self.next_due_ms = oldest_ms + self.limit_ms + 1
        return found
