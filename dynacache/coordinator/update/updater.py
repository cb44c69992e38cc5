"""The path of every read-modify-write request: load, apply, store, replicate.

1. Load the local record. If that is not enough (``read_policy``), read a quorum, merge the result, and load that.
2. Apply the operation (``operations``): check its condition and compute the new version.
3. Store the version on this node.
4. Replicate it. The client is answered when the consistency level is reached.

The last load and steps 2 and 3 run in one turn, so two updates at one coordinator never see the same state. Two
coordinators can both accept a conditional write; the versions become siblings with the same winner everywhere.

An atomic batch takes the same path with several updates. It stores nothing until every condition holds and there is
room for all versions. They share one timestamp, so of two concurrent batches the same one wins on every key.
"""

from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.dispatch.key_order import KeyOrder
from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.in_flight import InFlight
from dynacache.coordinator.key_events import KeyEvents
from dynacache.coordinator.local_store import LocalStore
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.read.leases import Leases
from dynacache.coordinator.read.operation import FLAG_EXTEND, FLAG_UPDATE, Concluded, ReadOperation
from dynacache.coordinator.read.reader import Reader
from dynacache.coordinator.read.sessions import mark_of
from dynacache.coordinator.turn import Turn
from dynacache.coordinator.update.operations import Change, Operations, Update
from dynacache.coordinator.update.read_policy import always_reads, is_enough, level_of_read, may_be_blind, overwrites
from dynacache.coordinator.update.sliced_calls import InParts
from dynacache.coordinator.write.group import BULK_BYTES
from dynacache.coordinator.write.writer import Writer
from dynacache.datatypes.members import NotYet, Operate
from dynacache.errors import DynacacheError, InvalidRequest, NotEnoughReplicas, NotReady
from dynacache.events import ConnectionId, Message
from dynacache.types import KeyChange
from dynacache.versioning import packed
from dynacache.versioning.collected import is_emptied
from dynacache.versioning.extension import lacks_mark
from dynacache.wire.messages import BATCH_LIMIT_BYTES, BATCHED, CALL, DELETE, SET, TOUCH

_READS_LIMIT: Final = 3
"""Quorum reads for one touch. It reads again if the key was written while it waited."""


@dataclass(eq=False, slots=True)
class Job:
    """One client message: a single update, or a batch whose updates share a partition, level and timeout."""

    connection: ConnectionId
    rid: int
    updates: list[Update]
    is_batch: bool = False
    has_session: bool = False
    reads: dict[Update, tuple[ReadOperation, Concluded]] = field(default_factory=dict)
    reads_left: int = 0
    until_s: float = 0.0
    """The deadline of a batch that waits for a sorted view."""


@dataclass(eq=False, slots=True)
class Updater:
    """Runs all writes except the plain set. Errors raised to the caller mean that nothing was changed."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    key_order: KeyOrder
    key_events: KeyEvents
    operations: Operations
    reader: Reader
    writer: Writer
    parts: InParts = field(init=False)
    leases: Leases = field(init=False)

    def __post_init__(self) -> None:
        self.parts = InParts(self.turn, self.in_flight, self.start)
        self.leases = Leases(self.turn, self.local)

    def start(self, connection: ConnectionId, request: Request, rest: Operate | None = None) -> None:
        """Run a single update, or the next slice of one."""
        update = self.operations.prepare(request)
        update.rest = rest
        route = self.cluster.routes.route(update.partition)
        if not (route.coordinates and self.turn.clock_safe):
            raise NotReady("this node no longer serves the key")
        self.writer.check(route, request.level)
        if request.operation_id is None or not self._repeat(connection, update, route):
            self.run(Job(connection, request.rid, [update]), route)

    def run(self, job: Job, route: Route) -> None:
        """Run a job whose consistency level can be reached on ``route``."""
        unread = [update for update in job.updates if not self._load(job, update, route)]
        if unread:
            self._read(job, unread, route)
        else:
            self._apply(job, route)

    def _repeat(self, connection: ConnectionId, update: Update, route: Route) -> bool:
        """Answer a retried set or delete without creating another version, unless its reply describes that version."""
        request = update.request
        if not overwrites(request) or (request.operation == SET and (request.flags or request.seen)):
            return False
        return self.writer.operations.recall(request.operation_id or b"", request.key) and self.writer.repeat(
            connection, request.rid, request.key, update.partition, route, request.level, request.timeout_ms
        )

    # Load

    def _load(self, job: Job, update: Update, route: Route) -> bool:
        """Load the local record. Return False if a quorum must be read first."""
        request = update.request
        must_read = always_reads(request, route, self.cluster.is_lagging)
        # An earlier request of the same pipeline may have read the key for this one too.
        read_level = 0 if job.is_batch or update.fill else self.key_order.read_level(job.connection, job.rid)
        was_read = read_level > 0 and read_level >= level_of_read(request)
        if must_read and not was_read:
            return False
        update.held = held = self.local.load(route, update.partition, request.key)
        update.is_read = was_read and held is not None and not packed.is_partial(held)
        return update.is_read or (not must_read and is_enough(request, route, held))

    def _read(self, job: Job, updates: list[Update], route: Route) -> None:
        job.reads_left = len(updates)
        for update in updates:
            request, then = update.request, partial(self._read_done, job, update)
            flags = FLAG_UPDATE | FLAG_EXTEND if request.operation == TOUCH else FLAG_UPDATE
            terms = level_of_read(request), request.timeout_ms, then, flags
            update.reads += 1
            self.reader.start(job.connection, job.rid, request.key, update.partition, route, *terms)

    def _read_done(self, job: Job, update: Update, operation: ReadOperation, outcome: Concluded) -> None:
        job.reads[update] = operation, outcome
        job.reads_left -= 1
        if job.reads_left:
            return
        try:
            for each, read in job.reads.items():
                self._accept_read(each, *read)
            self._reload(job)
        except DynacacheError as error:
            self.turn.fail(job.connection, job.rid, error)

    def _accept_read(self, update: Update, operation: ReadOperation, outcome: Concluded) -> None:
        """Raise unless the update may go ahead after this read."""
        request = update.request
        update.is_read, update.evicted = True, operation.forgotten_until()
        update.blind = outcome.error is not None or outcome.degraded
        if update.blind:
            route = self.cluster.routes.route(update.partition)
            known = outcome.record or self.local.load(route, update.partition, request.key)
            if not may_be_blind(request, known, update.confirms):
                raise outcome.error or NotEnoughReplicas("too few complete replicas answered to decide the condition")
        if operation.remaining_ms() < (-request.timeout_ms if update.blind else 0):
            raise NotEnoughReplicas("replicas answered too late; the write could have undone a later one")

    def _reload(self, job: Job) -> None:
        """After a wait, merge what was read into the local records, load them, and go on."""
        first, local = job.updates[0], self.local
        partition, route = first.partition, self.cluster.routes.route(first.partition)
        if not route.coordinates:
            raise NotReady("this node is no longer an owner or a fallback node for the key")
        self.writer.check(route, first.request.level)
        for update in job.updates:
            key, record = update.request.key, job.reads[update][1].record if update in job.reads else None
            if job.is_batch:  # the key may have been written or invalidated while the other reads ran
                record = record and local.not_superseded(partition, key, record)
                record = record and local.store.invalidation.left(key, record)
            if record is not None:
                local.adopt(route, partition, key, record)
            update.record, update.held = record, local.load(route, partition, key)
        if not job.is_batch and not first.blind:
            self.key_order.note_read(job.connection, job.rid, level_of_read(first.request))
        self._apply(job, route)

    # Apply

    def _apply(self, job: Job, route: Route) -> None:
        operations, updates = self.operations, job.updates
        refused = [position for position, update in enumerate(updates) if not operations.holds(update)]
        if refused:
            self.leases.release(updates[0].request)
            reply = self._batch_reply(job, refused, []) if job.is_batch else operations.refusal(updates[0], route)
            self.turn.effects.send(job.connection, reply)
            return
        if unmarked := [update for update in updates if _extends_unmarked(update, route)]:
            if any(update.reads >= _READS_LIMIT for update in unmarked):
                raise NotEnoughReplicas("touch: the replicas have not agreed on the key's version yet")
            self._read(job, unmarked, route)
            return
        if job.is_batch:
            self._stamp(updates)
        changes, unsure = [], []
        for update in updates:
            try:
                change = operations.apply(update, route)
            except NotYet:
                self._defer(job)
                return
            changes.append(change)
            # Before a collection is deleted for being empty, ask whether this replica missed an addition.
            if update.request.operation == CALL and not update.is_read and is_emptied(change.stored):
                unsure.append(update)
        if job.is_batch and any(change.rest is not None for change in changes):
            raise InvalidRequest("batch: an operation would change too many members at once; send it outside the batch")
        if unsure and not route.is_alone:
            for update in unsure:
                update.confirms = True
            self._read(job, unsure, route)
        elif job.is_batch:
            self._commit_batch(job, changes, route)
        else:
            self._commit(job.connection, updates[0], changes[0], route)

    def _stamp(self, updates: list[Update]) -> None:
        """Give a batch a timestamp that no other node would choose, because a tie would be decided key by key."""
        clock, nodes = self.turn.clock, self.cluster.routes.placement.preference(updates[0].partition)
        if self.cluster.node_id in nodes:
            clock.last += (nodes.index(self.cluster.node_id) - clock.last) % len(nodes)
        time = self.turn.timestamp()
        for update in updates:
            update.time = time

    def _defer(self, job: Job) -> None:
        """Try again in a later turn, when the sorted view that an operation needs may be ready."""
        first = job.updates[0]
        job.until_s = self.in_flight.retry_deadline_s(job.until_s or first.request.until_s, first.request.timeout_ms)
        if job.is_batch:
            retry = partial(self._reload, job)
        else:
            retry = partial(self.start, job.connection, replace(first.request, until_s=job.until_s), first.rest)
        self.in_flight.defer(job.connection, job.rid, retry)

    # Store and replicate

    def _commit(self, connection: ConnectionId, update: Update, change: Change, route: Route) -> None:
        request, record = update.request, change.replicated
        is_overwrite = overwrites(request)
        if change.stored is not None:
            self.local.put(route, update.partition, request.key, change.stored)
        if request.lease is not None:
            self.leases.release(request)
        if is_overwrite and request.operation_id is not None:
            self.writer.operations.remember(request.operation_id, request.key)
        answer = self.parts.answer(connection, request, change.reply, change.rest)
        if record is None:
            self.turn.effects.send(*answer)
            return
        self._publish(update, change)
        if change.rest is None and len(request.key) + len(record) <= BULK_BYTES:
            self.key_order.finish(connection, request.rid)
        must_win = is_overwrite and request.context is None
        self.writer.replicate(
            route, update.partition, request.key, record, request.level, request.timeout_ms, answer, must_win
        )

    def _commit_batch(self, job: Job, changes: list[Change], route: Route) -> None:
        size = sum(len(change.replicated or b"") for change in changes)
        if size > BATCH_LIMIT_BYTES:
            raise InvalidRequest(f"batch: its values take {size} bytes together, expected at most {BATCH_LIMIT_BYTES}")
        partition, request = job.updates[0].partition, job.updates[0].request
        pairs = list(zip(job.updates, changes, strict=True))
        self.local.put_all(route, partition, [(each.request.key, new.stored) for each, new in pairs if new.stored])
        payload: list[bytes] = []
        for update, change in pairs:
            if change.replicated is not None:
                payload += (update.request.key, change.replicated)
                self._publish(update, change)
        answer = job.connection, self._batch_reply(job, None, [[each.reply[0], *each.reply[2:]] for each in changes])
        if sum(map(len, payload)) <= BULK_BYTES:
            self.key_order.finish(job.connection, job.rid)
        if payload:
            self.writer.replicate_batch(route, partition, payload, request.level, request.timeout_ms, answer)
        else:
            self.turn.effects.send(*answer)

    def _batch_reply(self, job: Job, refused: list[int] | None, replies: list[Message]) -> Message:
        reply = (BATCHED, job.rid, refused, replies)
        return (*reply, {"v": mark_of(self.turn, None)}) if job.has_session else reply

    def _publish(self, update: Update, change: Change) -> None:
        """Emit the key event. Removing a collection's last member is a delete; deleting an absent key is no event."""
        operation, key = update.request.operation, update.request.key
        if not self.key_events.subscriptions or operation == TOUCH:
            return
        if operation == CALL and change.stored is not None and not packed.is_collected(change.stored):
            self.key_events.happened(KeyChange.DELETE, key)
        elif operation != DELETE:
            self.key_events.happened(KeyChange.SET, key)
        elif (update.found or update.blind) and not change.spares_value:
            self.key_events.happened(KeyChange.DELETE, key)


def _extends_unmarked(update: Update, route: Route) -> bool:
    """Return whether a touch has found a version that its read did not mark (``versioning.extension``)."""
    if update.request.operation != TOUCH or route.is_alone:
        return False
    return update.record is not None and lacks_mark(update.record)
