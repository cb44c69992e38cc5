"""The fast path for a plain get at level ``one`` whose local replica is still being filled.

A restarted node gets its full share of the reads at once, and must ask a peer about each. As general reads they would
leave a busy node no time for its state transfer.

It asks one peer. A single live value settles the read, and so does the answer that the key may have been evicted,
unless a probe is due (``probes``). After any other answer it continues as a ``ReadOperation``.
"""

from contextlib import suppress
from typing import Any

import attrs

from dynacache.common.versioning.layout import KIND_AT
from dynacache.common.wire.messages import MISS, PAYLOAD_FLAGS, VALUE
from dynacache.core.coordinator.read.batch import FastItem, Item, ReadBatch
from dynacache.core.coordinator.read.operation import ReadOperation
from dynacache.core.datatypes.reading import read
from dynacache.core.storage.changes import Repair
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError


@attrs.define(eq=False)
class WarmingBatch(ReadBatch):
    """A ``READ`` in which the local records count toward no level."""

    def _take(self, items: list[Item], answers: list[object]) -> None:
        for item, answer in zip(items, answers, strict=True):
            if isinstance(item, ReadOperation) or not self.turn.attempt(self._settle, item, answer):
                self._continue(item, ReadOperation.answered, answer)

    def _as_answer(self, record: bytes) -> object:
        return [packed.wire(record)]

    def _settle(self, item: FastItem, answer: Any) -> bool:
        """Act on a usual answer and return True, or do nothing."""
        _, _, key, own, _, partition, _, _ = item
        store = self.local.store
        if partition not in store.warming or store.peek(partition, key) != own:
            return False
        if own is not None:
            return answer is True and self._hit(item, own)
        if type(answer) is int:
            self._miss(item, evicted=answer)
            return True
        if type(answer) is not bytes or not packed.is_well_formed(answer):
            return False
        record = packed.strip_local(answer)
        if store.absence.doubts(partition, key, record) or not self._hit(item, record):
            return False
        # Only reads of this replica count as uses, which the other owners hear of.
        with suppress(DynacacheError), store.store.hooks.repairing(Repair.READ):
            self.local.merge(partition, key, record)
        return True

    def _hit(self, item: FastItem, record: bytes) -> bool:
        """Reply and return True if a record is one valid value without a sliding TTL."""
        connection, rid, key = item[:3]
        turn = self.turn
        if record[KIND_AT] != packed.VALUE:
            return False
        view = read(record, turn.now_ms)
        is_valid = self.local.store.invalidation.without_invalidated(key, record) is record
        if not view.found or not is_valid or view.flags & packed.SLIDING:
            return False
        turn.count_hit(key)
        turn.reply_bytes += len(record)
        turn.effects.send(connection, (VALUE, rid, view.flags & PAYLOAD_FLAGS, view.payload))
        return True

    def _miss(self, item: FastItem, evicted: int) -> None:
        connection, rid, key, _, _, partition, level, _ = item
        probes = self.read_batcher.warming_probes
        if probes.is_due(self.turn.counters):
            operation = self._operation(item)
            operation.callback = probes.counted(self.turn, operation.callback)
            self._continue(operation, ReadOperation.answered, evicted)
        else:
            self.turn.effects.send(connection, (MISS, rid, self._note_miss(key, partition, level, max(0, evicted))))
