"""The hot path: one Trio task serves all of a node's sockets from one selector, in turns.

A turn reads every ready socket, passes all messages to the core in one call, and writes once to each connection with
output. It never waits and reads a bounded number of bytes, so gossip and timers are not starved. A connection is
reported before its first message. There is no task, timer, closure or exception per request.

A read that the node can answer directly (``node.direct.reads``) gets its reply as soon as it is parsed. If
nothing else has arrived and nothing is due, the core takes no turn. In the compiled build, ``compiled.loop`` answers
most of them while it waits for the sockets, and most plain sets too (``node.direct.writes``).

All sockets are read into one buffer, because allocating one per read is slow in a heap fragmented by a full store. One
cancel scope serves many turns, since a scope per turn costs as much as several requests. Its deadline is set only
before a sleep, and only if it has moved.

Waiting through Trio costs about 15 µs more than waiting in the selector, three times per replicated write. A dedicated
process therefore sets `linger_s`, and blocks in the selector for that long before it lets Trio wait. Other tasks run
after each turn, or at least every `linger_s`.
"""

import math
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import Final, Protocol

import attrs
import trio

from dynacache.common.entropy import instant_now, monotonic_now, wall_ns_now
from dynacache.common.extensions.loading import is_compiled
from dynacache.common.wire.codec import (
    KEPT_BYTES,
    Encoder,
    frame_of_packed,
    pack_in_place,
    pack_message,
    pieces_of_packed,
)
from dynacache.common.wire.messages import ERROR, GET, READ_REPLY, WRITE
from dynacache.common.wire.pieces import LARGE_BYTES, Buffer, Pieces, pack_in_pieces
from dynacache.common.wire.positions import READ_ANSWERS_AT, WRITE_PAYLOAD_AT
from dynacache.config import NetworkConfig
from dynacache.core.admission.core import Admission
from dynacache.core.coordinator.request.key_order import size_of
from dynacache.core.events import (
    Close,
    Connect,
    ConnectionId,
    Disconnect,
    Effects,
    Halt,
    Input,
    LoopLag,
    Message,
    Note,
    Received,
    Stopped,
    TrimMemory,
)
from dynacache.core.node.direct.reads import GOSSIP_AGE_S, MANY_ROOM_BYTES, READ_KINDS, ROOM_BYTES, DirectReads
from dynacache.core.observability.requests import RequestMeter
from dynacache.errors import DynacacheError, ProtocolError
from dynacache.server.accepting import Listeners
from dynacache.server.connections import Connection
from dynacache.server.dialects import ANSWERED, DialectListener
from dynacache.server.gossip import GossipSocket
from dynacache.server.listener import Listener
from dynacache.server.memory import BUFFERS_LIMIT_BYTES
from dynacache.server.pauses import PauseWatch
from dynacache.server.poller import READABLE, UNREAD, WRITABLE
from dynacache.server.transport import Transport
from dynacache.types import Instant, Role

_BULK: Final = Role.BULK
"""Looking up an enum member is too slow for the hot path."""
_KIND: Final = itemgetter(0)
EVENT_LIMIT: Final = 256
"""The most sockets served in one turn."""
THROTTLED_BYTES: Final = 16 * 1024
"""The bytes read from all clients in one throttled turn, shared evenly."""
SHARE_S: Final = 0.025
SWEEP_INTERVAL_S: Final = 1.0
LAG_NOTICE_S: Final = 0.05
"""A wake-up later than this is reported to the core."""
LONG_PAUSE_S: Final = 2.0
BACKLOG_S: Final = 1.0
"""For so long after a long pause, the input of a client that has closed its connection is discarded.

That client has timed out and moved on. Redis and HTTP requests carry no send time, so they would undo its later writes.
"""

Other = Connect | Disconnect | Note | Stopped | TrimMemory | Halt
"""The effects that concern neither messages nor one connection."""


class Core(Protocol):
    """What the loop drives: the node, or bootstrap before there is one."""

    @property
    def direct(self) -> DirectReads | None:
        """Its entry point for reads that need no turn, if it has one."""
        ...

    def handle(self, now: Instant, received: Sequence[Received], inputs: Sequence[Input] = ()) -> Effects:
        """Handle one turn's messages and inputs, and return the effects."""
        ...

    def next_deadline(self) -> float:
        """Return the monotonic time at which `handle` must be called even if nothing arrives."""
        ...


@attrs.frozen
class LoopStatistics:
    """Totals since the start, and the connections open now."""

    turns: int
    received_bytes: int
    sent_bytes: int
    connections: int
    clients: int
    accepted: int
    refused: int
    lag_s_max: float


@attrs.define(eq=False)
class DataLoop:
    """All sockets of one node. `run` it in a task; call everything else from the same thread."""

    network: NetworkConfig
    core: Core
    transport: Transport
    perform: Callable[[Other], None]
    listener: Listener | None = None
    gossip: GossipSocket | None = None
    linger_s: float = 0.0
    """How long the loop blocks in its selector before it lets Trio wait. Only for a dedicated process."""
    buffer_bytes: int = BUFFERS_LIMIT_BYTES
    accepts_at_once: bool = True
    """Otherwise connections to ``listener`` are refused until `start_accepting`."""

    listeners: Listeners = attrs.field(init=False)
    admission: Admission = attrs.field(init=False)
    meter: RequestMeter | None = attrs.field(default=None, init=False)
    """None while metrics are off."""
    dialects: list[DialectListener] = attrs.field(factory=list, init=False)
    """The listeners of clients that speak other protocols."""
    throttled: bool = attrs.field(default=False, init=False)
    """Read little from clients, so that cleanup keeps up with writes.

    Peers are not throttled, because one link carries the replication traffic of all clients.
    """

    direct: DirectReads | None = attrs.field(default=None, init=False)
    """None while messages from peers wait for the turn, so that no read overtakes a write that arrived before it."""
    due_s: float = attrs.field(factory=monotonic_now, init=False)
    """When the next turn is due even if nothing arrives."""
    backlog_until_s: float = attrs.field(default=0.0, init=False)
    """See `BACKLOG_S`."""
    gossip_due_s: float = attrs.field(default=0.0, init=False)
    """See `GOSSIP_AGE_S`."""
    has_served: bool = attrs.field(default=False, init=False)
    """The compiled loop has served a socket in its latest call, so it lingers again, as after a turn."""
    pauses: PauseWatch = attrs.field(factory=PauseWatch, init=False)

    _answered: int = attrs.field(default=0, init=False)
    """How many of this iteration's ready sockets have been served completely without the core's turn."""
    _declined: ConnectionId = attrs.field(default=0, init=False)
    """The connection whose dialect has just had a read declined, so that it is not offered again."""
    _now: Instant = attrs.field(factory=instant_now, init=False)
    _buffer: memoryview = attrs.field(init=False)
    """The shared receive buffer."""
    _poll: Callable[[int, float], list[tuple[int, int]]] = attrs.field(init=False)
    _encoder: Encoder = attrs.field(factory=Encoder, init=False)
    _sleep: trio.CancelScope = attrs.field(factory=trio.CancelScope, init=False)
    _sweep_due_s: float = attrs.field(factory=monotonic_now, init=False)
    _sweep_interval_s: float = attrs.field(init=False)
    _finish_by_s: float = attrs.field(default=math.inf, init=False)
    _shared_until_s: float = attrs.field(default=0.0, init=False)
    _turns: int = attrs.field(default=0, init=False)
    _lag_s_max: float = attrs.field(default=0.0, init=False)

    def __attrs_post_init__(self) -> None:
        """Register the listening and gossip sockets, and sweep at least twice within the shortest timeout."""
        network = self.network
        self.admission = Admission(self.transport, self.buffer_bytes)
        self._buffer = memoryview(bytearray(network.receive_bytes))
        self._poll = self.transport.poller.poll
        shortest_s = min(network.hello_timeout_s, network.frame_timeout_s, network.idle_timeout_s)
        self._sweep_interval_s = max(0.02, min(SWEEP_INTERVAL_S, shortest_s / 2))
        self.listeners = Listeners(self.transport)
        if self.accepts_at_once:
            self.start_accepting()
        if self.gossip is not None:
            self.transport.poller.register(self.gossip.descriptor)

    # Called by the server

    def statistics(self) -> LoopStatistics:
        """Return the loop's counters."""
        transport = self.transport
        return LoopStatistics(
            turns=self._turns,
            received_bytes=transport.traffic.received_bytes,
            sent_bytes=transport.traffic.sent_bytes,
            connections=len(transport.by_number),
            clients=transport.clients,
            accepted=transport.traffic.accepted,
            refused=transport.traffic.refused,
            lag_s_max=self._lag_s_max,
        )

    def figures(self) -> dict[str, float]:
        """Return the metrics for TCP traffic and pauses."""
        return {
            "network_received_bytes": self.transport.traffic.received_bytes,
            "network_sent_bytes": self.transport.traffic.sent_bytes,
            "clients_disconnected_stalled": self.admission.disconnected,
            "pause_recent_ms": round(self.pauses.recent_s(monotonic_now()) * 1000, 3),
            "pauses_long": self.pauses.long,
        }

    def awaited(self) -> list[tuple[ConnectionId, int]]:
        """Return the requests at the core for which a dialect waits, or a connection holds buffer memory."""
        found = []
        for number, connection in self.transport.by_number.items():
            rids = [] if connection.dialect is None else list(connection.dialect.awaited())
            if (flow := self.admission.flows.get(number)) is not None:
                unsent = {message[1] for message in flow.backlog} if rids else ()
                rids = [rid for rid in (*rids, *flow.reserved) if rid not in unsent]
            found += [(number, rid) for rid in rids]
        return found

    def add_input(self, item: Input) -> None:
        """Queue an input for the core, and wake the loop."""
        self.transport.inputs.append(item)
        self._sleep.cancel()

    def wake(self) -> None:
        """Run a turn soon, because a deadline has changed."""
        self.due_s = min(self.due_s, monotonic_now())
        self._sleep.cancel()

    def share(self) -> None:
        """Do not linger for the next `SHARE_S` seconds, because other tasks of this process have work to do."""
        self._shared_until_s = monotonic_now() + SHARE_S

    def replace_core(self, core: Core) -> None:
        """Hand the loop to another core, and report to it every connection that is open."""
        self.core, self.pauses = core, PauseWatch()  # loading a data directory is no pause
        self.direct = None
        self.has_served = False
        self._poll = self.transport.poller.poll
        if core.direct is not None:
            core.direct.wake = self._require_turn
            if is_compiled("dynacache.server.compiled.loop"):
                from dynacache.server.compiled.loop import ReadLoop  # its source needs Cython

                self._poll = ReadLoop(self, READABLE, UNREAD, monotonic_now, wall_ns_now).poll
        self.transport.inputs[:] = [
            each.connected()
            for each in self.transport.by_number.values()
            if each.hello is None and each.closing_s is None
        ]
        self.due_s = monotonic_now()
        self._sleep.cancel()

    def start_accepting(self) -> None:
        """Accept the connections of peers and native clients. Raises AddressInUse."""
        if self.listener is not None:
            self.listener.listen()
            self.listeners.add(self.listener, self.transport.accept)

    def stop_listening(self) -> None:
        """Refuse new connections."""
        if self.listener is not None:
            self.listeners.close(self.listener)
            self.listener = None

    def finish(self, deadline_s: float) -> None:
        """Make `run` return once all output is sent, or at the monotonic time ``deadline_s``."""
        self._finish_by_s = deadline_s
        self._sleep.cancel()

    async def run(self) -> None:
        """Serve until `finish` takes effect. All sockets are closed on any exit."""
        inputs = self.transport.inputs
        descriptor = self.transport.poller.fileno()
        wait_readable = trio.lowlevel.wait_readable
        checkpoint = trio.lowlevel.checkpoint
        self.due_s = yielded_s = monotonic_now()
        try:
            while self._finish_by_s == math.inf or not self._drained():
                alarm_s = math.inf
                with trio.CancelScope() as self._sleep:
                    while self._finish_by_s == math.inf or not self._drained():
                        now_s = monotonic_now()
                        linger_s = self.linger_s if now_s >= self._shared_until_s else 0.0
                        patience_s = self.due_s - now_s
                        if patience_s > linger_s:
                            patience_s = linger_s
                        events = self._poll(EVENT_LIMIT, 0.0 if inputs or patience_s < 0.0 else patience_s)
                        if (
                            not events
                            and not inputs
                            and (now_s := monotonic_now()) < self.due_s
                            and not self.has_served
                        ):
                            wake_s = min(self.due_s, self._finish_by_s)
                            if wake_s != alarm_s:
                                alarm_s = wake_s
                                self._sleep.deadline = trio.current_time() + (wake_s - now_s)
                            await wait_readable(descriptor)
                            events = self._poll(EVENT_LIMIT, 0.0)
                            now_s = yielded_s = monotonic_now()
                        if events or inputs or now_s >= self.due_s:
                            self.turn(events)
                        if now_s - yielded_s > linger_s:  # after the turn, so that no request waits for it
                            yielded_s = now_s
                            await checkpoint()
                yielded_s = monotonic_now()  # the cancelled wait has let other tasks run
        finally:
            self._close_everything()

    def _drained(self) -> bool:
        waiting = any(each.output_bytes for each in self.transport.by_number.values())
        return not waiting or monotonic_now() >= self._finish_by_s

    # One turn

    def turn(self, events: Sequence[tuple[int, int]]) -> None:
        """Read the ready sockets. Unless that has served them all, call the core once and perform its effects."""
        self._now = now = instant_now()
        now_s = now.monotonic_s
        if now_s >= self.pauses.due_s:
            self.pauses.look(now_s)
        if now_s - self.due_s > LAG_NOTICE_S:
            self._note_lag(now_s - self.due_s, now_s)
        self._answered = 0
        received = self._receive_all(events, now_s)
        pending = self.transport.inputs
        if not received and 0 < self._answered == len(events) and now_s < self.due_s and not pending:
            return
        self._turns += 1
        for dialect in self.dialects:
            if dialect.due_s <= now_s:
                received += dialect.resume(now_s)
        admission = self.admission
        if admission.flows:
            received += admission.resume(now_s)
        if admission.refusals:
            self._send_refusals()
        admission.pacing.turn += 1
        self.direct = None
        effects = self.core.handle(now, received, self._take_inputs() if pending else ())
        del received  # frees large values before their messages to the replicas are encoded
        self.deliver(effects)
        self.direct = self.core.direct
        if now_s >= self._sweep_due_s:
            self._sweep(now_s)
        due_s = self.core.next_deadline()
        if self.admission.flows:
            ended_s = monotonic_now()
            due_s = min(due_s, max(ended_s, self.admission.next_deadline(ended_s)))
        for dialect in self.dialects:
            if dialect.due_s < due_s:
                due_s = max(dialect.due_s, monotonic_now())
        self.due_s = due_s if due_s < self._sweep_due_s else self._sweep_due_s  # noqa: FURB136 - hot path

    def _send_refusals(self) -> None:
        effects = Effects()
        effects.sends.update(self.admission.refusals)
        self.admission.refusals.clear()
        self.deliver(effects)

    def _take_inputs(self) -> list[Input]:
        inputs = self.transport.inputs.copy()
        self.transport.inputs.clear()
        return inputs

    def deliver(self, effects: Effects) -> None:
        """Perform the effects of this turn, or of an earlier one that waited for the disk."""
        answered = None
        if effects.sends and (meter := self.meter) is not None and meter.followed:
            answered = self.transport.attempt(None, meter.answered, effects.sends)
        if effects.shared:
            self._send_shared(effects)
        if effects.sends:
            self._send_own(effects.sends)
        if answered and self.meter is not None:
            self.transport.attempt(None, self.meter.sent, answered, monotonic_now())
        if effects.datagrams and self.gossip is not None:
            self.gossip.send(effects.datagrams)
        for other in effects.others:
            if isinstance(other, Close):
                connection = self.transport.by_number.get(other.connection)
                if connection is not None:
                    self.transport.close(connection, ProtocolError(other.reason))
            else:
                self.perform(other)

    def _receive_all(self, events: Sequence[tuple[int, int]], now_s: float) -> list[Received]:
        received: list[Received] = []
        budget_bytes = self.network.turn_limit_bytes
        for descriptor, mask in events:
            connection = self.transport.by_descriptor.get(descriptor)
            if connection is None:
                self.transport.attempt(None, self._serve_special, descriptor)
                continue
            try:
                if mask & WRITABLE:
                    self._serve_writable(connection, received)
                    if mask == WRITABLE:
                        continue
                if not mask:  # UNREAD
                    if not connection.is_client:
                        self._take_unserved(connection, received)
                        continue
                    data, count = connection.take_unread()
                elif budget_bytes <= 0:
                    continue
                else:
                    buffer = self._buffer
                    if connection.is_client and (self.throttled or self.admission.is_input_full):
                        buffer = buffer[: self._read_limit(connection, len(events))]
                    try:
                        count = connection.receive_into(buffer)
                    except BlockingIOError:
                        continue
                    except OSError:
                        count = 0
                    if not count:
                        self.transport.hang_up(connection)
                        continue
                    data = buffer[:count]
                    connection.traffic.received_bytes += count
                    if monotonic_now() > self.gossip_due_s:
                        self.read_gossip()
                if now_s < self.backlog_until_s and connection.is_client and connection.has_ended():
                    self.transport.lose(connection)
                    continue
                budget_bytes -= count
                connection.heard_s = now_s
                try:
                    messages = connection.feed(data) if connection.open else self._greet(connection, data)
                except DynacacheError as error:
                    self.transport.refuse(connection, error)
                    continue
                if not connection.is_client:
                    self.direct = None
                    if not messages:
                        self.admission.expect_from_peer(connection)
                elif messages is ANSWERED:
                    connection.is_reading = True
                    self._answered += 1
                elif connection.open:
                    # A batch may be answered in part, and no other client's write may come between its parts.
                    if connection.number == self._declined:
                        self._declined = 0
                    elif messages and messages[0][0] in READ_KINDS and (not received or len(messages) == 1):
                        messages = self._answer_directly(connection, messages)
                        if not messages:
                            continue
                    if self.meter is not None:
                        self.meter.arrived(connection.number, messages, now_s)
                    messages = self.admission.offer(connection, messages, count, now_s)
                if messages:
                    received.append((connection.number, messages))
            except Exception as error:
                self.transport.abort(connection, error)
        return received

    def _greet(self, connection: Connection, data: Buffer) -> list[Message]:
        return self.transport.greet(connection, bytes(data))

    def _take_unserved(self, peer: Connection, received: list[Received]) -> None:
        self.direct = None
        if peer.unserved:
            received.append((peer.number, peer.unserved))
            peer.unserved = []
        else:
            self.admission.expect_from_peer(peer)

    def _read_limit(self, connection: Connection, ready_count: int) -> int:
        if self.admission.is_input_full:
            return self.admission.read_limit(connection)
        return THROTTLED_BYTES // ready_count

    # Direct reads

    def read_directly(self, connection: Connection, message: Message) -> Message | None:
        """Return the reply to a read of a dialect that awaits no other, or None if it needs a turn."""
        direct = self.direct
        if direct is None or self.transport.inputs or connection.output_bytes:
            return None
        grant = connection.grant
        if grant is not None and not grant.is_root and not self.transport.access.allows(grant, message):
            return None
        room_bytes = ROOM_BYTES if message[0] == GET or self.admission.readers else MANY_ROOM_BYTES
        reply = direct.read(self._now, connection.number, message, room_bytes)
        if reply is None:
            self._declined = connection.number
        elif self.meter is not None:
            self.meter.count_direct(message, reply, self._now.monotonic_s, monotonic_now)
        return reply

    def _answer_directly(self, connection: Connection, messages: list[Message]) -> list[Message]:
        """Send the replies to the leading requests that need no turn, and return the other requests."""
        direct = self.direct
        number = connection.number
        if direct is None or self.transport.inputs or number in self.admission.flows or connection.reader.pending_bytes:
            return messages
        if len(messages) == 1:
            room_bytes = ROOM_BYTES if messages[0][0] == GET or self.admission.readers else MANY_ROOM_BYTES
            if (reply := direct.read(self._now, number, messages[0], room_bytes)) is None:
                return messages
            replies = [reply]
        elif not (replies := direct.read_leading(self._now, number, messages)):
            return messages
        if connection.dialect is None:
            self.transport.send(connection, self._encoder.frame(replies))
        else:
            connection.dialect.reply(replies)
            for dialect in self.dialects:
                if dialect.due_s < self.due_s:
                    self._require_turn()
        if connection.output_bytes:
            self.admission.sent(connection, [], 0)
            self._require_turn()
        if self.meter is not None:
            for at, reply in enumerate(replies):
                self.meter.count_direct(messages[at], reply, connection.heard_s, monotonic_now)
        if len(replies) == len(messages):
            connection.is_reading = True
            self._answered += 1
            return []
        return messages[len(replies) :] if connection.open else []

    def send_rest(self, connection: Connection, data: bytes, now_s: float) -> None:
        """Send output of the compiled loop that needs encryption, or that the socket has not taken."""
        self.transport.send(connection, data)
        if connection.output_bytes:
            if connection.dialect is None:
                self.admission.sent(connection, [], 0)
            else:
                connection.dialect.reply([])
            self.due_s = min(self.due_s, now_s)

    def _require_turn(self) -> None:
        self.due_s = min(self.due_s, self._now.monotonic_s)

    # Output

    def _serve_writable(self, connection: Connection, received: list[Received]) -> None:
        self._require_turn()
        self.transport.flush(connection)
        if messages := self.admission.writable(connection, self._now.monotonic_s):
            received.append((connection.number, messages))

    def _send_own(self, sends: dict[ConnectionId, list[Message]]) -> None:
        transport = self.transport
        pacing = self.admission.pacing
        for number, messages in sends.items():
            connection = transport.by_number.get(number)
            if connection is None:
                continue
            try:
                if number in pacing.unanswered:
                    pacing.answered(number, messages)
                if number in self.admission.unreserved:
                    self.admission.learn(connection, messages)
                if connection.dialect is not None:
                    connection.dialect.reply(messages)
                    continue
                if ERROR in map(_KIND, messages) and connection.is_client and self.meter is not None:
                    self.meter.count_errors(messages)
                if connection.role is _BULK:  # its messages may be large, so they are not copied into a frame
                    self._send_chunks(connection, [], list(map(_pack, messages)))
                    continue
                try:
                    frame = self._encoder.frame(messages)
                except ValueError as error:
                    transport.close(connection, ProtocolError(str(error)))
                    continue
                transport.send(connection, frame)
                if connection.output_bytes or number in self.admission.flows:
                    self.admission.sent(connection, messages, len(frame))
            except Exception as error:
                transport.abort(connection, error)

    def _send_shared(self, effects: Effects) -> None:
        """Encode each shared message once. A connection's own messages precede them in its frame."""
        transport = self.transport
        chunks_of: dict[ConnectionId, list[memoryview | Pieces]] = {}
        for numbers, message in effects.shared:
            try:
                packed = _pack(message)
            except Exception as error:
                for number in filter(transport.by_number.__contains__, numbers):
                    transport.abort(transport.by_number[number], error)
                continue
            is_alone = len(effects.shared) == 1 and effects.sends.keys().isdisjoint(numbers)
            if is_alone and type(packed) is memoryview and len(packed) <= KEPT_BYTES:
                self._send_frame(numbers, packed)
                return
            for number in numbers:
                chunks_of.setdefault(number, []).append(packed)
        for number, chunks in chunks_of.items():
            connection = transport.by_number.get(number)
            if connection is not None and connection.dialect is None:  # a dialect has no use for a topology
                transport.attempt(connection, self._send_chunks, connection, effects.sends.pop(number, []), chunks)

    def _send_frame(self, numbers: Sequence[ConnectionId], packed: memoryview) -> None:
        """Send a small message to connections that get nothing else, so that they can share its frame."""
        transport = self.transport
        frame = b""
        for number in numbers:
            connection = transport.by_number.get(number)
            if connection is not None and connection.dialect is None:
                try:
                    frame = frame or frame_of_packed([packed], 1)
                    transport.send(connection, frame)
                    if connection.is_client:
                        self.admission.sent(connection, [], len(frame))
                except Exception as error:
                    transport.abort(connection, error)

    def _send_chunks(self, connection: Connection, own: list[Message], shared: list[memoryview | Pieces]) -> None:
        transport = self.transport
        chunks: list[Buffer | Pieces] = [*map(pack_message, own), *shared]
        try:
            pieces = pieces_of_packed(chunks)
        except ValueError as error:
            transport.close(connection, ProtocolError(str(error)))
            return
        for piece in pieces:
            if connection.number in transport.by_number:
                transport.send(connection, piece)
        if connection.number in self.admission.pacing.unanswered:
            self.admission.pacing.answered(connection.number, own)
        if connection.is_client:
            self.admission.sent(connection, own, sum(map(len, pieces)))

    # Rare events

    def _serve_special(self, descriptor: int) -> None:
        if self.gossip is not None and descriptor == self.gossip.descriptor:
            self.read_gossip()
        else:
            self.listeners.accept(descriptor)

    def read_gossip(self) -> None:
        """Queue the datagrams that have arrived as inputs for the core."""
        self.gossip_due_s = monotonic_now() + GOSSIP_AGE_S
        if self.gossip is not None:
            self.transport.inputs += self.gossip.receive()

    def _note_lag(self, lag_s: float, now_s: float) -> None:
        if lag_s > LONG_PAUSE_S:
            self.backlog_until_s = now_s + BACKLOG_S
        self._lag_s_max = max(self._lag_s_max, lag_s)
        self.transport.inputs.insert(0, LoopLag(lag_s))

    def _sweep(self, now_s: float) -> None:
        self._sweep_due_s = now_s + self._sweep_interval_s
        self.transport.sweep(now_s)
        self.listeners.resume()

    def _close_everything(self) -> None:
        self.stop_listening()
        if self.gossip is not None:
            self.gossip.close()
        self.transport.close_everything()


def _pack(message: Message) -> memoryview | Pieces:
    """Encode a message. Every peer that stores or reads a large record gets it from where it is."""
    if message[0] == WRITE and max(map(len, message[WRITE_PAYLOAD_AT]), default=0) > LARGE_BYTES:
        return pack_in_pieces(message)
    if message[0] == READ_REPLY and size_of(message[READ_ANSWERS_AT]) > LARGE_BYTES:
        return pack_in_pieces(message)
    return pack_in_place(message)
