"""Stores groups of plain sets and deletes, and replicates them and additions in *flights*: one ``WRITE`` to each peer.

A flight understands only a plain acknowledgement. It answers a group when every set has its quorum and has reached its
first owner. Anything else turns it into an ordinary group of writes (``promotion``).

Like the parts of a turn, it puts its messages into ``Turn.effects``.
"""

from typing import Any, Final

from dynacache.common.wire.messages import DELETE, RESULT, SET, WRITE, WRITE_ACK
from dynacache.common.wire.positions import ACK_CONFLICTS_AT
from dynacache.core.coordinator.read.reply import metadata_of
from dynacache.core.coordinator.request.key_order import KeyOrder
from dynacache.core.coordinator.write.operation_ids import FOUND_NOTHING
from dynacache.core.coordinator.write.writer import Writer
from dynacache.core.datatypes.reading import read
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.direct.set_groups import Item, SetGroup
from dynacache.core.runtime.turn import NO_CLIENT

_FLIGHT_COST: Final = 96
"""A flight that has reached this cost takes no more groups, so that the replicas can begin."""


class Flight:
    """Groups with the same check and timeout."""

    request_id: int
    check: int
    timeout_ms: int
    began_s: float
    digest: int
    """Of the member table under which it was sent."""
    groups: list[SetGroup]
    cost: int
    waiting: dict[ConnectionId, list[bytes]]
    """The keys and records for each peer, until it has answered."""


def plain_acknowledgement(request_id: int, clock: int) -> Message:
    """Return the ``WRITE_ACK`` of a replica that has taken every record."""
    return WRITE_ACK, request_id, clock, None


def is_plain_acknowledgement(message: Any) -> bool:
    """Return whether an unchecked message is a ``WRITE_ACK`` without exceptions or conflicts."""
    if len(message) != ACK_CONFLICTS_AT:
        return False
    kind, request_id, clock, exceptions = message
    return kind == WRITE_ACK and type(request_id) is type(clock) is int and exceptions is None


class Flights:
    """The flights of one node."""

    by_id: dict[int, Flight]
    """The flights that have been sent, and are neither finished nor promoted."""
    unanswered_cost: int

    def __init__(self, writer: Writer, key_order: KeyOrder) -> None:
        self._turn = writer.turn
        self._cluster = writer.cluster
        self._in_flight = writer.in_flight
        self._minting = writer.minting
        self._operations = writer.operations
        self._ordered_sets = key_order.sets
        self._open: Flight | None = None
        self.by_id = {}
        self.unanswered_cost = 0

    def add(self, group: SetGroup, now_s: float) -> None:
        """Store the sets of a group, and add them to the next flight."""
        counters = self._turn.counters
        counters.writes += len(group.items)
        delete_count = 0
        stored = []
        for item in group.items:
            delete_count += item.is_delete
            try:
                self._store(group, item)
            except Exception as error:
                self._fail(group, item, error)
            else:
                stored.append(item)
        counters.direct_sets += len(group.items) - delete_count
        if delete_count:
            counters.direct_deletes += delete_count
        group.items = stored
        self.carry(group, now_s)

    def carry(self, group: SetGroup, now_s: float) -> None:
        """Add a group that has been stored to the next flight."""
        flight = self._flight_for(group, now_s)
        for item in group.items:
            _board(flight, item)
        flight.groups.append(group)
        flight.cost += group.cost
        self.unanswered_cost += group.cost
        self._answer_if_met(flight, group)
        if flight.cost >= _FLIGHT_COST:
            self.depart()

    def _flight_for(self, group: SetGroup, now_s: float) -> Flight:
        flight = self._open
        if flight is not None and flight.check == group.check and flight.timeout_ms == group.timeout_ms:
            return flight
        self.depart()
        self._open = flight = Flight.__new__(Flight)
        flight.check = group.check
        flight.timeout_ms = group.timeout_ms
        flight.began_s = now_s
        flight.groups = []
        flight.cost = 0
        flight.waiting = {}
        return flight

    def _store(self, group: SetGroup, item: Item) -> None:
        if item.is_delete:
            item.record = self._minting.delete(item.partition, item.key, item.held, item.result)
            item.held = None
        else:
            item.record = self._minting.put(
                item.rule.route, item.partition, item.key, item.flags, item.payload, item.ttl_ms, group.fill
            )
            item.payload = b""
        if item.is_described:
            now_ms = self._turn.now_ms
            item.metadata = metadata_of(item.record, read(item.record, now_ms), item.key, now_ms)
        if item.operation_id is not None:
            self._operations.remember(item.operation_id, item.key)
            if not item.result:
                self._operations.remember(item.operation_id + FOUND_NOTHING, item.key)
        if item.rule.first:  # the first owner may repeat it, so later requests on its key must wait
            if group.connection not in self._ordered_sets:
                self._ordered_sets[group.connection] = {}
            self._ordered_sets[group.connection][item.rid] = item.sent_key

    def _fail(self, group: SetGroup, item: Item, cause: Exception) -> None:
        error = self._turn.error_for(cause, kind=str(DELETE if item.is_delete else SET))
        if group.many_rid is None:
            self._turn.fail(group.connection, item.rid, error)
        else:
            self._turn.fail(NO_CLIENT, item.rid, error)  # which only counts it
            group.failed.append([item.rid, error.code, str(error)])

    def depart(self) -> None:
        """Send the flight that has been filled, if there is one."""
        flight = self._open
        self._open = None
        if flight is None or not flight.waiting:
            return
        self._in_flight.last_id = flight.request_id = self._in_flight.last_id + 1
        flight.digest = self._cluster.digest
        self.by_id[flight.request_id] = flight
        clock = self._turn.clock.last
        for peer, payload in flight.waiting.items():
            message = (
                WRITE,
                flight.request_id,
                clock,
                flight.digest,
                flight.timeout_ms,
                None,
                payload,
                False,
                flight.check,
            )
            self._queue_of(peer).append(message)

    def acknowledge(self, flight: Flight, peer: ConnectionId, now_s: float) -> None:
        """Count a plain acknowledgement."""
        if flight.waiting.pop(peer, None) is None:
            return
        for group in flight.groups:
            if not group.is_answered:
                self._answer_if_met(flight, group)
        if not flight.waiting:
            del self.by_id[flight.request_id]
            self._in_flight.pending.pop(flight.request_id, None)
        links = self._cluster.links
        links.succeeded(links.by_connection[peer], (now_s - flight.began_s) * 1000)

    def hand_over(self, flight: Flight) -> None:
        """Forget a flight that is being promoted."""
        del self.by_id[flight.request_id]
        for group in flight.groups:
            if not group.is_answered:
                self.unanswered_cost -= group.cost

    def _answer_if_met(self, flight: Flight, group: SetGroup) -> None:
        for rule in group.rules:
            if group.items and not rule.is_met(flight.waiting):
                return
        group.is_answered = True
        group.make_transaction = None  # it holds whole records
        self.unanswered_cost -= group.cost
        if group.answers is not None:
            for connection, reply in group.answers:
                self._queue_of(connection).append(reply)
            return
        replies = self._queue_of(group.connection)
        if group.many_rid is not None:
            replies.append((RESULT, group.many_rid, group.failed))
            return
        ordered = self._ordered_sets.get(group.connection)
        for item in group.items:
            replies.append(item.reply(item.rid))
            if ordered is not None:
                ordered.pop(item.rid, None)
        if ordered is not None and not ordered:
            del self._ordered_sets[group.connection]

    def _queue_of(self, connection: ConnectionId) -> list[Message]:
        sends = self._turn.effects.sends
        return sends.setdefault(connection, [])


def _board(flight: Flight, item: Item) -> None:
    for peer in item.rule.peers:
        payload = flight.waiting.get(peer)
        if payload is None:
            payload = flight.waiting[peer] = []
        payload.append(item.key)
        payload.append(item.record)
