"""Forwards a request to the node that must coordinate it.

A node forwards requests for keys that it does not hold. It also forwards a write whose result depends on the current
value, if it can reach an owner that precedes it in the key's preference list: conditional writes and pops have one
winner only while one node decides them. When all those owners refuse, the node serves the request itself.

A request is forwarded a bounded number of times and answered exactly once. When a link fails, reads and writes with an
operation id go to the next choice, unless that could reorder them; anything else is answered "maybe applied", and no
later refusal hides that. A request refused for a stale member table was not read, so it is always sent again.
"""

from collections.abc import Iterator
from typing import Any

import attrs

from dynacache.cluster.placement.partitions import partition_of_key
from dynacache.coordinator.dispatch.key_order import only_reads, size_of
from dynacache.coordinator.dispatch.requests import Request
from dynacache.coordinator.quorum.timeline import timeout_class_ms
from dynacache.coordinator.shared import Shared
from dynacache.coordinator.update.collection_calls import only_adds
from dynacache.errors import ClockUnsafe, ConnectionLost, NotEnoughReplicas, NotReady, TimedOut, error_from_code
from dynacache.events import ConnectionId, Message
from dynacache.types import Level
from dynacache.wire.cursors import unpack_cursor
from dynacache.wire.messages import (
    ANSWERS_LIMIT_BYTES,
    BATCH,
    DELETE,
    ERROR,
    FLAG_APPEND,
    FLAG_PREVIOUS,
    FORWARD,
    SCAN,
    SET,
)

__all__ = ["LOOPBACK", "Forwarder", "in_frames", "needs_first_owner"]

LOOPBACK = -(1 << 61)
"""The connection on which a node forwards to itself, as the last choice."""

_OPERATION_ID_FIELD = {SET: 11, DELETE: 8}
_NOT_SERVING = (ClockUnsafe.code, NotReady.code)
"""What a node answers that serves nothing at all for a while: another owner may."""
_RESEND_LIMIT = 3
_GRACE_MS = 200
"""Time beyond the request's own timeout in which the serving node's answer may still arrive."""


def needs_first_owner(request: Request) -> bool:
    """Return whether a write depends on the current value. Any replica may take an addition at level ``one``."""
    if request.operation in (SET, DELETE):
        return bool(request.condition or request.flags & (FLAG_APPEND | FLAG_PREVIOUS))
    return request.level != Level.ONE or not only_adds(request)


@attrs.define(eq=False)
class _Forwarded:
    """One forwarded request in flight."""

    forwarder: "Forwarder"
    client: ConnectionId
    rid: int
    message: list[Any]
    hops: int
    timeout_ms: int
    connection: ConnectionId = 0
    tried: list[ConnectionId] = attrs.field(factory=list)
    uncertain: bool = False
    request_id: int = 0
    _resends: int = 0

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Hand the reply to the client under its own id; a refusal is not definite if an earlier try may have been
        applied."""
        if message[0] == ERROR and self._may_ask_another(message[2]) and self.forwarder.elsewhere(self):
            return True
        reply = list(message)
        reply[1] = self.rid
        if self.uncertain and reply[0] == ERROR and error_from_code(reply[2], "").definite:
            reply[2] = ConnectionLost.code
            reply[3] = f"the write may have been applied before a connection ended; a later try was refused: {reply[3]}"
        self.forwarder.shared.effects.send(self.client, reply)
        return True

    def _may_ask_another(self, code: int) -> bool:
        return code in _NOT_SERVING or (code == NotEnoughReplicas.code and self.message[0] == SCAN)

    def lost(self, connection: ConnectionId) -> bool:
        """The link ended: try the next node where a repetition is harmless."""
        if connection != self.connection:
            return False
        self.forwarder.again(self)
        return True

    def slow(self) -> None:
        """The serving node has its own hedges."""

    def overdue(self) -> None:
        """No answer within the deadline."""
        links = self.forwarder.shared.links
        if link := links.by_connection.get(self.connection):
            links.failed(link, self.forwarder.shared.now_s)
        error = TimedOut("the node that serves this key did not answer in time")
        self.forwarder.shared.counters.timeouts += 1
        self.forwarder.shared.fail(self.client, self.rid, error)

    def refused(self, connection: ConnectionId) -> bool:
        """The other node's table differs, and it looked at nothing: ask again."""
        if connection != self.connection:
            return True
        self._resends += 1
        return self._resends <= _RESEND_LIMIT and self.forwarder.repeat(self)


@attrs.define(eq=False)
class Forwarder:
    """Sends requests on, in batches."""

    shared: Shared
    local: list[Message] = attrs.field(factory=list)
    """Requests sent on ``LOOPBACK``, for the gate to serve."""
    _batches: dict[tuple[ConnectionId, int], list[Message]] = attrs.field(factory=dict)

    def forward(self, client: ConnectionId, message: Message, timeout_ms: int, hops: int) -> None:
        """Send a request on to a node that holds its key. Raises ``NotEnoughReplicas`` or ``NotReady``."""
        if hops >= self.shared.settings.forward_hops and self._choices(message, hops) != [LOOPBACK]:
            raise NotReady(f"forwarded {hops} times without reaching an owner; the nodes' tables are still settling")
        self._send(_Forwarded(self, client, message[1], list(message), hops, timeout_ms))

    def earlier_owners(self, partition: int, hops: int) -> list[ConnectionId]:
        """Return the connections to the responsive owners that precede this node for a partition."""
        shared = self.shared
        found = []
        for owner in shared.routes.placement.owners(partition):
            if owner == shared.node_id or hops >= shared.settings.forward_hops:
                break
            link = shared.links.link(owner)
            if link.usable() and not link.avoid_s:
                found.append(link.connection)
        return found

    def take_replies(self, connection: ConnectionId, replies: list[Message]) -> None:
        """Pass the replies to forwarded requests on to their clients."""
        for reply in replies:
            request = self.shared.pending.pop(reply[1], None)
            if request is not None:
                request.replied(connection, reply)

    def again(self, forwarded: _Forwarded) -> None:
        """Send a request to the next choice after its link ended, if that cannot apply it twice."""
        shared = self.shared
        message = forwarded.message
        field = _OPERATION_ID_FIELD.get(message[0], 0)
        is_read = message[0] == SCAN or only_reads(message)
        repeatable = is_read or (field and len(message) > field and message[field] is not None)
        if not repeatable or not shared.key_order.runs_alone(forwarded.client, forwarded.rid):
            error = ConnectionLost("the connection to the node that serves this key ended; the write may be applied")
            shared.fail(forwarded.client, forwarded.rid, error)
            return
        forwarded.uncertain = not is_read
        try:
            self._send(forwarded)
        except NotEnoughReplicas as error:
            unsure = ConnectionLost(
                "the connection to the node that serves this key ended, and no other can be reached"
            )
            shared.fail(forwarded.client, forwarded.rid, unsure if forwarded.uncertain else error)

    def elsewhere(self, forwarded: _Forwarded) -> bool:
        """Send a request that was refused, with nothing changed, to the next choice; False when there is none."""
        try:
            self._send(forwarded)
        except NotEnoughReplicas:
            return False
        return True

    def repeat(self, forwarded: _Forwarded) -> bool:
        """Send a request that was refused unread once more, within its deadline; False when there is nobody to ask."""
        choices = self._choices(forwarded.message, forwarded.hops)
        if not choices:
            return False
        if forwarded.connection not in choices:
            forwarded.connection = choices[0]
            forwarded.tried.append(choices[0])
        self._queue(forwarded)
        return True

    def flush(self) -> None:
        """Send what this turn collected."""
        if not self._batches:
            return
        shared = self.shared
        batches, self._batches = self._batches, {}
        for (connection, hops), messages in batches.items():
            for part in in_frames(messages):
                # In the same list as this turn's WRITE messages, so that it cannot overtake them.
                message = (FORWARD, shared.clock.last, shared.digest, hops + 1, part)
                shared.effects.shared.append(((connection,), message))

    def _choices(self, message: Message, hops: int) -> list[ConnectionId]:
        shared = self.shared
        if message[0] == SCAN:
            return list(shared.routes.route(unpack_cursor(message[2])[0]).forward_to)
        key = message[2][0][1] if message[0] == BATCH else message[2]
        partition = partition_of_key(key, shared.partition_shift)
        route = shared.routes.route(partition)
        return [*self.earlier_owners(partition, hops), LOOPBACK] if route.coordinates else list(route.forward_to)

    def _send(self, forwarded: _Forwarded) -> None:
        shared = self.shared
        choices = [each for each in self._choices(forwarded.message, forwarded.hops) if each not in forwarded.tried]
        if not choices:
            raise NotEnoughReplicas("no node that holds this key can be reached")
        shared.counters.forwarded += 1
        forwarded.connection = choices[0]
        forwarded.tried.append(choices[0])
        forwarded.request_id = shared.new_request(
            forwarded, timeout_class_ms(forwarded.timeout_ms + _GRACE_MS), shared.settings.longest_timeout_ms * 2
        )
        self._queue(forwarded)

    def _queue(self, forwarded: _Forwarded) -> None:
        message = list(forwarded.message)
        message[1] = forwarded.request_id
        if forwarded.connection == LOOPBACK:
            self.local.append(message)
        else:
            self._batches.setdefault((forwarded.connection, forwarded.hops), []).append(message)


def in_frames(messages: list[Message]) -> Iterator[list[Message]]:
    """Divide forwarded requests, or replies to them, so that a frame holds each part."""
    part: list[Message] = []
    size_bytes = 0
    for message in messages:
        size = size_of(message)
        if part and size_bytes + size > ANSWERS_LIMIT_BYTES:
            yield part
            part, size_bytes = [], 0
        part.append(message)
        size_bytes += size
    if part:
        yield part
