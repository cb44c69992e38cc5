"""Applies the writes of a Redis Cluster connection to one hash slot in order, as applications expect of a hash tag.

``key_order`` orders the requests on one key. But a write that must read other replicas first, as one that creates a
hash does, would be overtaken by a write to another key. That later write waits here until the earlier one is stored on
this node. It does not wait for acknowledgements, and makes its own read meanwhile (``read_ahead``). Behind a write
that waits for votes, it starts at once and joins the same proposal (``voting.proposals``).

Behind a write that was forwarded in this turn, the others go along as a sequence (``request.sequences``), and wait in a
queue of the receiver. They have deadlines there, so it returns those that it has not started after the replica timeout.

The slots of a partition share a queue, because a transaction may span them. Once a write has kept a queue waiting for
the replica timeout, all its requests start. Otherwise their timeouts would add up in an outage.

A queue outlasts its client's connection. That client may send the writes again elsewhere, so each gets the deadline
that it would have had with the default timeout (``request.lateness``).
"""

import math
from collections import deque
from itertools import takewhile
from typing import Final

import attrs

from dynacache.common.namespaces.names import user_key
from dynacache.common.placement.partitions import HASH_BITS, SLOT_BITS, partition_of_key, slot_of
from dynacache.common.wire.messages import GET
from dynacache.common.wire.requests import RID_AT, keys_of, only_reads
from dynacache.core.coordinator.dispatch.dispatcher import Dispatcher
from dynacache.core.coordinator.dispatch.read_ahead import EarlyReads, ReadAhead
from dynacache.core.coordinator.request.key_order import (
    FORWARDED,
    LOOPBACK,
    QUEUED_OVERHEAD_BYTES,
    Lane,
    Queued,
    may_join_proposal,
    size_of,
)
from dynacache.core.coordinator.request.lateness import with_timeout
from dynacache.core.coordinator.request.origin import Origin, Sender
from dynacache.core.coordinator.request.parse import timeout_of_write_ms
from dynacache.core.coordinator.request.sequences import RETURNED
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.events import ConnectionId, Message
from dynacache.errors import DynacacheError, NotReady, Overloaded

SEQUENCE_LIMIT_BYTES: Final = 256 * 1024
"""The writes that follow a forwarded one in its turn."""

_Keys = tuple[bytes, ...]


@attrs.define(eq=False)
class _Waiting(Queued):
    early_reads: EarlyReads | None = None
    """Shared by the requests that began to wait together. None before that."""


@attrs.define(eq=False)
class _Queue:
    connection: ConnectionId
    latest_keys: _Keys = ()
    """The keys of the latest write that has started."""
    latest_rid: int | None = None
    waiting: deque[_Waiting] = attrs.field(factory=deque)
    size_bytes: int = 0
    until_s: float = math.inf
    """When it stops waiting for that write."""
    sequence_bytes: int = 0
    """The size of the writes that have followed a forwarded one."""

    @property
    def is_forwarded(self) -> bool:
        return self.connection < 0

    def pop(self) -> _Waiting:
        request = self.waiting.popleft()
        self.size_bytes -= request.size_bytes
        return request


@attrs.define(eq=False)
class SlotOrder:
    """Stands between the dispatcher and both the connections in ``latest_writes`` and the sequences of peers."""

    dispatcher: Dispatcher
    latest_writes: dict[ConnectionId, dict[int, _Keys]] = attrs.field(factory=dict, init=False)
    """The keys of each connection's latest started write, by partition, where it has no queue."""
    queues: dict[tuple[ConnectionId, int], _Queue] = attrs.field(factory=dict, init=False)
    """By a client's connection and the partition, or by a peer's connection and the number of its sequence."""
    _read_ahead: ReadAhead = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._read_ahead = ReadAhead(self.dispatcher)
        self.dispatcher.forwarder.sequences.serve_own = self._serve_own

    def connected(self, connection: ConnectionId) -> None:
        """Order the writes of a connection."""
        self.latest_writes[connection] = {}

    def disconnected(self, connection: ConnectionId) -> None:
        """Let a client's waiting writes go on until their deadlines. Without any, drop all that it has queued."""
        dispatcher = self.dispatcher
        if self._lanes(connection):
            dispatcher.forwarder.set_deadlines(connection)
        queues = {name: queue for name, queue in self.queues.items() if queue.connection == connection}
        may_go_on = queues and connection in self.latest_writes and self._has_room()
        self.latest_writes.pop(connection, None)
        if not may_go_on:
            for name in queues:
                del self.queues[name]
            dispatcher.key_order.disconnected(connection)
            return
        requests: list[Queued] = [each for queue in queues.values() for each in queue.waiting]
        requests += [each for lane in self._lanes(connection).values() for each in lane.queue or ()]
        for request in requests:
            ticket = request.ticket
            if not request.is_read and not timeout_of_write_ms(ticket.message):
                ticket.message = with_timeout(ticket.message, dispatcher.settings.write_timeout_ms)

    # Arrival

    def serve(self, connection: ConnectionId, messages: list[Message]) -> None:
        """Serve a batch, except the requests that must wait. Call `advance` at the end of each turn while any do."""
        latest = self.latest_writes[connection]
        order = self.dispatcher.key_order
        if connection not in order.lanes and not self.queues:
            latest.clear()
        passed = []
        for message in messages:
            keys = keys_of(message)
            partition = self._partition_of(keys[0]) if keys else -1
            queue = self.queues.get((connection, partition))
            if queue is None:
                if not keys or only_reads(message) or latest.setdefault(partition, keys) == keys:
                    passed.append(message)
                    continue
                queue = self.queues[connection, partition] = _Queue(connection, latest[partition])
            now_s = self.dispatcher.turn.now_s
            self._append(queue, message, Origin(Sender.CLIENT, now_s, now_s), hops=0)
        self.dispatcher.serve(connection, passed)
        self.advance()

    def serve_sequence(
        self, origin: Origin, connection: ConnectionId, messages: list[Message], hops: int, number: int
    ) -> None:
        """Queue the requests of a forwarded sequence. They start in `advance`."""
        if not self._has_room():
            for message in messages:
                error = Overloaded("too many requests are waiting for earlier writes to their hash slots")
                self.dispatcher.turn.fail(connection, message[RID_AT], error)
            return
        queue = self.queues.setdefault((connection, number), _Queue(connection))
        for message in messages:
            self._append(queue, message, origin, hops)

    def _serve_own(self, message: Message, number: int) -> None:
        now_s = self.dispatcher.turn.now_s
        queue = self.queues.setdefault((LOOPBACK, number), _Queue(LOOPBACK))
        self._append(queue, message, Origin(Sender.ITSELF, now_s, now_s), self.dispatcher.settings.forward_hops)

    def _append(self, queue: _Queue, message: Message, origin: Origin, hops: int) -> None:
        request = _Waiting(
            ticket=Ticket(queue.connection, message, hops),
            keys=keys_of(message),
            is_read=only_reads(message),
            size_bytes=size_of(message) + QUEUED_OVERHEAD_BYTES,
            turn=self.dispatcher.key_order.turn,
            arrival=origin,
            met_locks=False,
        )
        queue.waiting.append(request)
        queue.size_bytes += request.size_bytes

    def _has_room(self) -> bool:
        """Admission control limits the requests of open connections. All others share one limit here."""
        others = (queue for queue in self.queues.values() if queue.connection not in self.latest_writes)
        return sum(queue.size_bytes for queue in others) < self.dispatcher.key_order.limit_bytes

    def _partition_of(self, key: bytes) -> int:
        return slot_of(user_key(key)) << HASH_BITS - SLOT_BITS >> self.dispatcher.cluster.partition_shift

    # Waiting

    def advance(self) -> bool:
        """Start the requests whose earlier writes have been stored, and return whether any have left their queues."""
        has_progressed = False
        for (connection, number), queue in list(self.queues.items()):
            count = len(queue.waiting)
            self._note_replies(queue)
            self._start_ready(queue)
            if queue.waiting:
                self._wait(queue)
            elif connection in self.latest_writes:
                self.latest_writes[connection][number] = queue.latest_keys
                del self.queues[connection, number]
            elif not self._unstored(queue):  # until then, more of its sequence would have to wait
                del self.queues[connection, number]
            has_progressed |= len(queue.waiting) != count
        return has_progressed

    def _note_replies(self, queue: _Queue) -> None:
        """A peer's other clients can keep a lane busy. And a sequence that is getting replies has not stalled."""
        replies = self.dispatcher.turn.effects.sends.get(queue.connection)
        if not replies:
            return
        if queue.is_forwarded and any(reply[RID_AT] == queue.latest_rid for reply in replies):
            queue.latest_keys = ()
        elif any(lane.mode == FORWARDED for lane in self._unstored(queue)):
            queue.until_s = math.inf

    def _wait(self, queue: _Queue) -> None:
        turn = self.dispatcher.turn
        patience_s = self.dispatcher.settings.replica_timeout_ms / 1000
        queue.until_s = min(queue.until_s, turn.now_s + patience_s)
        return_s = queue.waiting[0].arrival.arrived_s + patience_s if queue.is_forwarded else math.inf
        if turn.now_s >= return_s:
            while queue.waiting:
                turn.fail(queue.connection, queue.pop().rid, NotReady(RETURNED))
            return
        turn.wake_by(min(queue.until_s, return_s))
        new = list(takewhile(lambda each: each.early_reads is None, reversed(queue.waiting)))
        if new:
            reads = self._read_ahead.start(queue.connection, (each for each in reversed(new) if not each.is_read))
            for request in new:
                request.early_reads = reads

    def _lanes(self, connection: ConnectionId) -> dict[bytes, Lane]:
        return self.dispatcher.key_order.lanes.get(connection, {})

    def _unstored(self, queue: _Queue) -> list[Lane]:
        """Return the lanes that the latest write may still hold."""
        coalescer = self.dispatcher.coalescer
        if not coalescer.gathered.keys().isdisjoint(queue.latest_keys):
            coalescer.flush()
        lanes = self._lanes(queue.connection)
        return [lanes[key] for key in queue.latest_keys if key in lanes]

    # Starting

    def _start_ready(self, queue: _Queue) -> None:
        is_overdue = self.dispatcher.turn.now_s >= queue.until_s
        while queue.waiting:
            first = queue.waiting[0]
            if proposers := self._proposers(queue, first):
                self._start(queue, proposers)
            elif first.is_read or first.keys == queue.latest_keys:
                self._start(queue)
            elif not self._unstored(queue):
                queue.sequence_bytes = 0
                self._start(queue)
            elif self._join_sequence(queue, first):
                self._serve_first(queue, follows=True)
            elif is_overdue:
                self._start(queue)
            else:
                return
            queue.until_s = math.inf

    def _proposers(self, queue: _Queue, write: _Waiting) -> list[object]:
        """Return the transactions that a request may follow into their proposal, if nothing else is before it."""
        order = self.dispatcher.key_order
        if order.key_locks.is_active or queue.connection in order.sets or not may_join_proposal(write):
            return []
        lanes = self._lanes(queue.connection)
        latest = [lanes[key] for key in queue.latest_keys if key in lanes]
        if write.keys != queue.latest_keys:
            latest = self._unstored(queue)
        own = [lanes[key] for key in write.keys if key in lanes]
        if not latest or not all(map(order.has_just_proposed, latest + own)):
            return []
        is_behind_write = any(not each.is_read for lane in latest for each in lane.queue or ())
        if is_behind_write or any(lane.queue for lane in own):
            return []
        return [lane.proposer for lane in latest + own]

    def _join_sequence(self, queue: _Queue, write: _Waiting) -> bool:
        """Add a write to the sequence of the one before it, if that is about to be sent. Return whether it was."""
        dispatcher = self.dispatcher
        order = dispatcher.key_order
        lanes = self._lanes(queue.connection)
        busy = [lanes[key] for key in queue.latest_keys + write.keys if key in lanes]
        if any(lane.mode != FORWARDED or lane.turn != order.turn or lane.queue for lane in busy):
            return False
        if order.key_locks.is_active:
            return False
        if queue.sequence_bytes + write.size_bytes > SEQUENCE_LIMIT_BYTES:
            return False
        try:
            key = dispatcher.parser.parse((GET, write.rid, queue.latest_keys[0]), write.ticket.hops).key
        except DynacacheError:
            return False
        partition = partition_of_key(key, dispatcher.cluster.partition_shift)
        if not dispatcher.router.forwards_transaction(partition, write.ticket.hops):
            return False
        dispatcher.forwarder.sequences.begin(queue.connection, partition)
        queue.sequence_bytes += write.size_bytes
        return True

    def _start(self, queue: _Queue, proposers: list[object] | None = None) -> None:
        """Serve the first request, and while it is gathered, those that can join it and share its early reads."""
        waiting = queue.waiting
        first = waiting[0]
        reads = first.early_reads
        if first.is_read or not reads or reads.keys().isdisjoint(first.keys):
            self._serve_first(queue, proposers)
            return
        with self._read_ahead.offering(reads[key] for key in first.keys if key in reads):
            self._serve_first(queue, proposers)
            while waiting and first.keys[0] in self.dispatcher.coalescer.gathered:
                if waiting[0].keys != first.keys or waiting[0].early_reads is not reads:
                    break
                self._serve_first(queue)

    def _serve_first(self, queue: _Queue, proposers: list[object] | None = None, *, follows: bool = False) -> None:
        """Serve the first request unless it is late. For a client that just waits, its time begins only now."""
        dispatcher = self.dispatcher
        connection = queue.connection
        request = queue.pop()
        ticket = request.ticket
        ticket.follows_forwarded = follows
        ticket.predecessors = proposers or ()
        try:
            if connection not in self.latest_writes:
                ticket.origin = dispatcher.lateness.check_queued(request)
            if follows or proposers:
                dispatcher.serve_follower(ticket)
            else:
                dispatcher.serve(connection, [ticket.message], ticket.hops, ticket.origin)
        except Exception as error:
            dispatcher.turn.fail_after(error, connection, request.rid, kind=str(ticket.message[0]))
            return
        if not request.is_read:
            queue.latest_keys = request.keys
            queue.latest_rid = request.rid
