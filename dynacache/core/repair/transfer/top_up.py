"""Fetches the values that were left out while a machine joined or left, one worker at a time.

The first worker of a third machine owns every partition until its siblings join, and so does the last one to leave. It
has no room for them all, and passes the gaps on with the partitions. So once a node has room, it reads the partitions
with gaps from their other owners, and takes the values that it lacks.

A gap is an eviction, so the replica stays complete, and the rules of anti-entropy apply: a value below the watermark
needs a read of all owners. An owner that cannot serve is skipped, and a full store ends the work.
"""

from collections.abc import Callable
from contextlib import suppress

import attrs
from pyroaring import BitMap

from dynacache.common.placement.identity import has_machine
from dynacache.common.placement.placement import Placement
from dynacache.core.repair.ports import RepairPort
from dynacache.core.repair.transfer.callbacks import Fresh
from dynacache.core.repair.transfer.messages import Outcome, Page, Part
from dynacache.core.repair.transfer.source import Source
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.memory.admission import ADMIT_SHARE
from dynacache.core.storage.refill import Refill
from dynacache.errors import DynacacheError
from dynacache.types import NodeId

_FULL_SHARE = 0.98


@attrs.define
class Reading:
    """The partition in progress, its owners that are still to be read, and the position at the first of them."""

    partition: int
    owners: list[NodeId]
    cursor: int = 0

    def next_owner(self) -> None:
        del self.owners[0]
        self.cursor = 0


@attrs.define(eq=False)
class TopUp:
    """Chooses what to pull while nothing is warming, and merges it."""

    port: RepairPort
    store: Engine
    refill: Refill
    sources: dict[NodeId, Source]
    fresh: Fresh
    verify: Callable[[bytes], bool]
    is_handing_over: Callable[[], bool]
    todo: BitMap = attrs.field(factory=BitMap)
    _gained: BitMap = attrs.field(factory=BitMap)
    """Partitions that a worker's ring change brought here, and that have not been topped up."""
    _reading: Reading | None = None
    _unverified: list[bytes] = attrs.field(factory=list)
    """Keys of the last page that wait for their read."""

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Start when partitions arrive, and again when others leave and so make room."""
        had = before.owned_by(self.port.node_id)
        owned = after.owned_by(self.port.node_id)
        self._reading = None
        if had == owned:
            return
        if any(has_machine(entry.zone) for entry in after.table.entries.values()):
            self._gained |= owned - had
        self._gained &= owned
        self.todo = BitMap(self._gained)

    def next_reading(self) -> Reading | None:
        """Return what to pull now, if anything."""
        while self._unverified:
            if not self.verify(self._unverified[-1]):
                return None
            self._unverified.pop()
        if not self._is_below(ADMIT_SHARE) and (self.is_handing_over() or self.store.purges.running):
            return None
        if not self._is_below(_FULL_SHARE):
            self.todo.clear()
        while self.todo:
            reading = self._reading = self._reading or self._begin(self.todo.min())
            while reading.owners and not self.sources[reading.owners[0]].is_usable:
                reading.next_owner()
            if reading.owners and self._has_gaps(reading.partition):
                return reading
            self.todo.discard(reading.partition)
            if self._is_below(ADMIT_SHARE):  # Otherwise it may still lack values, and is read again with more room.
                self._gained.discard(reading.partition)
            self._reading = None
        return None

    def take(self, reading: Reading, page: Page, part: Part) -> None:
        """Merge the answer to a pull, unless the table has changed since."""
        if reading is not self._reading:
            return
        incomplete = (page.warming, page.stale, self.store.warming, self.store.stale)
        if any(part.partition in each for each in incomplete):
            reading.next_owner()
            return
        keys = part.records[::2]
        with self.refill.page():
            for key, record, uses in zip(keys, part.records[1::2], part.uses or bytes(len(keys)), strict=True):
                with suppress(DynacacheError):  # The key stays evicted.
                    self._restore(part.partition, key, record, uses)
        reading.cursor = part.cursor
        if part.outcome is Outcome.LAST:
            reading.next_owner()

    def _begin(self, partition: int) -> Reading:
        return Reading(partition, [name for name in self.port.placement.new(partition) if name in self.sources])

    def _is_below(self, share: float) -> bool:
        return self.store.budget.used_bytes < share * self.store.budget.limit_bytes

    def _has_gaps(self, partition: int) -> bool:
        return self.store.ghosts.has_values(partition) or self.store.absence.watermark(partition) > 0

    def _restore(self, partition: int, key: bytes, sent: bytes, uses: int) -> None:
        if self.store.peek(partition, key) is not None or not self.store.store.may_evict(partition, key):
            return
        if self.store.absence.doubts(partition, key, sent):
            if self._is_below(ADMIT_SHARE):
                self._unverified.append(key)
        elif (record := self.fresh(partition, key, sent)) is not None:
            self.refill.merge(partition, key, record, self.port.now_ms, uses)
