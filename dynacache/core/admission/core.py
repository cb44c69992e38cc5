"""Admission control: client requests reach the core only when there is buffer memory, and time, for them.

Small batches pass at once. Anything else joins its connection's backlog and is admitted in arrival order, one slice
each time the socket is writable. A slice reserves its estimated size until its replies have left the process. A
connection with a backlog is not read, so TCP slows its client down.

Writes must first get their turn (``pacing``), and are refused if that takes too long (``shedding``). What
subscribers have not read yet has its own limit (``subscribers``).

Reservations come from separate pools, so that one kind of traffic cannot starve another. A pool admits while it is
below its size, so even the largest value gets its turn. Clients that hold an exhausted pool without making progress
are disconnected. Peers are always read, because their messages complete the requests that hold the reservations. Only
their large reads wait (``server.peer_reads``).

One slow download counts for at most half of its pool, so it cannot keep all other reads waiting. Those still reserve
working memory for all of it.

The size of a value on another node is guessed from the connection's earlier replies. If that guess is small, one such
get at a time passes at once too.

A large slice also waits until the node has made room for serving it. A large reply that a gateway has built by
itself waits for a pool like a read of its size.

A gateway that converts or sends replies over several turns reserves their memory. When it needs more, it goes first in
the same pool, and what it holds is not counted meanwhile. Otherwise holders that fill a pool would wait for each other.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from dynacache.common.wire.busy import busy_refusal
from dynacache.common.wire.messages import ERROR, GET, HAPPENED, STAMP, TIME, VALUE
from dynacache.common.wire.positions import VALUE_PAYLOAD_AT
from dynacache.common.wire.requests import RID_AT
from dynacache.core.admission.pacing import CHECK_INTERVAL_S, DIRECT_CREDIT, Pacing
from dynacache.core.admission.ports import STALL_S, Connection, Transport
from dynacache.core.admission.reply_sizes import MESSAGE_BYTES, Estimate, ReplySizes
from dynacache.core.admission.request_costs import cost_of, key_count
from dynacache.core.admission.shedding import UNDATED_PATIENCE_MS, Waited, shed
from dynacache.core.admission.subscribers import SlowSubscribers
from dynacache.core.events import ConnectionId, Message, Note, Received
from dynacache.core.node.direct.set_groups import COST_UNIT_BYTES
from dynacache.core.runtime.costs import ARRIVING_REQUEST_COPIES, PEER_MESSAGE_COPIES
from dynacache.core.storage.memory.workspace import Use, Workspace

SMALL_BYTES: Final = 48 * 1024
"""What a connection may use without waiting for a pool."""

_NOTICEABLE_WAIT_S: Final = 0.1
_SHORT_READ_BYTES: Final = 4 * 1024
_FIRST_GUESS_BYTES: Final = 128 * 1024
_LEAST_GUESS_BYTES: Final = 4 * 1024


@attrs.define(eq=False)
class _Pool:
    """A share of the buffer memory, and the connections that wait for it."""

    used_bytes: int = 0
    waiting: dict["_Flow", None] = attrs.field(factory=dict)
    wanted_bytes: int = 0
    """The working memory that the first of them waits for."""
    download: "_Flow | None" = None
    """The largest of the flows that were waiting for their clients to read at the latest check."""

    def counted_bytes(self, most_for_one_bytes: int) -> int:
        """Return its use without what one slow download holds beyond a limit."""
        download = self.download
        if download is None:
            return self.used_bytes
        unsent_bytes = download.charged_bytes - download.reserved_bytes()
        return self.used_bytes - max(0, unsent_bytes - most_for_one_bytes)


@attrs.define(eq=False)
class _BuiltReply:
    """A reply that a gateway has built from those of several requests."""

    size_bytes: int
    wake: Callable[[], None]
    is_admitted: bool = False


@attrs.define(eq=False)
class _Flow:
    """The requests of one connection that wait or are in flight."""

    connection: Connection
    pool: _Pool
    backlog: list[Message] = attrs.field(factory=list)
    queued_s: float = 0.0
    """When the backlog's oldest request was read."""
    paced_count: int = 0
    """How many leading requests of the backlog have had their turn, and wait only for memory."""
    request_bytes: int = 0
    """The mean encoded size of a request in the backlog."""
    partial_bytes: int = 0
    lacks_room: bool = False
    """Its large request arrives faster than the store shrinks."""
    stamp: Message | None = None
    reserved: dict[int, int] = attrs.field(factory=dict)
    """Bytes by request id."""
    guessed: set[int] = attrs.field(factory=set)
    gateway_bytes: int = 0
    charged_bytes: int = 0
    """Reservations, held replies and unsent output, as counted in ``pool``."""
    input_bytes: int = 0
    queue: _Pool | None = None
    """The pool that it waits for."""
    reply: _BuiltReply | None = None

    def has_waiting(self) -> bool:
        """Return whether requests or a built reply wait to be admitted."""
        return bool(self.backlog) or (self.reply is not None and not self.reply.is_admitted)

    def reserved_bytes(self) -> int:
        """Return the size of everything that has been admitted and not sent."""
        size_bytes = sum(self.reserved.values())
        if self.reply is not None and self.reply.is_admitted:
            size_bytes += self.reply.size_bytes
        return size_bytes

    def wait_for(self, pool: _Pool, *, goes_first: bool) -> None:
        """Join the queue of a pool."""
        self.queue = pool
        if goes_first or self.gateway_bytes:
            pool.waiting = {self: None, **pool.waiting}
        else:
            pool.waiting[self] = None

    def move_to(self, pool: _Pool) -> None:
        """Charge another pool from now on."""
        self.pool.used_bytes -= self.charged_bytes
        if self.pool.download is self:
            self.pool.download = None
        self.pool = pool
        self.charged_bytes = 0


class _NoSizes:
    """The estimates of a process that has no node yet. It refuses all requests, which takes no memory."""

    def estimate(self, messages: list[Message], *_: int) -> Estimate:
        return [0] * len(messages), [], 0

    def working_bytes(self, messages: list[Message], sizes: list[int]) -> int:
        return 0

    def is_elsewhere(self, message: Message) -> bool:
        return False


@attrs.define(eq=False)
class Admission:
    """Shares ``budget_bytes`` among the clients of one transport."""

    transport: Transport
    budget_bytes: int
    is_gathering: Callable[[ConnectionId], bool] = lambda _: False
    """Whether a connection holds large replies until its further requests are answered. Those go first."""
    flows: dict[ConnectionId, _Flow] = attrs.field(factory=dict, init=False)
    """Only the connections that hold something."""
    readers: dict[ConnectionId, None] = attrs.field(factory=dict, init=False)
    """The connections in ``flows`` that hold large or unsent replies."""
    pacing: Pacing = attrs.field(factory=Pacing, init=False)
    subscribers: SlowSubscribers = attrs.field(init=False)
    refusals: dict[ConnectionId, list[Message]] = attrs.field(factory=dict, init=False)
    """The replies to the writes that were shed. The loop sends them, and clears this."""
    unreserved: dict[ConnectionId, int] = attrs.field(factory=dict, init=False)
    """The id of each connection's unanswered get that has passed on a small guess. Pass its replies to `learn`."""
    direct_credit: int = attrs.field(init=False)
    """The cost of the sets that the direct write may have unanswered. They take no more memory than a pool."""
    is_input_full: bool = attrs.field(default=False, init=False)
    disconnected: int = attrs.field(default=0, init=False)
    _sizes: ReplySizes | _NoSizes = attrs.field(factory=_NoSizes, init=False)
    _workspace: Workspace | None = attrs.field(default=None, init=False)
    _reads: _Pool = attrs.field(factory=_Pool, init=False)
    _large_reads: _Pool = attrs.field(factory=_Pool, init=False)
    _writes: _Pool = attrs.field(factory=_Pool, init=False)
    _input: _Pool = attrs.field(factory=_Pool, init=False)
    _uploader: _Flow | None = attrs.field(default=None, init=False)
    """The one client that may complete a large request while the input pool is full."""
    _sending_peers: set[Connection] = attrs.field(factory=set, init=False)
    _pool_bytes: int = attrs.field(init=False)
    _window_bytes: int = attrs.field(init=False)
    _holds_all: bool = attrs.field(default=False, init=False)
    _check_s: float = attrs.field(default=0.0, init=False)

    def __attrs_post_init__(self) -> None:
        self._pool_bytes = max(SMALL_BYTES, self.budget_bytes // 4)
        self._window_bytes = max(
            SMALL_BYTES, min(self._pool_bytes // 2, self.transport.network.client_high_water_bytes)
        )
        self.subscribers = SlowSubscribers(self.transport)
        self.hold_all(False)
        self.transport.lost = self._lost
        self.transport.link_limit_bytes = float(self._pool_bytes)

    def attach(self, sizes: ReplySizes, workspace: Workspace) -> None:
        """Begin to admit requests for a node. The sockets open before it exists, and outlive it if it rejoins."""
        self._sizes = sizes
        self._workspace = workspace
        self.subscribers.value_limit_bytes = sizes.value_limit_bytes
        self.subscribers.free_bytes = partial(workspace.free_bytes, Use.BUFFERS)
        self.subscribers.reserve = partial(workspace.reserve, Use.BUFFERS)

    def hold_all(self, hold: bool) -> None:
        """Keep every request waiting, or stop doing so."""
        self._holds_all = hold
        self.direct_credit = 0 if hold else min(DIRECT_CREDIT, self._pool_bytes // COST_UNIT_BYTES)
        for flow in list(self.flows.values()):
            self._update(flow)

    def read_limit(self, connection: Connection) -> int:
        """Return how much to read from a client while the input pool is full."""
        uploader = self._uploader
        may_upload = uploader is not None and uploader.connection is connection and not uploader.lacks_room
        return SMALL_BYTES if may_upload else _SHORT_READ_BYTES

    def offer(self, connection: Connection, messages: list[Message], read_bytes: int, now_s: float) -> list[Message]:
        """Take the messages that a read from a client completed; return those to serve now."""
        reader = connection.reader
        if connection.number not in self.flows and not reader.pending_bytes and not self._holds_all:
            count = len(messages)
            if not count:
                return messages
            if count == 1 and 0 < connection.guess_bytes < SMALL_BYTES:
                message = messages[0]
                may_pass = message[0] == GET and connection.number not in self.unreserved
                if may_pass and self._sizes.is_elsewhere(message) and type(message[RID_AT]) is int:
                    self.unreserved[connection.number] = message[RID_AT]
                    connection.is_reading = True  # the compiled loop can relay such a get
                    return messages
            if count * MESSAGE_BYTES < SMALL_BYTES:
                guess_bytes = connection.guess_bytes or _FIRST_GUESS_BYTES
                sizes, guessed, _ = self._sizes.estimate(messages, SMALL_BYTES, guess_bytes, read_bytes // count)
                is_small = len(sizes) == count and sizes[0] <= SMALL_BYTES and not guessed
                if is_small and self.pacing.start_all(connection, messages):
                    return messages
        flow = self._flow(connection)
        if messages:
            flow.request_bytes = max(0, flow.partial_bytes + read_bytes - reader.pending_bytes) // len(messages)
            if not flow.backlog:
                flow.queued_s = now_s
            flow.backlog += messages
        flow.partial_bytes = reader.pending_bytes
        if flow.partial_bytes > SMALL_BYTES and self._workspace is not None:
            flow.lacks_room = not self._make_room(flow, ARRIVING_REQUEST_COPIES * reader.arriving_bytes)
        return self._admit(flow, now_s)

    def learn(self, connection: Connection, replies: list[Message]) -> None:
        """Correct the guess of a connection in `unreserved`, if ``replies`` answer its get. Send them afterwards."""
        rid = self.unreserved[connection.number]
        for reply in replies:
            if reply[RID_AT] == rid:
                del self.unreserved[connection.number]
                size_bytes = len(reply[VALUE_PAYLOAD_AT]) if reply[0] == VALUE else 0
                if size_bytes > SMALL_BYTES:  # it needed a reservation, which `sent` releases
                    flow = self._flow(connection)
                    flow.reserved[rid] = size_bytes
                    flow.guessed.add(rid)
                elif reply[0] != ERROR:
                    _correct_guess(connection, size_bytes)
                return

    def expect_from_peer(self, connection: Connection) -> None:
        """Make room for the incomplete message of a peer, together with those of the other peers."""
        if connection.reader.arriving_bytes > SMALL_BYTES and self._workspace is not None:
            self._sending_peers = {each for each in self._sending_peers if each.reader.arriving_bytes}
            self._sending_peers.add(connection)
            sizes = [each.reader.arriving_bytes for each in self._sending_peers]
            self._workspace.reserve(Use.PEERS, sum(sizes) + (PEER_MESSAGE_COPIES - 1) * max(sizes))

    def unsent_bytes(self, number: ConnectionId) -> int:
        """Return the buffer memory of a connection that has unsent output, or 0."""
        connection = self.transport.by_number.get(number)
        return connection.held_bytes() if connection is not None and connection.output_bytes else 0

    def admit_reply(self, connection: Connection, size_bytes: int, wake: Callable[[], None]) -> bool:
        """Return whether a built reply may be sent now. If not, ask again after ``wake`` has been called."""
        flow = self._flow(connection)
        if flow.reply is None:
            flow.reply = _BuiltReply(size_bytes, wake)
            wake()  # the connection's next `offer` admits or queues it
        if not flow.reply.is_admitted:
            return False
        flow.reply = None  # it stays charged until `sent`
        return True

    def reserve_for_gateway(self, connection: Connection, size_bytes: int) -> None:
        """Set the memory that a gateway needs for a connection's response."""
        if connection.open:
            flow = self._flow(connection)
            flow.gateway_bytes = size_bytes
            self._update(flow)

    def writable(self, connection: Connection, now_s: float) -> list[Message]:
        """Return the next slice of a connection whose socket has room again."""
        flow = self.flows.get(connection.number)
        return [] if flow is None else self._admit(flow, now_s)

    def sent(self, connection: Connection, replies: list[Message], frame_bytes: int) -> None:
        """Release the reservations of requests that were answered, and charge what the socket did not take."""
        if connection.output_bytes and any(reply[0] == HAPPENED for reply in replies):
            self.subscribers.add(connection, frame_bytes)
        if not connection.is_client or not connection.open:
            return
        flow = self._flow(connection)
        guesses = 0
        for reply in replies if flow.reserved else ():
            if type(rid := reply[1]) is not int:
                continue
            size = flow.reserved.pop(rid, MESSAGE_BYTES)
            if rid in flow.guessed:
                flow.guessed.remove(rid)
                guesses += reply[0] != ERROR
            else:
                frame_bytes -= size - MESSAGE_BYTES
        if guesses:
            _correct_guess(connection, frame_bytes // guesses)
        self._update(flow)
        if guesses and flow.pool.used_bytes > self._pool_bytes:  # the guesses were too low
            self._make_room(flow, flow.pool.used_bytes)

    def resume(self, now_s: float) -> list[Received]:
        """Return the slices of connections that waited for their turn or for a pool. Call it last in a turn."""
        if now_s >= self._check_s:
            self._check_s = now_s + CHECK_INTERVAL_S
            self._disconnect_stalled(now_s)
            if self.subscribers.behind:
                self.subscribers.trim()
            self.transport.attempt(None, self._find_slow_downloads, now_s)
            self.transport.attempt(None, self._check_waiting_writes, now_s)
        received: list[Received] = []
        if self.pacing.waiting:
            self.transport.attempt(None, self._give_turns, received, now_s)
        # Large reads come last: the core refuses further reads in a turn that has built too many bytes.
        for pool in (self._writes, self._reads, self._large_reads, self._input):
            while pool.waiting and self._has_turn(pool):
                flow = next(iter(pool.waiting))
                del pool.waiting[flow]
                flow.queue = None
                if messages := self.transport.attempt(flow.connection, self._admit, flow, now_s, pool):
                    flow.connection.admitted_s = now_s
                    received.append((flow.connection.number, messages))
        return received

    def next_deadline(self, now_s: float) -> float:
        """Return when `resume` is due."""
        due_s = self._check_s if self.is_input_full else math.inf
        if self.pacing.waiting:
            due_s = now_s if self.transport.attempt(None, self.pacing.has_turns) else self._check_s
        for pool in (self._writes, self._reads, self._large_reads, self._input):
            if pool.waiting:
                due_s = min(due_s, now_s if self._has_turn(pool) else self._check_s)
        return due_s

    def _flow(self, connection: Connection) -> _Flow:
        flow = self.flows.get(connection.number)
        if flow is None:
            flow = self.flows[connection.number] = _Flow(connection, self._reads)
        return flow

    def _has_turn(self, pool: _Pool) -> bool | None:
        """Return whether a pool has room for the first connection that waits for it."""
        return self.transport.attempt(next(iter(pool.waiting)).connection, self._has_room, pool)

    def _has_room(self, pool: _Pool) -> bool:
        if pool is self._input:
            return self._uploader is None or not self.is_input_full
        if pool is self._writes and self.transport.is_replication_behind():
            return False
        if pool.wanted_bytes and (not pool.waiting or self._make_room(next(iter(pool.waiting)), pool.wanted_bytes)):
            pool.wanted_bytes = 0
        return pool.counted_bytes(self._pool_bytes // 2) < self._pool_bytes and not pool.wanted_bytes

    def _admit(self, flow: _Flow, now_s: float, granted: _Pool | None = None) -> list[Message]:
        """Return the next slice, or queue the flow for its pool. ``granted`` is the pool whose turn it has."""
        messages = []
        if self._is_ready(flow) and not flow.connection.output_bytes:
            if flow.backlog and not flow.paced_count:
                self._pace(flow, now_s, has_turn=False)
            if flow.paced_count:
                messages = self._admit_requests(flow, granted)
            elif flow.reply is not None and not flow.backlog:
                self._admit_built(flow, flow.reply, granted)
        self._update(flow, granted)
        return messages

    def _give_turns(self, received: list[Received], now_s: float) -> None:
        for number in self.pacing.turns():
            flow = self.flows[number]
            if messages := self.transport.attempt(flow.connection, self._admit_in_turn, flow, now_s):
                received.append((number, messages))
        if self.pacing.waiting:
            self.pacing.note_saturation(now_s)

    def _admit_in_turn(self, flow: _Flow, now_s: float) -> list[Message]:
        """Return the next slice of a connection whose writes have waited for their turn."""
        connection = flow.connection
        if self._is_ready(flow) and not connection.output_bytes:
            self._pace(flow, now_s, has_turn=True)
        messages = self._admit(flow, now_s)
        connection.admitted_s = now_s
        waited_s = max(0.0, now_s - flow.queued_s)
        self.pacing.note_wait(messages, waited_s)
        if waited_s > _NOTICEABLE_WAIT_S and connection.dialect is not None:
            connection.dialect.delayed(messages, now_s)
        return messages

    def _pace(self, flow: _Flow, now_s: float, *, has_turn: bool) -> None:
        """Give the head of a backlog its turn, or else queue the connection for one."""
        if has_turn or now_s < self.pacing.saturated_until_s:
            self._shed(flow, now_s)
        if flow.backlog:
            flow.paced_count = self.pacing.start_some(flow.connection, flow.backlog, has_turn=has_turn)

    def _shed(self, flow: _Flow, now_s: float) -> None:
        """Refuse the writes that have waited for too long. A native client's estimate of the time may be wrong."""
        now_ms = int(now_s * 1000)
        waited_s = now_s - flow.queued_s
        is_native = flow.connection.dialect is None
        refused = shed(flow.backlog, Waited(flow.stamp, 1000 * waited_s, now_ms, is_native))
        if refused:
            self.pacing.note_wait(refused, waited_s)
            self.pacing.statistics.busy_refusals += sum(map(key_count, refused))
            replies = self.refusals.setdefault(flow.connection.number, [])
            replies += [busy_refusal(message[RID_AT]) for message in refused]
            if is_native:
                replies.append((TIME, 0, now_ms))
            if not flow.backlog and not flow.partial_bytes:
                flow.stamp = None

    def _check_waiting_writes(self, now_s: float) -> None:
        """Shed the writes of connections that get no turn, and release the credit of writes that are stuck."""
        if not self.pacing.waiting:
            return
        self.pacing.adjust_credit(now_s)
        for number in list(self.pacing.waiting):
            flow = self.flows[number]
            if flow.connection.dialect is not None and now_s - flow.queued_s < UNDATED_PATIENCE_MS / 1000:
                continue  # there can be thousands of these
            count = len(flow.backlog)
            self._shed(flow, now_s)
            if not any(map(cost_of, flow.backlog)):
                self.pacing.leave_queue(number)
                self._update(flow)
            elif len(flow.backlog) < count:  # its next write may have another coordinator
                self.pacing.queue(flow.connection, flow.backlog)

    def _admit_requests(self, flow: _Flow, granted: _Pool | None) -> list[Message]:
        reserved_bytes = flow.reserved_bytes()
        guess_bytes = flow.connection.guess_bytes or _FIRST_GUESS_BYTES
        room_bytes = self._window_bytes - reserved_bytes
        paced = flow.backlog[: flow.paced_count]
        sizes, guessed, written_bytes = self._sizes.estimate(paced, room_bytes, guess_bytes, flow.request_bytes)
        total_bytes = sum(sizes)
        pool = self._pool_for(flow, total_bytes, written_bytes)
        if not self._may_reserve(pool, granted, flow.gateway_bytes + reserved_bytes + total_bytes):
            flow.wait_for(pool, goes_first=self.is_gathering(flow.connection.number))
            return []
        if total_bytes > SMALL_BYTES and not self._has_memory(flow, pool, sizes):
            flow.wait_for(pool, goes_first=True)
            return []
        flow.move_to(pool)
        if self._uploader is flow:
            self._uploader = None
        messages = _take(flow, sizes, guessed)
        flow.paced_count -= len(sizes)
        if flow.backlog and not flow.paced_count and cost_of(flow.backlog[0]):
            self.pacing.queue(flow.connection, flow.backlog)
        return messages

    def _admit_built(self, flow: _Flow, reply: _BuiltReply, granted: _Pool | None) -> None:
        pool = self._pool_for(flow, reply.size_bytes, written_bytes=0)
        if self._may_reserve(pool, granted, flow.gateway_bytes + flow.reserved_bytes() + reply.size_bytes):
            flow.move_to(pool)
            reply.is_admitted = True
            reply.wake()
        else:
            flow.wait_for(pool, goes_first=False)

    def _pool_for(self, flow: _Flow, total_bytes: int, written_bytes: int) -> _Pool:
        if flow.gateway_bytes:
            return flow.pool
        if 2 * written_bytes > total_bytes:
            return self._writes
        return self._large_reads if total_bytes > self._window_bytes else self._reads

    def _may_reserve(self, pool: _Pool, granted: _Pool | None, size_bytes: int) -> bool:
        """Return whether a connection may hold this much of a pool without queueing."""
        is_free = pool is not self._large_reads and not pool.waiting and self._has_room(pool)
        return is_free or pool is granted or size_bytes <= SMALL_BYTES

    def _has_memory(self, flow: _Flow, pool: _Pool, sizes: list[int]) -> bool:
        """Return whether a slice whose turn it is can be served. If not, its pool waits until it can."""
        others_bytes = pool.used_bytes + self._input.used_bytes - flow.input_bytes
        if self._input.waiting:  # the next upload arrives meanwhile, in a buffer and as a request
            others_bytes += 2 * sum(sizes)
        size_bytes = self._sizes.working_bytes(flow.backlog, sizes) + others_bytes
        pool.wanted_bytes = 0 if self._make_room(flow, size_bytes) else size_bytes
        return not pool.wanted_bytes

    def _make_room(self, flow: _Flow, size_bytes: int) -> bool:
        assert self._workspace is not None, "no request is large before there is a node"
        return self._workspace.reserve(Use.BUFFERS, size_bytes, flow.connection.number)

    def _is_ready(self, flow: _Flow) -> bool:
        is_queued = flow.queue is not None or flow.connection.number in self.pacing.waiting
        has_turn = flow.connection.open and not is_queued and not self._holds_all
        return has_turn and flow.has_waiting() and flow.reserved_bytes() < self._window_bytes

    def _update(self, flow: _Flow, granted: _Pool | None = None) -> None:
        """Bring the pools and the watched events in line with what a flow holds."""
        connection = flow.connection
        input_bytes = flow.partial_bytes + len(flow.backlog) * (flow.request_bytes + MESSAGE_BYTES)
        gateway_bytes = 0 if flow.queue is flow.pool else flow.gateway_bytes
        self._charge(flow, flow.reserved_bytes() + gateway_bytes + connection.output_bytes, input_bytes)
        is_uploading = flow.partial_bytes > SMALL_BYTES and not flow.has_waiting()
        if flow.queue is self._input and not is_uploading:  # a dialect can finish with what it has read
            del self._input.waiting[flow]
            flow.queue = None
        if is_uploading and self.is_input_full and flow.queue is None and self._uploader is not flow:
            if self._uploader is None and (granted is self._input or not self._input.waiting):
                self._uploader = flow
            else:
                flow.wait_for(self._input, goes_first=False)
        connection.paused = flow.has_waiting() or flow.queue is not None
        connection.wants_room = self._is_ready(flow)
        self.transport.progressed(connection)
        holds_nothing = not flow.charged_bytes and not input_bytes and flow.reply is None
        if holds_nothing:
            self._forget(connection)

    def _charge(self, flow: _Flow, charged_bytes: int, input_bytes: int) -> None:
        flow.pool.used_bytes += charged_bytes - flow.charged_bytes
        self._input.used_bytes += input_bytes - flow.input_bytes
        flow.charged_bytes = charged_bytes
        flow.input_bytes = input_bytes
        holds_replies = flow.connection.output_bytes or (charged_bytes > SMALL_BYTES and flow.pool is not self._writes)
        if charged_bytes and holds_replies:
            self.readers[flow.connection.number] = None
        else:
            self.readers.pop(flow.connection.number, None)
        if self.subscribers.behind and not flow.connection.output_bytes:
            self.subscribers.behind.pop(flow.connection.number, None)
        self.is_input_full = self._input.used_bytes >= self._pool_bytes

    def _lost(self, connection: Connection) -> None:
        self.unreserved.pop(connection.number, None)
        self.pacing.closed(connection.number)
        self._forget(connection)

    def _forget(self, connection: Connection) -> None:
        self._sending_peers.discard(connection)
        flow = self.flows.pop(connection.number, None)
        if flow is not None:
            self._charge(flow, 0, 0)
            if flow.queue is not None:
                del flow.queue.waiting[flow]
            if self._uploader is flow:
                self._uploader = None
            if flow.pool.download is flow:
                flow.pool.download = None

    def _find_slow_downloads(self, now_s: float) -> None:
        for pool in (self._reads, self._large_reads):
            if pool.waiting or pool.download is not None:
                slow = [flow for flow in self.flows.values() if flow.pool is pool and _is_slow_download(flow, now_s)]
                pool.download = max(slow, key=lambda flow: flow.charged_bytes, default=None)

    def _disconnect_stalled(self, now_s: float) -> None:
        """Disconnect the stalled clients of each pool that is needed, if they hold half of it or more."""
        pools = [pool for pool in (self._writes, self._reads, self._large_reads) if pool.waiting]
        if not pools and not self.is_input_full:
            return
        for flow in self.flows.values():
            flow.connection.observe_progress(now_s)
        stalled = [flow for flow in self.flows.values() if _is_stalled(flow, now_s)]
        victims: set[_Flow] = set()
        for pool in pools:
            victims |= self._if_half_a_pool(
                {flow: flow.gateway_bytes + flow.connection.output_bytes for flow in stalled if flow.pool is pool}
            )
        if self.is_input_full:
            blocking = [flow for flow in stalled if flow.backlog or self._input.waiting]
            victims |= self._if_half_a_pool({flow: flow.input_bytes for flow in blocking})
        if self._input.waiting and self._uploader is not None and self._uploader in stalled:
            victims.add(self._uploader)
        for flow in victims:
            self.transport.lose(flow.connection)
        if victims:
            self.disconnected += len(victims)
            fields = {"clients": len(victims), "reason": "stalled while holding buffer memory"}
            self.transport.note(Note("client.disconnected", fields, "warning"))

    def _if_half_a_pool(self, bytes_by_flow: dict[_Flow, int]) -> set[_Flow]:
        """Return the flows that hold anything, if together they hold at least half of a pool."""
        if 2 * sum(bytes_by_flow.values()) < self._pool_bytes:
            return set()
        return {flow for flow, size_bytes in bytes_by_flow.items() if size_bytes}


def _correct_guess(connection: Connection, reply_bytes: int) -> None:
    """Raise the guess at once, or lower it by at most half."""
    before = connection.guess_bytes or _FIRST_GUESS_BYTES
    connection.guess_bytes = max(reply_bytes, before // 2, _LEAST_GUESS_BYTES)


def _is_slow_download(flow: _Flow, now_s: float) -> bool:
    connection = flow.connection
    return connection.output_bytes > 0 and now_s - connection.admitted_s > _NOTICEABLE_WAIT_S


def _is_stalled(flow: _Flow, now_s: float) -> bool:
    connection = flow.connection
    waits_for_client = (
        connection.output_bytes or connection.wants_room or (flow.partial_bytes and not connection.paused)
    )
    return bool(waits_for_client) and now_s - connection.progress_s > STALL_S


def _take(flow: _Flow, sizes: list[int], guessed: list[int]) -> list[Message]:
    """Admit the head of the backlog. Writes that are separated from their STAMP get a copy of it."""
    messages = flow.backlog[: len(sizes)]
    stamp = flow.stamp
    reserved = flow.reserved
    del flow.backlog[: len(sizes)]
    for message, size in zip(messages, sizes, strict=True):
        if message[0] == STAMP:
            flow.stamp = message[:3]
        elif len(message) > 1 and type(rid := message[1]) is int:
            reserved[rid] = reserved.get(rid, 0) + size
    flow.guessed.update(rid for at in guessed if at < len(sizes) for rid in messages[at][1:2] if type(rid) is int)
    if stamp is not None and messages[0][0] != STAMP and any(message[0] != GET for message in messages):
        messages.insert(0, stamp)
    if not flow.backlog and not flow.partial_bytes:
        flow.stamp = None
    return messages
