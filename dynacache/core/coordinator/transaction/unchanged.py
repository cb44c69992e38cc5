"""Answers a write that has changed nothing, such as a refused ``add`` or the removal of a member that is gone.

It has nothing to replicate. But the write that made it needless may still be under way, and with local reads the
caller's next read would then contradict the answer. So the other owners are first asked for the keys that have changed
recently. That read travels behind this node's own writes, carries no value, and repairs an owner that is behind.

Its outcome does not matter. After the replica timeout, every owner has a write or is marked as lagging.
"""

from collections.abc import Iterable

import attrs

from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.core.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.coordinator.write.write import Answer
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.versioning.records import packed
from dynacache.errors import Overloaded
from dynacache.types import Level


@attrs.define(eq=False)
class _HeldAnswer:
    turn: Turn
    answer: Answer
    holds: int = 1

    def read_done(self, operation: ReadOperation, outcome: ReadResult) -> None:
        self.release()

    def release(self) -> None:
        self.holds -= 1
        if not self.holds:
            self.turn.effects.send(*self.answer)


def answer_when_in_every_zone(
    reader: Reader, partition: int, keys: Iterable[bytes], timeout_ms: int, answer: Answer
) -> None:
    """Send an answer once the other owners have the recent changes of some keys."""
    route = reader.cluster.routes.route(partition)
    patience_ms = min(reader.settings.replica_timeout_ms, timeout_ms // 3)
    held = _HeldAnswer(reader.turn, answer)
    for key in keys:
        if _may_be_under_way(reader, partition, key):
            held.holds += 1
            try:
                reader.start(NO_CLIENT, 0, key, partition, route, Level.ALL, patience_ms, held.read_done)
            except Overloaded:  # the answer is right without the read
                held.release()
    held.release()


def _may_be_under_way(reader: Reader, partition: int, key: bytes) -> bool:
    record = reader.local.store.peek(partition, key)
    if record is None:
        return False
    age_ms = reader.turn.now_ms - milliseconds(packed.time_of(record))
    return age_ms < reader.settings.replica_timeout_ms
