"""Prunes long vector clocks in the background (``versioning.pruning``).

A replica that merges a record with a long clock reads the key from all owners. It picks a floor below every actor that
one of them may still use, so it has seen all that the pruned actors will ever write there. No request waits for this.
If an owner does not answer, a later write of the key tries again.

A coordinator also prunes the keys to which it has added a subtotal in a fault (``subtotals``), once it has caught up.
"""

from itertools import islice
from typing import Final

import attrs

from dynacache.common.features import SUMS_RETIRED_ACTORS
from dynacache.common.versioning.actors import FLOOR, active_since
from dynacache.common.versioning.layout import decode
from dynacache.common.wire.messages import DONE
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.coordinator.write.writer import Writer
from dynacache.core.datatypes.pruning import prune
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError
from dynacache.types import Level

_KEYS_LIMIT: Final = 64
"""Keys that one node prunes at a time."""

_TICK_BYTES: Final = 256 * 1024
"""The split keys of one tick end with the one that exceeds this."""

_TIMEOUT_MS: Final = 1_000


@attrs.define(eq=False)
class ClockPruner:
    """Prunes the keys in ``LocalStore.long_clocks`` and ``LocalStore.split_keys``."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    reader: Reader
    writer: Writer
    _reading: set[bytes] = attrs.field(factory=set)

    def tick(self) -> None:
        """Take some of the split keys, after the fault. Those with an absent owner go to the end of the queue."""
        waiting = self.local.split_keys
        if self.cluster.has_lost_peer or self.cluster.is_lagging or self.cluster.version not in SUMS_RETIRED_ACTORS:
            return
        room_bytes = _TICK_BYTES
        for key in list(islice(waiting, _KEYS_LIMIT - len(self._reading))):
            partition = waiting.pop(key)
            route = self.cluster.routes.route(partition)
            (waiting if route.is_owner and route.absent else self.local.long_clocks)[key] = partition
            room_bytes -= len(self.local.store.peek(partition, key) or b"")
            if room_bytes < 0:
                break

    def flush(self) -> None:
        """Start reading the keys noted in this turn."""
        while self.local.long_clocks:
            key, partition = self.local.long_clocks.popitem()
            is_busy = key in self._reading or len(self._reading) >= _KEYS_LIMIT
            if is_busy or not self._may_prune(partition):
                continue
            self._reading.add(key)
            try:
                route = self.cluster.routes.route(partition)
                self.reader.start(NO_CLIENT, 0, key, partition, route, Level.ALL, _TIMEOUT_MS, self._read_done)
            except DynacacheError:
                self._reading.discard(key)

    def _read_done(self, operation: ReadOperation, outcome: ReadResult) -> None:
        """Prune what the owners returned and replicate it."""
        partition = operation.partition
        key = operation.key
        record = outcome.record
        self._reading.discard(key)
        if record is None or packed.is_partial(record) or not self._may_prune(partition):
            return
        floor = min(map(_oldest_active, (record, *operation.answers.records.values())))
        has_old_actors = any(0 < created < floor for created, _ in decode(record).context)
        if floor > self.turn.clock.last:
            return
        try:
            sums_retired = self.cluster.version in SUMS_RETIRED_ACTORS
            pruned = prune(record, floor if has_old_actors else 0, sums_retired=sums_retired)
            if packed.same(pruned, record):
                return
            stored = self.local.merge(partition, key, pruned)
        except (DynacacheError, LookupError, TypeError, ValueError):  # no room, or a member that cannot be decoded
            return
        if stored is None:
            return
        self.turn.counters.clocks_pruned += 1
        route = self.cluster.routes.route(partition)
        reply = (NO_CLIENT, (DONE, 0, True))
        self.writer.replicate(route, partition, key, packed.wire(stored), Level.ONE, _TIMEOUT_MS, reply)

    def _may_prune(self, partition: int) -> bool:
        route = self.cluster.routes.route(partition)
        is_stable = route.is_owner and route.complete and not route.absent and len(route.owner_sets) == 1
        return is_stable and self.turn.state.clock_safe


def _oldest_active(record: bytes) -> int:
    """Return the creation time of the oldest actor that the holder of a record may still use."""
    clock = decode(record).context
    oldest = min([actor[0] for actor in clock if actor != FLOOR], default=0)
    return max(active_since(clock), oldest)
