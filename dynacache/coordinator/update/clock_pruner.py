"""Prunes long vector clocks in the background (``versioning.pruning``).

A replica that merges a record with a long clock reads the key from all owners. It picks a floor below every actor that
one of them may still use, so it has seen all that the pruned actors will ever write there. No request waits for this.
If an owner does not answer, a later write of the key tries again.
"""

import attrs

from dynacache.coordinator.read.operation import ReadOperation
from dynacache.coordinator.read.reader import Reader
from dynacache.coordinator.read.reply import Concluded
from dynacache.coordinator.read.sliding_ttl import NOBODY
from dynacache.coordinator.shared import Shared
from dynacache.coordinator.write.writer import Writer
from dynacache.datatypes.pruning import prune
from dynacache.errors import DynacacheError
from dynacache.types import Level
from dynacache.versioning import packed
from dynacache.versioning.actors import FLOOR, active_since
from dynacache.versioning.layout import decode
from dynacache.wire.messages import DONE

__all__ = ["ClockPruner"]

_KEYS_LIMIT = 64
"""Keys that one node prunes at a time."""

_TIMEOUT_MS = 1_000


@attrs.define(eq=False)
class ClockPruner:
    """Prunes the keys in ``Shared.long_clocks``."""

    shared: Shared
    reader: Reader
    writer: Writer
    _reading: set[bytes] = attrs.field(factory=set)

    def flush(self) -> None:
        """Start reading the keys noted in this turn."""
        shared = self.shared
        while shared.long_clocks:
            key, partition = shared.long_clocks.popitem()
            if key in self._reading or len(self._reading) >= _KEYS_LIMIT or not self._may_prune(partition):
                continue
            self._reading.add(key)
            try:
                route = shared.routes.route(partition)
                self.reader.start(NOBODY, 0, key, partition, route, Level.ALL, _TIMEOUT_MS, waiter=self)
            except DynacacheError:
                self._reading.discard(key)

    def prepared(self, operation: ReadOperation, outcome: Concluded) -> None:
        """Prune what the owners returned and replicate it."""
        shared, partition, key, record = self.shared, operation.partition, operation.key, outcome.record
        self._reading.discard(key)
        if record is None or packed.is_partial(record) or not self._may_prune(partition):
            return
        floor = min(map(_oldest_active, (record, *operation.records.values())))
        if not any(0 < birth < floor for birth, _ in decode(record).context) or floor > shared.clock.last:
            return
        try:
            pruned = prune(record, floor)
            if packed.same(pruned, record) or (held := shared.merge(partition, key, pruned)) is None:
                return
        except (DynacacheError, LookupError, TypeError, ValueError):  # no room, or a member that cannot be decoded
            return
        shared.counters.clocks_pruned += 1
        shared.counters.siblings_resolved += max(0, shared.sibling_count(record) - shared.sibling_count(pruned))
        route, reply = shared.routes.route(partition), (NOBODY, (DONE, 0, True))
        self.writer.replicate(route, partition, key, packed.wire(held), Level.ONE, _TIMEOUT_MS, reply)

    def _may_prune(self, partition: int) -> bool:
        shared = self.shared
        route = shared.routes.route(partition)
        is_stable = route.is_owner and route.complete and not route.absent and len(route.owner_sets) == 1
        return is_stable and shared.clock_safe and shared.cluster_version >= 2


def _oldest_active(record: bytes) -> int:
    """Return the birth of the oldest actor that the holder of a record may still use."""
    clock = decode(record).context
    return max(active_since(clock), min([actor[0] for actor in clock if actor != FLOOR], default=0))
