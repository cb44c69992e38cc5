"""Several writes to keys of one partition, done as one: all of them or none.

What: a ``BATCH`` carries sets, deletes, touches, increments and changes of collections. Where one of them must know
more than this node holds, a quorum is read for its key first; when all reads have ended, one turn judges every request,
mints every version, stores them all and sends them on in one message to each replica (``batch_group``).

Invariants: nothing is stored before every condition was found to hold, every version was minted, and there is room for
all of them together. A batch that is refused has changed nothing, and its answer says which requests did not hold. All
keys are different and lie in one partition: keys with the same hash tag do (``cluster.placement.partitions``).

What is promised is as much as one coordinator can promise below level ``strong``: whoever takes the batch takes it
whole, so that readers of one copy see all of it or nothing. Two sides of a partition may both apply theirs; versions
then merge key by key, as those of single writes do, and since all of a batch have one time, the same of two batches
wins for every key that both have set. What repair brings to a copy that missed a batch comes key by key.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

import attrs

from dynacache.coordinator.dispatch.forward import Forwarder, needs_first_owner
from dynacache.coordinator.dispatch.key_order import FORWARDED, WRITING, keys_of
from dynacache.coordinator.dispatch.requests import NO_STRONG_LEVEL, Request
from dynacache.coordinator.read.operation import ReadOperation
from dynacache.coordinator.read.reply import Concluded
from dynacache.coordinator.read.sessions import follow, mark_of
from dynacache.coordinator.update.conditional import Conditional, level_of_read, may_be_blind, needs_read, prepare
from dynacache.coordinator.update.minting import Minted, Prepared
from dynacache.coordinator.update.sliced_calls import later, waits_until
from dynacache.coordinator.write.batch_group import replicate
from dynacache.coordinator.write.group import BULK_BYTES
from dynacache.datatypes.members import NotYet
from dynacache.errors import DynacacheError, InvalidRequest, LevelNotAvailable, NotEnoughReplicas, NotReady
from dynacache.events import ConnectionId, Message
from dynacache.namespaces.names import without_factor
from dynacache.types import Level
from dynacache.versioning.marks import parse_mark
from dynacache.wire.messages import BATCH_LIMIT_BYTES, BATCH_LIMIT_COUNT, BATCHED, CALL, INCREMENT

__all__ = ["Batcher"]

_RID = 0
"""What stands for the request id of the requests in a batch, which have none."""
_BUILDING = (CALL, INCREMENT)
"""What builds on what is there, so that a session must have it here first."""


@attrs.define(eq=False)
class _Batch:
    """One batch while its reads are under way."""

    batcher: "Batcher"
    connection: ConnectionId
    rid: int
    level: int
    timeout_ms: int
    requests: list[Prepared]
    is_of_session: bool = False
    left: int = 0
    """Reads that have not ended."""
    is_over: bool = False
    until_s: float = 0.0
    """When its client gives up, if it had to be tried again."""
    read: dict[int, tuple[ReadOperation, Concluded]] = attrs.field(factory=dict)
    """By the place of the request."""

    def answer(self, refused: list[int] | None, answers: list[Any]) -> Message:
        """Return the message for the client."""
        reply: Message = (BATCHED, self.rid, refused, answers)
        return (*reply, {"v": mark_of(self.batcher.conditional.shared, None)}) if self.is_of_session else reply


@attrs.define(eq=False)
class _Reading:
    """One request of a batch waiting for its read."""

    batch: _Batch
    place: int

    def prepared(self, operation: ReadOperation, outcome: Concluded) -> None:
        """Go on when this was the last read."""
        batch = self.batch
        batch.read[self.place] = operation, outcome
        batch.left -= 1
        if not batch.left and not batch.is_over:
            batch.batcher.resume(batch)


@attrs.define(eq=False)
class Batcher:
    """Serves BATCH. ``read_request`` checks one request as the gate does: (message, hops) to the message with its key
    as nodes know it, and the request."""

    conditional: Conditional
    forwarder: Forwarder
    read_request: Callable[[Message, int], tuple[Message, Request]]

    def serve(self, connection: ConnectionId, message: Message, hops: int, follows: bool) -> None:
        """Begin a batch or forward it; always forward one that ``follows`` a forwarded request. Raises
        ``DynacacheError`` with nothing changed."""
        shared = self.conditional.shared
        rid, items, level, timeout_ms, seen = _fields(message)
        read = [self.read_request((item[0], _RID, *item[1:]), hops) for item in items]
        requests = [request for _, request in read]
        level = level or max(request.level for request in requests)
        timeout_ms = timeout_ms or shared.settings.write_timeout_ms
        if level == Level.STRONG:
            raise LevelNotAvailable(NO_STRONG_LEVEL)
        if not 0 < level < Level.STRONG or timeout_ms > shared.settings.longest_timeout_ms:
            expected = f"levels 1 to {int(Level.ALL)} and at most {shared.settings.longest_timeout_ms} ms"
            raise InvalidRequest(f"batch: got level {level} and {timeout_ms} ms, expected {expected}")
        requests = [
            attrs.evolve(each, level=level, timeout_ms=timeout_ms, seen=seen if each.operation in _BUILDING else None)
            for each in requests
        ]
        prepared = [prepare(shared, request) for request in requests]
        _check_keys(prepared)
        route = shared.routes.route(prepared[0].partition)
        defers = any(map(needs_first_owner, requests)) and self.forwarder.earlier_owners(prepared[0].partition, hops)
        if follows or defers or not route.coordinates:
            placed = [(item[0], *item[2:]) for item, _ in read]
            self.forwarder.forward(connection, (message[0], rid, placed, level, timeout_ms, seen), timeout_ms, hops)
            shared.key_order.begin(connection, rid, keys_of(message), FORWARDED)
            return
        shared.key_order.begin(connection, rid, keys_of(message), WRITING)
        if seen is not None:
            follow(shared, seen)
        self.conditional.writer.check(route, level)
        shared.counters.writes += len(prepared)
        self._begin(_Batch(self, connection, rid, level, timeout_ms, prepared, seen is not None))

    def _begin(self, batch: _Batch) -> None:
        """Read what has to be read, and go on when that has ended."""
        conditional, requests = self.conditional, batch.requests
        partition = requests[0].partition
        route = conditional.shared.routes.route(partition)
        places = [place for place, each in enumerate(requests) if needs_read(conditional.writer, each, route)]
        if places:
            self._read(batch, places)
        else:
            self._apply(batch)

    def _read(self, batch: _Batch, places: list[int]) -> None:
        """Read for some of the requests, and go on when that has ended."""
        conditional, requests = self.conditional, batch.requests
        partition = requests[0].partition
        route = conditional.shared.routes.route(partition)
        batch.left = len(places)
        try:
            for place in places:
                request, waiter = requests[place].request, _Reading(batch, place)
                level, timeout_ms = level_of_read(request), batch.timeout_ms
                conditional.reader.start(
                    batch.connection, batch.rid, request.key, partition, route, level, timeout_ms, waiter=waiter
                )
        except DynacacheError:
            batch.is_over = True
            raise

    def resume(self, batch: _Batch) -> None:
        """All reads have ended: decide and write; errors go to the client."""
        conditional = self.conditional
        shared = conditional.shared
        try:
            route = shared.routes.route(batch.requests[0].partition)
            for place, (operation, outcome) in batch.read.items():
                prepared = batch.requests[place]
                prepared.is_read = True
                prepared.blind = outcome.error is not None or outcome.degraded
                prepared.evicted = operation.forgotten_until()
                known = outcome.record or conditional.writer.held(route, operation.partition, prepared.request.key)
                if prepared.blind and not may_be_blind(prepared, known):
                    raise outcome.error or NotEnoughReplicas(
                        "too few complete replicas answered to decide the conditions"
                    )
            self._apply(batch)
        except DynacacheError as error:
            shared.fail(batch.connection, batch.rid, error)

    def _apply(self, batch: _Batch) -> None:
        """Judge, mint and store all, in this turn, or nothing."""
        conditional, requests = self.conditional, batch.requests
        shared, minter, writer = conditional.shared, conditional.minter, conditional.writer
        partition = requests[0].partition
        route = shared.routes.route(partition)
        if not route.coordinates:
            raise NotReady("an owner of these keys is back; this node no longer stands in for it")
        writer.check(route, batch.level)
        for place, prepared in enumerate(requests):
            record = None
            if place in batch.read:
                operation, outcome = batch.read[place]
                record = self._still_valid(partition, prepared.request.key, outcome.record)
                minter.adopt(route, operation, attrs.evolve(outcome, record=record))
            minter.look(prepared, route, record)
        refused = [place for place, prepared in enumerate(requests) if not minter.holds(prepared)]
        if refused:
            shared.effects.send(batch.connection, batch.answer(refused, []))
            return
        # No two nodes give a batch the same time: a tie would be decided key by key.
        nodes = shared.routes.placement.preference(partition)
        if shared.node_id in nodes:
            shared.clock.last += (nodes.index(shared.node_id) - shared.clock.last) % len(nodes)
        try:
            with writer.in_one_moment():
                minted = [minter.mint(prepared, route) for prepared in requests]
        except NotYet:
            batch.until_s = waits_until(shared, batch.until_s, batch.timeout_ms)
            later(shared, batch.connection, batch.rid, partial(self._apply, batch))
            return
        if any(each.rest is not None for each in minted):
            raise InvalidRequest("batch: an operation would change too many members to be done at once; call it alone")
        pairs = zip(requests, minted, strict=True)
        unsure = [place for place, pair in enumerate(pairs) if minter.ends_unsure(*pair, route)]
        if unsure:
            for place in unsure:
                requests[place].confirms = True
            self._read(batch, unsure)
            return
        _check_size(minted)
        kept = [
            (prepared.request.key, each.local)
            for prepared, each in zip(requests, minted, strict=True)
            if each.local is not None
        ]
        writer.keep_all(route, partition, kept)
        payload: list[bytes] = []
        for prepared, each in zip(requests, minted, strict=True):
            if each.replica is not None:
                payload += (prepared.request.key, each.replica)
                minter.tell(prepared, each)
        reply = batch.answer(None, [[each.reply[0], *each.reply[2:]] for each in minted])
        if sum(map(len, payload)) <= BULK_BYTES:
            shared.key_order.finish(batch.connection, batch.rid)
        if payload:
            replicate(shared, route, partition, payload, batch.level, batch.timeout_ms, (batch.connection, reply))
        else:
            shared.effects.send(batch.connection, reply)

    def _still_valid(self, partition: int, key: bytes, record: bytes | None) -> bytes | None:
        """Return what is left of a record that was read some turns ago: its key may have been written here since, or
        invalidated."""
        shared = self.conditional.shared
        record = record and shared.not_superseded(partition, key, record)
        return record and shared.store.left(key, record)


def _fields(message: Message) -> tuple[int, list[list[Any]], int, int, bytes | None]:
    """Return (rid, requests, level, timeout_ms, seen) of a BATCH; what a request holds is checked by who reads it."""
    given: list[Any] = [*message[2:], *(0, 0, 0, None)[len(message) - 2 :]]
    if len(given) != 4:
        raise InvalidRequest(f"batch: got {len(message)} fields, expected 3 to 6")
    items, level, timeout_ms, seen = given
    if type(items) not in (list, tuple) or not 0 < len(items) <= BATCH_LIMIT_COUNT:
        raise InvalidRequest(f"batch: got {items!r:.80}, expected a list of 1 to {BATCH_LIMIT_COUNT} requests")
    if not all(type(item) in (list, tuple) and len(item) > 1 for item in items):
        raise InvalidRequest("batch: expected every request as a list of its kind and fields, without a request id")
    if type(level) is not int or type(timeout_ms) is not int or timeout_ms < 0:
        raise InvalidRequest(f"batch: got level {level!r:.40} and timeout_ms {timeout_ms!r:.40}, expected numbers")
    if seen is not None:
        parse_mark(seen)
    return message[1], list(items), level, timeout_ms, seen


def _check_keys(requests: list[Prepared]) -> None:
    """Raise ``InvalidRequest`` unless the keys are different ones of one partition."""
    first = requests[0]
    seen: set[bytes] = set()
    for each in requests:
        key = each.request.key
        if each.partition != first.partition:
            raise InvalidRequest(
                f"batch: {_shown(first)} and {_shown(each)} live on different nodes; keys that shall be written as one"
                " begin with the same hash tag, as {user:7}:cart and {user:7}:profile do"
            )
        if key in seen:
            raise InvalidRequest(f"batch: got {_shown(each)} twice, expected every key once")
        seen.add(key)


def _check_size(minted: list[Minted]) -> None:
    size = sum(len(each.replica) for each in minted if each.replica is not None)
    if size > BATCH_LIMIT_BYTES:
        raise InvalidRequest(f"batch: its values take {size} bytes together, expected at most {BATCH_LIMIT_BYTES}")


def _shown(prepared: Prepared) -> str:
    key = without_factor(prepared.request.key)
    return repr(key if key[0] else key[2 + key[1] :])[:100]
