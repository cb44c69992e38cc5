"""Runs admission control on the connections of one process, as ``dynacache.server.data_loop`` does.

Simulated streams have unlimited buffers, so requests wait only for their turn and their credit, and never for memory.
"""

from collections.abc import Callable
from typing import Any, Final, TypeVar

import attrs

from dynacache.common.wire.busy import is_busy
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.requests import RID_AT
from dynacache.config import NetworkConfig
from dynacache.core.admission.coordinators import Coordinators
from dynacache.core.admission.core import Admission
from dynacache.core.admission.ports import Dialect
from dynacache.core.events import ConnectionId, Effects, Message, Note, Received
from dynacache.core.node import Node

from .connections import Connections
from .recorder import Recorder

T = TypeVar("T")

PACED: Final = "a request was paced"
REFUSED: Final = "a request was refused as busy"

_BUDGET_BYTES: Final = 32 * 1024 * 1024
_TURN_S: Final = 0.0001
"""The least time until the next turn for waiting requests."""


@attrs.define(eq=False, repr=False)
class _Client:
    """A client's connection, as admission control sees it."""

    number: ConnectionId
    dialect: Dialect | None
    unread: list[Message] = attrs.field(factory=list)
    """What a server would have left in the socket."""
    refused_rids: set[int] = attrs.field(factory=set)
    open: bool = True
    is_client: bool = True
    reader: FrameReader = attrs.field(factory=lambda: FrameReader(0))
    output_bytes: int = 0
    progress_s: float = 0.0
    paused: bool = False
    wants_room: bool = False
    is_reading: bool = False
    admitted_s: float = 0.0
    guess_bytes: int = 0

    def observe_progress(self, now_s: float) -> None:
        self.progress_s = now_s

    def held_bytes(self) -> int:
        return 0

    def is_read(self) -> bool:
        """A Redis session has read its commands before they come here."""
        return not self.paused or self.dialect is not None


@attrs.define(eq=False, repr=False)
class _Transport:
    """The clients of a process, as admission control sees them."""

    network: NetworkConfig
    note: Callable[[Note], None]
    connections: Connections
    by_number: dict[ConnectionId, _Client] = attrs.field(factory=dict)
    ready: dict[_Client, None] = attrs.field(factory=dict)
    """The clients that a selector would report."""
    lost: Callable[[Any], None] = lambda _: None
    link_limit_bytes: float = 0

    def progressed(self, connection: _Client) -> None:
        if connection.wants_room or (connection.unread and connection.is_read()):
            self.ready[connection] = None

    def lose(self, connection: _Client) -> None:
        self.connections.lose(self.connections.by_number[connection.number])

    def attempt(self, connection: _Client | None, work: Callable[..., T], *arguments: Any) -> T:
        return work(*arguments)

    def is_replication_behind(self) -> bool:
        return False

    def client(self, number: ConnectionId) -> _Client | None:
        """Return None for a peer, or for a connection that has closed before anything of it could wait."""
        connection = self.connections.by_number.get(number)
        if number not in self.by_number and connection is not None and connection.name == "client":
            self.by_number[number] = _Client(number, connection.dialect)
        return self.by_number.get(number)

    def forget_closed(self) -> None:
        for number in sorted(self.by_number.keys() - self.connections.by_number.keys()):
            client = self.by_number.pop(number)
            client.open = False
            self.ready.pop(client, None)
            self.lost(client)


class Admitting:
    """The admission control of one node."""

    def __init__(self, node: Node, connections: Connections, recorder: Recorder) -> None:
        self._node_id = node.node_id
        self._recorder = recorder
        self._heap = connections.heap
        self._transport = _Transport(node.config.network, lambda note: recorder.note(node.node_id, note), connections)
        self._admission = Admission(self._transport, _BUDGET_BYTES)
        self._admission.pacing.coordinators = Coordinators.seen_by(node)

    def is_crowded(self) -> bool:
        """Return whether several connections wait."""
        return self._admission.pacing.is_crowded()

    def holds(self, number: ConnectionId) -> bool:
        """Return whether a connection has waiting requests, which nothing may overtake between turns."""
        client = self._transport.by_number.get(number)
        return client is not None and (number in self._admission.flows or bool(client.unread))

    def awaits_replies(self, number: ConnectionId) -> bool:
        """Return whether a connection's replies need a turn, because they may let other requests start."""
        pacing = self._admission.pacing
        return number in self._admission.flows or (number in pacing.unanswered and bool(pacing.waiting))

    def admit(self, received: list[Received], perform: Callable[[Effects], None]) -> list[Received]:
        """Return what the node gets in this turn, and send the refusals."""
        admission = self._admission
        transport = self._transport
        statistics = admission.pacing.statistics
        waited_before = statistics.waited_writes - statistics.busy_refusals
        ready, transport.ready = transport.ready, {}
        admitted = [(each.number, admission.writable(each, self._heap.now_s) + self._read(each, [])) for each in ready]
        for number, messages in received:
            client = transport.client(number)
            admitted.append((number, messages if client is None else self._read(client, messages)))
        transport.forget_closed()
        if admission.flows:
            admitted += admission.resume(self._heap.now_s)
        if admission.refusals:
            perform(self._take_refusals())
        admission.pacing.turn += 1
        self._recorder.coverage[PACED] += statistics.waited_writes - statistics.busy_refusals - waited_before
        if statistics.busy_refusals:
            self._record_started_refusals(admitted)
        return [(number, messages) for number, messages in admitted if messages]

    def sent(self, effects: Effects) -> None:
        """Release the credit of the requests that a node answers."""
        admission = self._admission
        for number, replies in effects.sends.items():
            if number in admission.pacing.unanswered:
                admission.pacing.answered(number, replies)
            if number in admission.flows:
                admission.sent(self._transport.by_number[number], replies, 0)

    def deadline_before(self, due_s: float) -> float:
        """Return when the next turn is due, given the node's own deadline."""
        soonest_s = self._heap.now_s + _TURN_S
        if self._transport.ready:
            return min(due_s, soonest_s)
        if self._admission.flows:
            return min(due_s, max(soonest_s, self._admission.next_deadline(self._heap.now_s)))
        return due_s

    def _read(self, client: _Client, arrived: list[Message]) -> list[Message]:
        client.unread += arrived
        if not client.unread or not client.is_read():
            return []
        messages, client.unread = client.unread, []
        return self._admission.offer(client, messages, 0, self._heap.now_s)

    def _take_refusals(self) -> Effects:
        effects = Effects()
        effects.sends.update(self._admission.refusals)
        self._admission.refusals.clear()
        for number, replies in effects.sends.items():
            rids = [reply[RID_AT] for reply in replies if is_busy(reply)]
            self._recorder.coverage[REFUSED] += len(rids)
            if client := self._transport.by_number.get(number):
                client.refused_rids.update(rids)
        return effects

    def _record_started_refusals(self, admitted: list[Received]) -> None:
        for number, messages in admitted:
            if client := self._transport.by_number.get(number):
                started = [message for message in messages if message[RID_AT] in client.refused_rids]
                self._recorder.started_refusals += [(self._node_id, f"{message!r:.100}") for message in started]
