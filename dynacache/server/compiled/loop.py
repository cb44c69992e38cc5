# cython: binding=False, auto_pickle=False, cdivision=True
"""The compiled loop: waits for sockets and serves their reads and plain sets, until a turn is needed.

It takes the place of ``Poller.poll`` in the data loop. Input that it has received and cannot answer is left in
``Connection.unread``, and output that a socket does not take goes to the transport.

Peers go first, so that no read overtakes a write that arrived before it. If one needs a turn, the clients that are
ready at the same time wait for it, and are served before the next wait, so busy peers cannot starve them. So do those
that are still unread when a turn becomes due, because that turn would answer them at many times the cost.

When a call ends, all counts are handed back, and nothing that is known about a connection or a token is kept
(``permits``). Like Python's sockets, it releases the GIL for every system call, and a signal ends the wait.
"""

import mmap
import time

import cython
from cython import Py_ssize_t, bint, double, longlong, p_uchar
from cython.cimports.dynacache.server.compiled.buffers import Span, bytes_of, memory_of, part_of
from cython.cimports.dynacache.server.compiled.fields import Field, field_of, read_field
from cython.cimports.dynacache.server.compiled.forwards import Forwards
from cython.cimports.dynacache.server.compiled.linux import MSG_NOSIGNAL, epoll_event, epoll_wait, recv, send
from cython.cimports.dynacache.server.compiled.lookup import Lookup
from cython.cimports.dynacache.server.compiled.mixed import MixedInput
from cython.cimports.dynacache.server.compiled.permits import Permits, SocketPermit
from cython.cimports.dynacache.server.compiled.read import Read
from cython.cimports.dynacache.server.compiled.relay import Relay
from cython.cimports.dynacache.server.compiled.write import Write
from cython.cimports.libc.math import ceil
from cython.cimports.posix.time import CLOCK_MONOTONIC, CLOCK_REALTIME, clock_gettime, timespec

from dynacache.core.node.direct.reads import GOSSIP_AGE_S, MANY_ROOM_BYTES, ROOM_BYTES
from dynacache.core.node.direct.writes import GRACE_S
from dynacache.errors import DynacacheError, TlsFailed
from dynacache.types import Role

_GRACE_S = cython.declare(double, GRACE_S)
_GOSSIP_AGE_S = cython.declare(double, GOSSIP_AGE_S)
_PEER = cython.declare(object, Role.PEER)
_EVENT_LIMIT = cython.declare(cython.int, 256)
_ROOM_BYTES = cython.declare(Py_ssize_t, ROOM_BYTES)
_MANY_ROOM_BYTES = cython.declare(Py_ssize_t, MANY_ROOM_BYTES)


@cython.cfunc
@cython.exceptval(check=False)
def _clock_ns(clock: cython.int) -> longlong:
    now = cython.declare(timespec)
    clock_gettime(clock, cython.address(now))
    return cython.cast(longlong, now.tv_sec) * 1_000_000_000 + now.tv_nsec


@cython.final
@cython.cclass
class ReadLoop:
    """The compiled loop of a ``DataLoop`` and its present core. ``readable`` and ``unread`` are event masks.

    It calls ``monotonic`` and ``wall_ns`` only if they are not the system's clocks, which it reads by itself.
    """

    _loop: object
    _loop_due_s: Field
    _loop_gossip_due_s: Field
    _loop_direct: Field
    _loop_meter: Field
    _pauses: object
    _pauses_due_s: Field
    _transport: object
    _read: Read
    _lookup: Lookup
    _write: Write
    _mixed: MixedInput
    _relay: Relay
    _forwards: Forwards
    _has_writes: bint
    """Something has been offered to the direct write in this call."""
    _monotonic: object
    _wall_ns: object
    _has_system_clocks: bint
    _readable: cython.uint
    _unread: cython.uint
    _epoll: cython.int
    _events: epoll_event[256]
    _by_descriptor: dict
    _readers: dict
    _inputs: list
    _permits: Permits
    _postponed: list
    """The connections that wait for one turn."""
    _is_turn_next: bint
    """A peer is ready, or a turn has become due, in this round of events."""
    _gossip: cython.int
    """The descriptor of the gossip socket, or -1."""
    _no_gossip_until_s: double
    """A wait has found that socket empty, which is as good as reading it (``GOSSIP_AGE_S``)."""
    _pinned_until_s: double
    """When the pins end that additions have made between turns. A permit may be older than they are."""
    _buffer: object
    """Holds the input of one round of events. It has room for another read while it is less than half full."""
    _address: p_uchar
    _receive_bytes: Py_ssize_t
    _used_bytes: Py_ssize_t

    def __init__(self, loop: object, readable: int, unread: int, monotonic: object, wall_ns: object) -> None:
        self._loop = loop
        self._loop_due_s = field_of(type(loop), "due_s")
        self._loop_gossip_due_s = field_of(type(loop), "gossip_due_s")
        self._loop_direct = field_of(type(loop), "direct")
        self._loop_meter = field_of(type(loop), "meter")
        self._pauses = loop.pauses
        self._pauses_due_s = field_of(type(loop.pauses), "due_s")
        self._transport = loop.transport
        self._read = Read(loop.core.direct)
        self._lookup = self._read.lookup
        self._write = Write(loop, monotonic)
        self._mixed = MixedInput()
        self._relay = Relay(loop, self._write, monotonic)
        self._forwards = Forwards(loop, self._read, self._relay, self._write)
        self._monotonic = monotonic
        self._wall_ns = wall_ns
        self._has_system_clocks = monotonic is time.monotonic and wall_ns is time.time_ns
        self._readable = readable
        self._unread = unread
        self._gossip = -1 if loop.gossip is None else loop.gossip.descriptor
        self._epoll = loop.transport.poller.fileno()
        self._by_descriptor = loop.transport.by_descriptor
        self._readers = loop.admission.readers
        self._inputs = loop.transport.inputs
        self._permits = Permits(loop)
        self._postponed = []
        self._buffer = memoryview(mmap.mmap(-1, 2 * loop.network.receive_bytes, mmap.MAP_PRIVATE))
        memory: Span = memory_of(self._buffer)
        self._address = cython.cast(p_uchar, memory.data)
        self._receive_bytes = memory.size // 2

    def poll(self, limit: cython.int, timeout_s: double = 0.0) -> list:
        """As ``Poller.poll``, without the sockets that it has served. A turn must take the events at once."""
        try:
            return self._poll(limit, timeout_s)
        finally:
            if self._permits.by_descriptor:
                self._withdraw_permits()
            self._read.forget()
            self._relay.end_call()
            if self._has_writes:
                self._end_writes()

    @cython.cfunc
    def _end_writes(self) -> cython.int:
        self._has_writes = False
        due_s: double = self._write.direct.end_call()
        if self._write.direct.needs_turn:
            due_s = min(due_s, self._now_s())
        self._loop.due_s = min(self._loop.due_s, due_s)

    @cython.cfunc
    def _withdraw_permits(self) -> cython.int:
        self._permits.withdraw()
        try:
            self._report()
        except Exception as error:
            self._transport.report_bug(error)

    @cython.cfunc
    def _report(self) -> cython.int:
        if self._read.report(read_field(self._loop, self._loop_meter), self._monotonic):
            self._loop.due_s = min(self._loop.due_s, self._now_s())

    @cython.cfunc
    def _now_s(self) -> double:
        return _clock_ns(CLOCK_MONOTONIC) / 1e9 if self._has_system_clocks else cython.cast(double, self._monotonic())

    @cython.cfunc
    def _note_input(self) -> double:
        """Return the time. Call it after receiving, so that a stall before that is noticed (``GOSSIP_AGE_S``)."""
        now_s: double = self._now_s()
        if now_s > max(self._no_gossip_until_s, cython.cast(double, read_field(self._loop, self._loop_gossip_due_s))):
            self._loop.read_gossip()
        return now_s

    @cython.cfunc
    def _wall_ms(self) -> longlong:
        if self._has_system_clocks:
            return _clock_ns(CLOCK_REALTIME) // 1_000_000
        return self._wall_ns() // 1_000_000

    @cython.cfunc
    def _poll(self, limit: cython.int, timeout_s: double) -> list:
        left: list = []
        now_s: double = self._now_s()
        end_s: double = now_s + timeout_s
        has_served: bint = False
        if self._postponed:
            self._serve_postponed(left)
            now_s = self._now_s()
            if left or self._needs_turn(now_s):
                return left
        while True:
            timeout_ms = cython.cast(cython.int, ceil(max(0.0, end_s - now_s) * 1000))
            with cython.nogil:
                count: cython.int = epoll_wait(self._epoll, self._events, min(limit, _EVENT_LIMIT), timeout_ms)
            if count <= 0:
                break
            has_served = True
            if count < min(limit, _EVENT_LIMIT) and not self._has_gossip(count):
                self._no_gossip_until_s = now_s + _GOSSIP_AGE_S  # from before the wait, because it can stall too
            self._serve_events(count, left)
            if left:
                return left
            now_s = self._now_s()
            if now_s >= cython.cast(double, read_field(self._pauses, self._pauses_due_s)):
                self._pauses.look(now_s)
            if now_s >= end_s or self._needs_turn(now_s):
                break
        self._loop.has_served = has_served
        return left

    @cython.cfunc
    def _has_gossip(self, count: cython.int) -> bint:
        at: cython.int
        for at in range(count):  # noqa: SIM110 - a generator would be an object
            if self._events[at].data.fd == self._gossip:
                return True
        return False

    @cython.cfunc
    def _needs_turn(self, now_s: double) -> bint:
        if now_s >= cython.cast(double, read_field(self._loop, self._loop_due_s)):
            return True
        return len(self._inputs) > 0 or self._write.direct.needs_turn

    @cython.cfunc
    def _begin_writes(self, now_s: double) -> bint:
        """Prepare for the direct write. Return False if a turn must come first."""
        if read_field(self._loop, self._loop_direct) is None or self._needs_turn(now_s - _GRACE_S):
            return False
        self._lookup.yield_to_writes()
        self._has_writes = True
        return True

    @cython.cfunc
    def _begin_client_writes(self, permit: SocketPermit) -> bint:
        """As `_begin_writes`. Earlier reads are counted first, or they would be sampled in place of the writes."""
        self._report()
        return self._begin_writes(permit.heard_s)

    @cython.cfunc
    def _end_round(self) -> cython.int:
        if self._has_writes:
            self._lookup.yield_to_writes()
            self._write.end_round()
        self._relay.end_round()

    @cython.cfunc
    def _serve_postponed(self, left: list) -> cython.int:
        postponed: list = self._postponed
        self._postponed = []
        self._used_bytes = 0
        self._is_turn_next = False
        for connection in postponed:
            if connection.open and connection.mask & self._readable:
                self._serve_client(connection.descriptor, left)
        self._end_round()

    @cython.cfunc
    def _serve_events(self, count: cython.int, left: list) -> cython.int:
        """Serve readable peers and clients, unless a turn must come first. Add other events to ``left``."""
        self._is_turn_next = False
        self._used_bytes = 0
        at: cython.int
        for at in range(count):
            descriptor: cython.int = self._events[at].data.fd
            is_client: bint = descriptor in self._permits.by_descriptor or self._is_client(descriptor)
            is_readable: bint = self._events[at].events == self._readable
            if is_client and is_readable:
                continue
            if not is_readable or self._is_turn_next or not self._serve_peer(descriptor, left):
                self._is_turn_next |= not is_client
                left.append((descriptor, self._events[at].events))
            self._events[at].events = 0
        for at in range(count):
            if not self._events[at].events:
                continue
            if self._is_turn_next:
                self._postpone(self._events[at].data.fd, left)
            else:
                self._serve_client(self._events[at].data.fd, left)
        self._end_round()

    @cython.cfunc
    def _serve_peer(self, descriptor: cython.int, left: list) -> bint:
        """Receive once from a peer, and serve what can be. Return False if nothing was received."""
        connection = self._by_descriptor.get(descriptor)
        if connection is None or not connection.open or connection.role is not _PEER:
            return False
        with cython.nogil:  # no client has used the buffer yet
            count: Py_ssize_t = recv(descriptor, self._address, self._receive_bytes, 0)
        if count <= 0:
            return False
        connection.traffic.received_bytes += count
        try:
            if not self._take_from_peer(connection, connection.feed(self._buffer[:count])):
                left.append((descriptor, self._unread))
                self._is_turn_next = True
        except DynacacheError as error:
            self._transport.refuse(connection, error)
        except Exception as error:
            self._transport.abort(connection, error)
        return True

    @cython.cfunc
    def _take_from_peer(self, connection: object, messages: list) -> bint:
        """Return whether a peer's messages have all been served. The others are left in ``Connection.unserved``."""
        now_s: double = self._note_input()
        connection.heard_s = now_s
        count: Py_ssize_t = 0
        wall_ms: longlong = self._wall_ms()
        while count < len(messages) and connection.open and self._begin_writes(now_s):
            if self._forwards.take(connection, messages[count], now_s, wall_ms):
                count += 1
                continue
            rest: list = messages[count:]
            served_count = self._write.direct.take_from_peer(
                connection.number, connection.node_id, rest, now_s, wall_ms
            )
            self._write.send_all()
            if not served_count:
                break
            count += served_count
        if 0 < count == len(messages) or not connection.open:
            return True
        connection.unserved = messages[count:]
        return False

    @cython.cfunc
    def _is_client(self, descriptor: object) -> bint:
        connection = self._by_descriptor.get(descriptor)
        return connection is not None and connection.is_client

    @cython.cfunc
    def _postpone(self, descriptor: object, left: list) -> cython.int:
        connection = self._by_descriptor.get(descriptor)
        if connection is None:  # it has been closed in this round
            return 0
        permit: SocketPermit = self._permits.by_descriptor.get(descriptor)
        is_reading: bint = connection.is_reading if permit is None else permit.is_reading
        if is_reading or connection.http is not None:  # behind a proxy, one request says nothing about the next
            self._postponed.append(connection)
        else:  # or writers that have once needed turns would cause each other's turns for ever
            self._serve_client(descriptor, left)

    @cython.cfunc
    def _serve_client(self, descriptor: object, left: list) -> cython.int:
        permit: SocketPermit = self._permits.by_descriptor.get(descriptor)
        connection = self._by_descriptor.get(descriptor) if permit is None else permit.connection
        if connection is None or (self._inputs and not connection.open):  # it may have been closed in this round
            return 0
        try:
            if permit is None:
                permit = self._permits.issue(connection)
            if permit is None:
                connection.is_reading = False
                left.append((descriptor, self._readable))
            else:
                self._serve(permit, left)
        except TlsFailed as error:
            self._hand_back(permit)
            self._transport.refuse(connection, error)
        except Exception as error:
            self._hand_back(permit)
            self._transport.abort(connection, error)

    @cython.cfunc
    def _hand_back(self, permit: SocketPermit) -> cython.int:
        if permit is not None:
            permit.hand_back()

    @cython.cfunc
    def _serve(self, permit: SocketPermit, left: list) -> cython.int:
        """Receive once and answer what can be. If that leaves anything for a turn, add an event to ``left``."""
        permit.is_reading = False
        start: Py_ssize_t = self._used_bytes
        data: Span = self._receive(permit)
        if not data.size:
            left.append((permit.descriptor, self._readable))  # the turn finds out why
            return 0
        permit.heard_s = self._note_input()
        if permit.session is not None and permit.diverts_until_s < self._pinned_until_s:
            permit.diverts_until_s = self._pinned_until_s
        plaintext = None
        if permit.tls is not None:
            plaintext = permit.tls.decrypt(self._buffer[start : self._used_bytes])
            data = memory_of(plaintext)
        if permit.http is not None and self._take_http_write(permit, data, left):
            self._used_bytes = start
            return 0
        taken_bytes: Py_ssize_t = self._answer(permit, data)
        if taken_bytes < data.size and self._take_mixed(permit, part_of(data, taken_bytes, data.size), left):
            self._used_bytes = start
            return 0
        if taken_bytes < data.size and self._take_writes(permit, part_of(data, taken_bytes, data.size), left):
            taken_bytes = data.size
        if taken_bytes and (taken_bytes == data.size or not permit.connection.open):
            self._used_bytes = start
            permit.is_reading = True
            return 0
        if plaintext is None:
            permit.connection.unread = self._buffer[start + taken_bytes : self._used_bytes]
        else:
            permit.connection.unread = plaintext[taken_bytes:]
        left.append((permit.descriptor, self._unread))

    @cython.cfunc
    def _take_mixed(self, permit: SocketPermit, data: Span, left: list) -> bint:
        """Answer the gets among a native client's writes, and return whether it did. The writes may need a turn."""
        if permit.session is not None or permit.http is not None or not self._mixed.split(data):
            return False
        connection = permit.connection
        if not connection.open or connection.output_bytes or not self._answer(permit, self._mixed.gets.close()):
            return False
        writes: Span = self._mixed.writes.close()
        permit.is_reading = self._take_writes(permit, writes, left)
        if connection.open and not permit.is_reading:
            connection.unread = bytes_of(writes)
            left.append((permit.descriptor, self._unread))
        return True

    @cython.cfunc
    def _take_http_write(self, permit: SocketPermit, data: Span, left: list) -> bint:
        """Take input of what may be a POST or PUT, and return whether it did. A turn serves all but a plain set."""
        if not data.size or not (data.data[0] == ord("P") or (permit.may_be_waiting and permit.http.awaits_body)):
            return False
        if not self._begin_client_writes(permit):
            return False
        permit.may_be_waiting = True
        permit.is_reading = self._write.take_http(permit, data, permit.heard_s, self._wall_ms())
        if permit.is_reading:
            self._write.send_all()
        else:
            left.append((permit.descriptor, self._unread))
        return True

    @cython.cfunc
    def _take_writes(self, permit: SocketPermit, data: Span, left: list) -> bint:
        """Take the rest of a client's input if it is plain sets or has additions, and return whether it did."""
        if (
            not permit.may_write
            or permit.number in self._relay.reads.by_client
            or not self._begin_client_writes(permit)
        ):
            return False
        wall_ms: longlong = self._wall_ms()
        if not self._write.take(permit, data, permit.heard_s, wall_ms):
            if not self._write.take_updates(permit, data, permit.heard_s, wall_ms):
                return False
            if permit.session is not None:
                self._pinned_until_s = permit.routing.pins.last_until_s
            if self._write.has_rest(permit):
                left.append((permit.descriptor, self._unread))
        permit.may_be_waiting = True
        self._write.send_all()
        return True

    @cython.cfunc
    def _receive(self, permit: SocketPermit) -> Span:
        """Return the bytes of one read. There are none if the socket gave nothing, or the buffer has no room."""
        place: p_uchar = self._address + self._used_bytes
        count: Py_ssize_t = 0
        if self._used_bytes <= self._receive_bytes:
            with cython.nogil:
                count = recv(permit.descriptor, place, self._receive_bytes, 0)
            count = max(count, 0)
        self._used_bytes += count
        permit.received_bytes += count
        return Span(place, count)

    @cython.cfunc
    def _answer(self, permit: SocketPermit, data: Span) -> Py_ssize_t:
        """Send the replies to the leading reads, or relay a lone one. Return how many bytes those took."""
        if read_field(self._loop, self._loop_direct) is None or self._needs_turn(permit.heard_s):
            self._is_turn_next = True
            return 0
        if self._is_turn_next or self._permits.is_waiting(permit):
            return 0
        room_bytes: Py_ssize_t = _ROOM_BYTES if self._readers else _MANY_ROOM_BYTES
        taken_bytes: Py_ssize_t = self._read.take(permit, data, permit.heard_s, self._wall_ms(), room_bytes)
        if taken_bytes:
            self._send(permit, self._read.replies())
            if self._read.is_report_due(read_field(self._loop, self._loop_meter)):
                self._report()
        elif self._read.remote is not None and self._relay.start(
            permit, permit.connection, self._read.remote, permit.heard_s
        ):
            permit.may_be_waiting = True
            return data.size
        return taken_bytes

    @cython.cfunc
    def _send(self, permit: SocketPermit, replies: Span) -> cython.int:
        sent: Py_ssize_t = 0
        if permit.tls is None:
            with cython.nogil:
                sent = send(permit.descriptor, replies.data, replies.size, MSG_NOSIGNAL)
            sent = max(sent, 0)
            permit.sent_bytes += sent
        if sent < replies.size:
            permit.hand_back()
            self._loop.send_rest(permit.connection, bytes_of(part_of(replies, sent, replies.size)), permit.heard_s)
