"""Operations that look before they write: conditions, previous values, deletes, touches, increments, appends.

What: ``Conditional`` reads a quorum first where the operation needs to know more than this node holds, then decides and
writes in one step of this node (``minting``). Changes of a key that a complete replica holds here skip the read,
unless this node lags. At the strict levels every write reads first, to supersede all that was acknowledged
before it. A touch asks a quorum of the owners themselves: a copy that is cut off must not give a longer life to a
version that was superseded elsewhere, because that version would be found again when its successor has expired without
a trace. Whoever would take the last member of a collection asks whether there are more: a change may have been lost on
its way here and a later one have come, and the tombstone would end what the lost one had added.

Invariant: the decision and the minting happen in one turn with nothing in between, so two such operations at one
coordinator never both see the same state. Two coordinators may both decide yes (below level ``strong``); both versions
then exist as siblings and the winner is the same everywhere. A condition is refused, definitely, when the read could
not be completed.

Why: a delete without a version competes by time (a blind tombstone), as a set
does: its coordinator and a whole quorum may have evicted, or never got, an older value that another owner holds still,
and that must not come back.
"""

from functools import partial

import attrs

from dynacache.cluster.placement.partitions import fingerprint, partition_of_key
from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.read.operation import STRICT_LEVELS, ReadOperation
from dynacache.coordinator.read.reader import Reader
from dynacache.coordinator.read.reply import Concluded
from dynacache.coordinator.read.sessions import has_seen
from dynacache.coordinator.shared import Shared
from dynacache.coordinator.update.collection_calls import only_adds
from dynacache.coordinator.update.fills import parse_fill
from dynacache.coordinator.update.minting import Minter, Prepared
from dynacache.coordinator.update.sliced_calls import InParts, later, waits_until
from dynacache.coordinator.write.group import BULK_BYTES
from dynacache.coordinator.write.writer import Writer
from dynacache.datatypes.members import NotYet, Operate
from dynacache.errors import DynacacheError, InvalidContext, NotEnoughReplicas, NotReady
from dynacache.events import ConnectionId
from dynacache.types import Level, WriteCondition
from dynacache.versioning import packed
from dynacache.versioning.actors import active_since
from dynacache.versioning.collected import is_emptied
from dynacache.versioning.context import parse_context
from dynacache.wire.messages import CALL, DELETE, DONE, FLAG_APPEND, FLAG_PREVIOUS, INCREMENT, SET, TOUCH

__all__ = ["Conditional", "level_of_read", "may_be_blind", "needs_read", "prepare"]


def prepare(shared: Shared, request: Request) -> Prepared:
    """Return a write with what it names parsed. Raises errors of the tree."""
    prepared = Prepared(request, partition_of_key(request.key, shared.partition_shift))
    if request.context is not None:
        prepared.context = parse_context(request.context, fingerprint(request.key))
    if request.fill is not None:
        prepared.fill = parse_fill(shared, request.key, request.fill)
        prepared.context = prepared.fill.context
    if prepared.context and active_since(prepared.context.clock) >> 16 > shared.now_ms + shared.clock.max_skew_ms:
        raise InvalidContext("the version is dated ahead of this node's clock")
    return prepared


def _is_conditional(request: Request) -> bool:
    return bool(request.condition or request.flags & (FLAG_PREVIOUS | FLAG_APPEND)) or request.fill is not None


def _overwrites(request: Request) -> bool:
    """Return whether a request is a plain set or delete, which a client may retry."""
    return request.operation in (SET, DELETE) and not _is_conditional(request)


def needs_read(writer: Writer, prepared: Prepared, route: Route) -> bool:
    """Tell whether a write must know more than this node holds."""
    request = prepared.request
    if _is_conditional(request):
        return True
    if request.level in STRICT_LEVELS and len(route.readers) > 1:
        return True
    if request.operation in (SET, TOUCH):
        return request.operation == TOUCH
    if writer.shared.is_lagging and request.level != Level.ONE:
        return True
    held = writer.held(route, prepared.partition, request.key)
    if held is None:
        return not route.is_alone
    if not route.complete or packed.is_partial(held):
        return True
    adds_up = request.operation in (CALL, INCREMENT)
    if adds_up and is_emptied(held):
        return not route.is_alone
    return adds_up and request.seen is not None and not has_seen(held, request.seen)


def may_be_blind(prepared: Prepared, record: bytes | None) -> bool:
    """Tell whether a write may act without having read, on top of a record.

    An unconditional delete may: its tombstone then competes by time. So may a fill, which yields to all that it has not
    seen, and, at level one, what only adds to a counter or collection, but not on top of changes of a collection not
    known. At level one a node that holds a collection may also take the last member that it knows of, and go on with
    the emptied collection, to which a sloppy quorum may add as well; it may not put a counter in its place.
    """
    request = prepared.request
    if request.condition != WriteCondition.NONE or request.flags & FLAG_PREVIOUS:
        return False
    if request.operation == DELETE or request.fill is not None:
        return True
    if record is not None and packed.is_partial(record):
        return False
    if is_emptied(record):
        is_allowed = request.level == Level.ONE or (request.level == Level.QUORUM and only_adds(request))
        return is_allowed and request.operation == CALL
    if request.level != Level.ONE:
        return False
    return prepared.confirms or only_adds(request)


def level_of_read(request: Request) -> Level:
    """Return the level of the read before a write."""
    if request.operation == TOUCH and request.level != Level.ALL:
        return Level.STRICT_QUORUM
    if request.level == Level.ALL and request.operation in (SET, INCREMENT, CALL) and not _is_conditional(request):
        return Level.STRICT_QUORUM  # a replica that is still receiving its data takes writes, but answers no read
    return Level.QUORUM if request.level == Level.ONE else Level(request.level)


@attrs.define(eq=False)
class _Reading:
    """One request waiting for its read."""

    conditional: "Conditional"
    connection: ConnectionId
    asked: Prepared

    def prepared(self, operation: ReadOperation, outcome: Concluded) -> None:
        """Go on with the write."""
        self.conditional.resume(self.connection, self.asked, operation, outcome)


@attrs.define(eq=False)
class Conditional:
    """Writes that depend on what is there."""

    shared: Shared
    reader: Reader
    writer: Writer
    minter: Minter = attrs.field(init=False)
    parts: InParts = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Have somebody who mints, and somebody who remembers what takes several turns."""
        self.minter = Minter(self.shared, self.writer)
        self.parts = InParts(self.shared, self.start)

    def start(self, connection: ConnectionId, request: Request, rest: Operate | None = None) -> None:
        """Begin any write but the plain set, or go on with the rest of an operation. Raises errors of the tree; nothing
        was changed then."""
        shared = self.shared
        prepared = prepare(shared, request)
        prepared.rest = rest
        partition = prepared.partition
        route = shared.routes.route(partition)
        if not (route.coordinates and shared.clock_safe):
            raise NotReady("this node serves the key no more")
        self.writer.check(route, request.level)
        if self._seen(connection, request):
            return
        if request.fill is None and shared.key_order.has_read(connection, request.rid, level_of_read(request)):
            held = self.writer.held(route, partition, request.key)
            prepared.is_read = held is not None and not packed.is_partial(held)
        if not prepared.is_read and needs_read(self.writer, prepared, route):
            self._read(connection, prepared, route)
        else:
            self._apply(connection, prepared, route, self.writer.held(route, partition, request.key))

    def resume(
        self, connection: ConnectionId, prepared: Prepared, operation: ReadOperation, outcome: Concluded
    ) -> None:
        """Take the outcome of the read and write; errors go to the client."""
        request, shared = prepared.request, self.shared
        prepared.is_read = True
        prepared.blind = outcome.error is not None or outcome.degraded
        prepared.evicted = operation.forgotten_until()
        route = shared.routes.route(operation.partition)
        try:
            known = outcome.record or self.writer.held(route, operation.partition, request.key)
            if prepared.blind and not may_be_blind(prepared, known):
                raise outcome.error or NotEnoughReplicas("too few complete replicas answered to decide the condition")
            if operation.remaining_ms() < (-request.timeout_ms if prepared.blind else 0):
                raise NotEnoughReplicas("replicas answered too late; the write could have undone a later one")
            if not route.coordinates:
                raise NotReady("an owner of this key is back; this node no longer stands in for it")
            self.writer.check(route, request.level)
            self.minter.adopt(route, operation, outcome)
            if not prepared.blind:
                shared.key_order.note_read(connection, request.rid, operation.level)
            self._apply(connection, prepared, route, outcome.record)
        except DynacacheError as error:
            shared.fail(connection, request.rid, error)

    def _read(self, connection: ConnectionId, prepared: Prepared, route: Route) -> None:
        request, waiter = prepared.request, _Reading(self, connection, prepared)
        level, timeout_ms = level_of_read(request), request.timeout_ms
        self.reader.start(
            connection, request.rid, request.key, prepared.partition, route, level, timeout_ms, waiter=waiter
        )

    def _seen(self, connection: ConnectionId, request: Request) -> bool:
        operations = self.writer.operations
        if request.operation_id is None or not _overwrites(request):
            return False
        if request.operation == SET and (request.flags or request.seen):  # its reply describes the new version
            return False
        known = operations.recall(request.operation_id, request.key)
        return known and self.writer.repeat(connection, request.rid, request.key, request.level, request.timeout_ms)

    def _apply(self, connection: ConnectionId, prepared: Prepared, route: Route, record: bytes | None) -> None:
        """Decide and write. ``record`` is what the read merged, or what is held."""
        request, minter, partition = prepared.request, self.minter, prepared.partition
        minter.look(prepared, route, record)
        if not minter.holds(prepared):
            metadata = minter.metadata(prepared, route, prepared.record, written=False)
            reply = (DONE, request.rid, False)
            self.shared.effects.send(connection, reply if metadata is None else (*reply, metadata))
            return
        try:
            minted = minter.mint(prepared, route)
        except NotYet:
            request = attrs.evolve(request, until_s=waits_until(self.shared, request.until_s, request.timeout_ms))
            later(self.shared, connection, request.rid, partial(self.start, connection, request, prepared.rest))
            return
        if minter.ends_unsure(prepared, minted, route):
            prepared.confirms = True
            self._read(connection, prepared, route)
            return
        if minted.local is not None:
            self.writer.keep(route, partition, request.key, minted.local)
        if request.operation_id is not None and _overwrites(request):
            self.writer.operations.remember(request.operation_id, request.key)
        answer = self.parts.answer(connection, request, minted.reply, minted.rest)
        if minted.replica is None:
            self.shared.effects.send(*answer)
            return
        minter.tell(prepared, minted)
        if minted.rest is None and len(request.key) + len(minted.replica) <= BULK_BYTES:
            self.shared.key_order.finish(connection, request.rid)
        must_win = _overwrites(request) and request.context is None
        self.writer.replicate(
            route, partition, request.key, minted.replica, request.level, request.timeout_ms, answer, must_win
        )
