"""Makes the quorum reads of writes that wait in ``slot_order``, so that they share one round trip.

A read serves only the requests that had arrived when it began. Its result is merged into the local record, and holds
while nothing but those requests changes that record, the route stays the same, and their timeout has not passed.
Otherwise a write reads again when it starts, as it does after a read that has failed or is not done yet.
"""

import math
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import attrs

from dynacache.common.placement.partitions import key_hash, partition_of_key
from dynacache.common.wire.messages import CALL, DELETE, INCREMENT, TRANSACT
from dynacache.common.wire.requests import ACCUMULATING, CHANGING_ONLY_TTL, IN_BATCH, KEY_AT, field_of
from dynacache.core.coordinator.dispatch.dispatcher import Dispatcher
from dynacache.core.coordinator.read.flags import FLAG_CREATE, FLAG_EXTEND
from dynacache.core.coordinator.read.operation import ReadOperation, ReadResult
from dynacache.core.coordinator.request.key_order import Queued
from dynacache.core.coordinator.request.parse import Request
from dynacache.core.coordinator.transaction.context import Read
from dynacache.core.coordinator.transaction.read_policy import carries_ttl, level_of_read, read_need
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.routes import Route
from dynacache.core.versioning.records.ttl_extension import lacks_mark
from dynacache.errors import DynacacheError
from dynacache.types import Level


@attrs.define(eq=False)
class EarlyRead:
    """The read of one key."""

    request: Request
    """The first write that needs it."""
    partition: int
    route: Route
    was_lagging: bool
    read: Read = attrs.field(factory=lambda: Read(confirms=False))
    until_s: float = -math.inf
    """Until when it may be used, once it has succeeded."""
    record_hash: int = 0
    """Identifies the local record for which it holds."""


EarlyReads = dict[bytes, EarlyRead]
"""By the key as it was sent."""


@attrs.frozen
class ReadAhead:
    """Starts early reads, and offers their results to transactions."""

    dispatcher: Dispatcher

    def start(self, connection: ConnectionId, writes: Iterable[Queued]) -> EarlyReads:
        """Read the keys for which these writes would probably have to wait."""
        reads: EarlyReads = {}
        for write in writes:
            with suppress(DynacacheError):  # the write gets its error when it starts
                for message in _operations(write):
                    self._plan(reads, write, message)
        with suppress(DynacacheError):
            for early in reads.values():
                self._send(connection, early)
        return reads

    @contextmanager
    def offering(self, reads: Iterable[EarlyRead]) -> Iterator[None]:
        """Let the writes that are served inside use those of the reads that still hold."""
        coalescer = self.dispatcher.coalescer
        offered = self.dispatcher.updater.context.early_reads
        coalescer.flush()  # other writes may have arrived after the reads began
        valid = list(filter(self._holds, reads))
        for early in valid:
            offered[early.request.key] = attrs.evolve(early.read, record=self._record(early))
        try:
            yield
            coalescer.flush()
        finally:
            offered.clear()
        for early in valid:
            early.record_hash = self._record_hash(early)

    def _plan(self, reads: EarlyReads, write: Queued, message: Message) -> None:
        """Add what one operation of a write needs to the read of its key."""
        dispatcher = self.dispatcher
        request = dispatcher.parser.parse(message, write.ticket.hops)
        partition = partition_of_key(request.key, dispatcher.cluster.partition_shift)
        route = dispatcher.cluster.routes.route(partition)
        if not route.is_owner or dispatcher.router.forwards_transaction(partition, write.ticket.hops):
            return
        held = dispatcher.local.store.peek(partition, request.key)
        marks = _needs_mark(request, held)
        key = message[KEY_AT]
        is_program = write.ticket.message[0] == TRANSACT
        if not (key in reads or is_program or marks or self._needs_read(request, route, held)):
            return
        read = reads.setdefault(key, EarlyRead(request, partition, route, dispatcher.cluster.is_lagging)).read
        read.level = max(read.level, level_of_read(request))
        if marks:
            read.markings = 1
        if is_program or request.operation in ACCUMULATING:
            read.flags |= FLAG_CREATE

    def _needs_read(self, request: Request, route: Route, held: bytes | None) -> bool:
        cluster = self.dispatcher.cluster
        may_empty_collection = request.operation == CALL and not request.only_adds
        return may_empty_collection or read_need(request, route, cluster, held, may_check=carries_ttl(request)).reads

    def _send(self, connection: ConnectionId, early: EarlyRead) -> None:
        read = early.read
        read.began_at = self.dispatcher.turn.clock.last
        self.dispatcher.reader.start(
            connection,
            early.request.rid,
            early.request.key,
            early.partition,
            early.route,
            read.level,
            early.request.timeout_ms,
            partial(self._finish, early),
            read.flags | FLAG_EXTEND if read.markings else read.flags,
        )

    def _finish(self, early: EarlyRead, operation: ReadOperation, outcome: ReadResult) -> None:
        if outcome.error is not None or outcome.degraded or not self._has_same_route(early):
            return
        if outcome.record is not None:
            try:
                self.dispatcher.local.adopt(early.route, early.partition, operation.key, outcome.record)
            except DynacacheError:
                return
            if self._record(early) is None:
                return
        early.read.evicted = operation.forgotten_until()
        early.read.unsettled = operation.unsettled_until()
        early.record_hash = self._record_hash(early)
        early.until_s = operation.deadline_s

    def _holds(self, early: EarlyRead) -> bool:
        has_begun_to_lag = self.dispatcher.cluster.is_lagging and not early.was_lagging
        if has_begun_to_lag or self.dispatcher.turn.now_s > early.until_s:
            return False
        return self._has_same_route(early) and self._record_hash(early) == early.record_hash

    def _has_same_route(self, early: EarlyRead) -> bool:
        return self.dispatcher.cluster.routes.route(early.partition) is early.route

    def _record(self, early: EarlyRead) -> bytes | None:
        return self.dispatcher.local.store.peek(early.partition, early.request.key)

    def _record_hash(self, early: EarlyRead) -> int:
        return key_hash(self._record(early) or b"")


def _operations(write: Queued) -> list[Message]:
    """Return an unchecked write as requests on single keys. A program needs the reads that deleting its keys would."""
    message = write.ticket.message
    if message[0] == TRANSACT and not field_of(message, "sliced"):
        return [(DELETE, write.rid, key, field_of(message, "level")) for key in write.keys]
    return [message] if message[0] in IN_BATCH else []


def _needs_mark(request: Request, held: bytes | None) -> bool:
    """Return whether a write may extend a TTL, so that a quorum must mark its key first."""
    if request.operation == INCREMENT and carries_ttl(request):
        return request.level != Level.ONE and held is not None and lacks_mark(held)
    return request.operation in CHANGING_ONLY_TTL
