"""Serves WRITE_MANY: sets or deletes of many keys in one request, with one reply that lists the keys that failed.

It is not atomic. The node sends itself an ordinary request for each key, so every rule for those applies, except
that a key held elsewhere is refused and not forwarded. Each one's operation id is the request's followed by the key's
position, which lets a client retry any key by itself.

It waits for its connection's earlier requests on any of its keys. If a key's write then has to wait, for example for a
read, the later requests on that key wait for the reply.
"""

from collections.abc import Callable

import attrs

from dynacache.common.namespaces.names import without_factor
from dynacache.common.wire.messages import ERROR, MANY_LIMIT_KEYS, RESULT
from dynacache.common.wire.requests import RID_AT, fields_of, single_writes
from dynacache.core.coordinator.request.forward import LOOPBACK
from dynacache.core.coordinator.request.key_order import WRITING, KeyOrder
from dynacache.core.coordinator.request.namespaces import NO_FORWARDING
from dynacache.core.coordinator.request.origin import Origin
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.errors import InvalidRequest, TimedOut


class ManyReplies(Pending):
    """Collects the replies. It is in ``in_flight`` under the request id of each of its keys."""

    __slots__ = ("connection", "count", "failed", "first_id", "in_flight", "left", "rid")

    def __init__(self, in_flight: InFlight, connection: ConnectionId, rid: int, count: int) -> None:
        self.in_flight = in_flight
        self.connection = connection
        self.rid = rid
        self.count = self.left = count
        self.failed: list[list[int | str]] = []
        self.first_id = in_flight.add_many(self, count, in_flight.settings.longest_timeout_ms)

    def add_failures(self, failed: list[list[int | str]]) -> None:
        """Take over the keys that have failed already, which must not be all of them."""
        for position, _, _ in failed:
            del self.in_flight.pending[self.first_id + int(position)]
        self.failed += failed
        self.left -= len(failed)

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Count the reply for one key."""
        if message[0] == ERROR:
            _, request_id, code, text, *_ = message
            self.failed.append([request_id - self.first_id, code, text])
        self.left -= 1
        if not self.left:
            del self.in_flight.pending[self.first_id - 1]
            self.in_flight.turn.effects.send(self.connection, (RESULT, self.rid, self.failed))
        return True

    def overdue(self) -> None:
        """Fail the whole request."""
        for request_id in range(self.first_id, self.first_id + self.count):
            self.in_flight.pending.pop(request_id, None)
        self.in_flight.turn.fail(self.connection, self.rid, TimedOut("the writes of some keys did not finish in time"))


@attrs.define(eq=False)
class ManyWriter:
    """Serves WRITE_MANY. ``serve_all`` is the dispatcher's entry point."""

    in_flight: InFlight
    key_order: KeyOrder
    serve_all: Callable[[ConnectionId, list[Message], int, Origin | None], None]

    def serve(self, ticket: Ticket) -> None:
        """Start the writes. Raises ``InvalidRequest`` or ``Overloaded``, with nothing changed."""
        connection = ticket.connection
        message = ticket.message
        keys, values, _, _, _, operation_id, _ = fields_of(message)
        if type(keys) is not list or len(keys) > MANY_LIMIT_KEYS or set(map(type, keys)) != {bytes}:
            raise InvalidRequest(f"keys: expected a list of 1 to {MANY_LIMIT_KEYS} keys")
        if min(keys) < b"\1" and any(key != without_factor(key) for key in keys):
            raise InvalidRequest("keys: expected names of namespaces without a replication factor")
        if values is not None and (type(values) is not list or len(values) != 2 * len(keys)):
            raise InvalidRequest("values: expected payload flags and a payload for each key, or nil to delete them")
        if type(operation_id) is not bytes:
            raise InvalidRequest("operation_id: expected bytes")
        distinct = tuple(dict.fromkeys(keys))
        lanes = self.key_order.lanes.get(connection)
        must_wait = lanes and not lanes.keys().isdisjoint(keys) and not ticket.has_waited
        if must_wait and self.key_order.enqueue(ticket, self.in_flight.turn.now_s, distinct):
            return
        self.in_flight.require_room()
        replies = ManyReplies(self.in_flight, connection, message[RID_AT], len(keys))
        self.serve_all(LOOPBACK, single_writes(message, replies.first_id), NO_FORWARDING, ticket.origin)
        own_lanes = self.key_order.lanes.get(LOOPBACK)
        if own_lanes and (waiting := tuple(key for key in distinct if key in own_lanes)):
            self.key_order.begin(connection, message[RID_AT], waiting, WRITING)
