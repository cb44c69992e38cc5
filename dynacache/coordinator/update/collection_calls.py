"""Operations on collections: the requests of kind ``CALL``.

What: ``Caller.read`` answers an operation that reads: from this node's copy at level ``one``, else from what a read at
the level has merged. Operations that write are ``conditional``'s, as increments are: where this node holds the
collection it changes it and sends the delta, else it reads a quorum first.

Invariant: an operation is carried out on a whole collection or not at all. What only deltas are known of (a stand-in's
hints) counts as unknown.

Why here and not at the client: a client that read, changed and wrote back would ship the whole collection each time,
and lose what others changed meanwhile.
"""

from functools import partial
from typing import Any

import attrs

from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.quorum.routes import Route
from dynacache.coordinator.read.operation import ReadOperation
from dynacache.coordinator.read.reader import Reader
from dynacache.coordinator.read.reply import Concluded, note_miss
from dynacache.coordinator.read.sessions import follow, level_for, mark_of
from dynacache.coordinator.shared import Shared
from dynacache.coordinator.update.sliced_calls import later, waits_until
from dynacache.datatypes.collections import inspect
from dynacache.datatypes.members import Call, NotYet
from dynacache.datatypes.operations import OPERATIONS
from dynacache.datatypes.reading import read
from dynacache.datatypes.sorted_sets import COUNT_CHANGED
from dynacache.errors import DynacacheError, NotEnoughReplicas
from dynacache.events import ConnectionId, Message
from dynacache.types import Level
from dynacache.versioning import packed
from dynacache.versioning.collected import SLIDES, member_count
from dynacache.wire.messages import CALL, INCREMENT, RESULT

__all__ = ["Caller", "only_adds"]

_ADDING = frozenset(
    {
        "set.add",
        "hash.set",
        "hash.increment",
        "sorted_set.increment",
        "list.push_left",
        "list.push_right",
        "bitmap.merge_in",
        "hyperloglog.add",
        "hyperloglog.merge_in",
    }
)


@attrs.define(eq=False)
class _Asked:
    """One request waiting for its read."""

    caller: "Caller"
    connection: ConnectionId
    request: Request

    def prepared(self, operation: ReadOperation, outcome: Concluded) -> None:
        """Answer from what was read."""
        self.caller.answer(self.connection, self.request, operation, outcome)


@attrs.define(eq=False)
class Caller:
    """Answers operations that read."""

    shared: Shared
    reader: Reader

    def read(self, connection: ConnectionId, request: Request, partition: int, route: Route) -> None:
        """Answer now, or once enough replicas have. Raises errors of the tree."""
        shared = self.shared
        if request.seen is not None:
            digest = follow(shared, request.seen)
            level = level_for(shared, route, partition, request.key, digest, request.level)
            request = attrs.evolve(request, level=level)
        if route.complete and (request.level == Level.ONE or len(route.readers) == 1 == len(route.owner_sets)):
            record = shared.store.get(partition, request.key, shared.now_ms)
            if record is not None and not packed.is_partial(record) and _has_members(record, shared.now_ms):
                self._reply(connection, request, record)
                return
        waiter = _Asked(self, connection, request)
        self.reader.start(
            connection, request.rid, request.key, partition, route, request.level, request.timeout_ms, waiter=waiter
        )

    def answer(self, connection: ConnectionId, request: Request, operation: ReadOperation, outcome: Concluded) -> None:
        """Take the outcome of a read."""
        shared, record = self.shared, outcome.record
        try:
            if outcome.error is not None:
                raise outcome.error
            if record is not None and packed.is_partial(record):
                raise NotEnoughReplicas("no replica that holds the whole collection has answered")
            is_miss = False
            if record is None or not _has_members(record, shared.now_ms):
                view = None if record is None else read(record, shared.now_ms)
                is_miss = view is None or not view.found
                if is_miss:
                    note_miss(operation, outcome, view)
            self._reply(connection, request, record, is_miss)
        except DynacacheError as error:
            shared.fail(connection, request.rid, error)

    def _reply(self, connection: ConnectionId, request: Request, record: bytes | None, is_miss: bool = False) -> None:
        shared, operation = self.shared, OPERATIONS[request.call]
        if shared.turn_reply_bytes > shared.settings.turn_reply_limit_bytes:
            self.reader.refuse()
        circumstances = Call(shared.clock.last, shared.now_ms, shared.issuer.incarnation, None, shared.random)
        try:
            result: Any = inspect(
                record,
                request.key,
                operation.type_code,
                operation.operate,
                request.arguments,
                circumstances,
                shared.orders,
            )
        except NotYet:
            request = attrs.evolve(request, until_s=waits_until(shared, request.until_s, request.timeout_ms))
            later(shared, connection, request.rid, partial(self._reply, connection, request, record, is_miss))
            return
        if record is not None and packed.is_collected(record) and record[2] & SLIDES:
            shared.sliding[request.key] = record
        shared.counters.hits += not is_miss
        shared.turn_reply_bytes += _size(result)
        reply: Message = (RESULT, request.rid, result)
        shared.effects.send(connection, reply if request.seen is None else (*reply, {"v": mark_of(shared, record)}))


def only_adds(request: Request) -> bool:
    """Tell whether a request changes a counter or collection in a way that means the same whatever else is there, so
    that a node which cannot ask anybody may carry it out. What it returns is then what that node knows."""
    if request.operation == INCREMENT:
        return True
    name = OPERATIONS[request.call].name if request.operation == CALL else ""
    if name == "sorted_set.add":
        return not request.arguments[1] & ~COUNT_CHANGED
    return name in _ADDING or (name == "bitmap.set" and request.arguments[1])


def _has_members(record: bytes, now_ms: int) -> bool:
    """Tell quickly of nearly every collection that there is something to read in it."""
    return member_count(record) > 0 and not 0 < packed.HEADER.unpack_from(record)[6] <= now_ms


def _size(result: Any) -> int:
    """Return about how many bytes an answer takes."""
    if isinstance(result, list):
        return 9 * len(result) + sum([len(part) for part in result if type(part) is bytes])
    return len(result) if isinstance(result, bytes) else 9
