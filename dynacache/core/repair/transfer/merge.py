"""Merge one part of a state transfer's page into the store.

The sources vote as replicas do in a read: an entry stays only if no source may have forgotten a newer one. Everything
is taken from the first source, and then its watermark, which guards against the later sources. Each complete source
in turn evicts the entries below its own watermark that it did not list. A node's data directory is its first source.

A value that may be evicted is kept if it fits or is in use. One that the first source lacked counts as used once. Those
arrive last, so a full node would otherwise leave out just the keys that have one copy left.

A page carries each key's use count, which the receiver's eviction policy adopts. In a full store, a key in use evicts
others and an unused one becomes a ghost. Each member starts at a different partition, so that they do not all leave out
the same keys.

A ``noeviction`` value is stored as a write would be.
If it does not fit and the source is about to drop its replica, the partition stays incomplete and holds up the change.

A record that a write could not store either (too large, or its clock is full) is skipped, counted and logged.
"""

from collections.abc import Callable, Iterator

import attrs
from pyroaring import BitMap

from dynacache.core.repair.ports import RepairPort
from dynacache.core.repair.transfer.callbacks import Fresh
from dynacache.core.repair.transfer.messages import Part
from dynacache.core.repair.transfer.source import PartialTransfer
from dynacache.core.storage.engine import REFUSED, TAKEN, Engine
from dynacache.core.storage.eviction.ghost_shard import GHOST_FINGERPRINT_AT
from dynacache.core.storage.primitives import read_times
from dynacache.core.storage.refill import Refill
from dynacache.core.storage.snapshot import unpack_ghosts
from dynacache.errors import DynacacheError, OutOfMemory

_AT_LEAST_ONE = bytes([1, *range(1, 256)])


@attrs.define(eq=False)
class Merger:
    """Merges transferred records into the store."""

    port: RepairPort
    store: Engine
    refill: Refill
    fresh: Fresh
    has_hints: Callable[[], bool] = lambda: True
    """Whether ``fresh`` must also see the records that nothing here supersedes, to update hints with them."""
    did_not_fit: int = 0
    left_out: int = 0
    no_room: int = 0
    """Values of each partition's first source that were not stored for lack of memory."""
    refused: int = 0
    """The values in ``no_room`` that had no room for a ghost either."""
    taken_whole: BitMap = attrs.field(factory=BitMap)
    """Partitions that took every value of their first source."""

    def merge(self, part: Part, begun: PartialTransfer, *, is_first: bool = True, is_handover: bool = False) -> bool:
        """Merge a part whose ghosts have been taken.

        Return False if it must come again, because a record that cannot be left out did not fit.
        """
        keys = part.records[::2]
        if is_first and not begun.cursor:
            self.taken_whole.add(part.partition)
        if keys or part.ghosts or part.known:
            ghosts = [ghost[GHOST_FINGERPRINT_AT] for ghost in unpack_ghosts(part.ghosts)]
            begun.listed.update([*self.refill.fingerprints(keys), *ghosts, *part.known])
            with self.refill.page():
                if not self._merge_records(part, is_first, is_handover):
                    return False
        return True

    def _merge_records(self, part: Part, is_first: bool, is_handover: bool) -> bool:
        partition = part.partition
        records = part.records
        uses = part.uses or bytes(len(records) >> 1)
        if not is_first and partition in self.taken_whole:
            uses = uses.translate(_AT_LEAST_ONE)
        now_ms = self.port.now_ms
        announce = self.fresh if self.has_hints() else None
        number = 0
        while True:
            number = self.refill.merge_unknown(partition, records, uses, number, is_first, now_ms, announce)
            if number == len(uses):
                return True
            key, sent = records[2 * number : 2 * number + 2]
            try:
                self._merge_record(partition, key, sent, uses[number], is_first, is_handover)
            except OutOfMemory:
                self.did_not_fit += 1
                return False
            except DynacacheError as error:
                self.left_out += 1
                self.port.note("transfer.left_out", "warning", partition=partition, reason=str(error))
            number += 1

    def _merge_record(
        self, partition: int, key: bytes, sent: bytes, uses: int, is_first: bool, is_handover: bool
    ) -> None:
        if not is_first and self.store.absence.doubts(partition, key, sent):
            return
        record = self.fresh(partition, key, sent)
        if record is None:
            return
        if self.store.store.may_evict(partition, key):
            outcome = self._store_evictable(partition, key, record, self.port.now_ms, uses)
        else:
            outcome = self._store_noeviction(partition, key, record, is_handover)
        if outcome != TAKEN:
            self.taken_whole.discard(partition)
            self.no_room += is_first
            self.refused += outcome == REFUSED

    def _store_noeviction(self, partition: int, key: bytes, record: bytes, is_handover: bool) -> int:
        """Return or raise as ``merge_cold``."""
        try:
            self.store.merge(partition, key, record, self.port.now_ms)
        except OutOfMemory:
            if is_handover:
                raise
            self.store.absence.note_declined(partition, key)
            return self.store.merge_cold(partition, key, record, self.port.now_ms)
        return TAKEN

    def _store_evictable(self, partition: int, key: bytes, record: bytes, now_ms: int, uses: int) -> int:
        """Return or raise as ``merge_cold``."""
        try:
            return self.refill.merge(partition, key, record, now_ms, uses)
        except OutOfMemory:
            if self.store.peek(partition, key) is None:
                raise
            # Together with the versions held here, it can exceed its namespace's share for good.
            self.store.absence.evict(partition, key)
            self.store.absence.inherit_watermark(partition, read_times(record)[0] + 1)
            return REFUSED

    def take_watermark(self, part: Part, begun: PartialTransfer) -> Iterator[int]:
        """Return the walk that follows a partition's last part. The source does not count until it has ended.

        The watermark rises first, so that nothing older can arrive behind the walk.
        """
        if part.watermark:
            self.store.absence.inherit_watermark(part.partition, part.watermark)
            if begun.complete and not part.equal:
                yield from self.refill.evict_unlisted(part.partition, part.watermark, begun.listed, part.skipped or ())
