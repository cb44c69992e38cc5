"""Reads on behalf of anti-entropy.

``reconcile`` merges large collections with one peer, by sending each side only what it lacks
(``versioning.records.page_diff``). ``verify`` settles a value that is below another replica's watermark by a read of
all owners. If that fails, the next round of anti-entropy repeats it.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

import attrs

from dynacache.common.placement.partitions import partition_of_key
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.core.coordinator.read.reader import Reader
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.routes import Route
from dynacache.core.runtime.turn import NO_CLIENT, Turn
from dynacache.core.storage.changes import Repair
from dynacache.errors import DynacacheError
from dynacache.types import Level, NodeId

VERIFY_LIMIT: Final = 256
"""Values that a node verifies at a time."""

_TIMEOUT_MS: Final = 5_000


@attrs.define(eq=False)
class _Merges:
    """Collects the outcomes of some reads."""

    remaining: int
    finished: Callable[[list[bytes]], None]
    failed: list[bytes] = attrs.field(factory=list)

    def read_done(self, operation: ReadOperation, outcome: ReadResult) -> None:
        self.count(operation.key, has_failed=outcome.error is not None)

    def count(self, key: bytes, *, has_failed: bool) -> None:
        if has_failed:
            self.failed.append(key)
        self.remaining -= 1
        if not self.remaining:
            self.finished(self.failed)


@attrs.define(eq=False)
class Reconciler:
    """Starts the reads. It verifies each key only once at a time."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    reader: Reader
    _running: set[bytes] = attrs.field(factory=set)

    def reconcile(self, peer: NodeId, keys: list[bytes], finished: Callable[[list[bytes]], None]) -> None:
        """Merge large collections with a peer's. ``finished`` gets the keys that both may not hold in full now."""
        merges = _Merges(len(keys), finished)
        for key in keys:
            partition = partition_of_key(key, self.cluster.partition_shift)
            route = self._between(peer, self.cluster.routes.route(partition))
            try:
                self.reader.start(NO_CLIENT, 0, key, partition, route, Level.ALL, _TIMEOUT_MS, merges.read_done)
            except DynacacheError:
                merges.count(key, has_failed=True)

    def _between(self, peer: NodeId, route: Route) -> Route:
        """Return a route with two owners. Its reads need no third one, and finish when both hold the result."""
        pair = (self.cluster.node_id, peer)
        targets = tuple(each for each in route.others if each.node_id == peer)
        return attrs.evolve(
            route, readers=pair, owners=pair, owner_sets=(pair,), sources=targets, others=targets, spares=(), quorums={}
        )

    def verify(self, key: bytes) -> bool:
        """Fetch a value if a quorum confirms it, and evict it otherwise. Return False if too busy to try."""
        if len(self._running) >= VERIFY_LIMIT:
            return False
        self._read(key)
        return True

    def _read(self, key: bytes) -> None:
        if key in self._running:
            return
        partition = partition_of_key(key, self.cluster.partition_shift)
        route = self.cluster.routes.route(partition)
        if not route.is_owner:
            return
        self._running.add(key)
        try:
            self.reader.start(NO_CLIENT, 0, key, partition, route, Level.ALL, _TIMEOUT_MS, self._read_done)
        except DynacacheError:
            self._running.discard(key)

    def _read_done(self, operation: ReadOperation, outcome: ReadResult) -> None:
        """Store a confirmed record on which this replica abstained, if there is room."""
        self._running.discard(operation.key)
        partition = operation.partition
        has_abstained = self.cluster.node_id in operation.answers.watermarks
        if outcome.record is None or not has_abstained:
            return
        if not self.cluster.routes.route(partition).is_owner:
            return
        record = self.local.not_superseded(partition, operation.key, outcome.record)
        if record is not None:
            with suppress(DynacacheError), self.local.store.store.hooks.repairing(Repair.READ):
                self.local.store.merge_cold(partition, operation.key, record, self.turn.now_ms)
