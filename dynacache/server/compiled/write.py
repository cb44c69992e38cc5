# cython: binding=False, auto_pickle=False, cdivision=True
"""Connects the direct write (``node.direct.writes``) to the connections of the compiled loop.

It admits and meters clients' writes, and sends the messages that result. A message whose connection needs more than
that is left for a turn.
"""

import cython
from cython import Py_ssize_t, bint, double, longlong
from cython.cimports.dynacache.server.compiled.buffers import Span, bytes_of, span_of
from cython.cimports.dynacache.server.compiled.linux import MSG_NOSIGNAL, send
from cython.cimports.dynacache.server.compiled.lookup import Permit
from cython.cimports.dynacache.server.compiled.sets import SetReader

from dynacache.common.wire.codec import Encoder
from dynacache.common.wire.messages import DONE, SET, STAMP
from dynacache.common.wire.requests import RID_AT
from dynacache.core.node.direct.set_groups import COST_UNIT_BYTES
from dynacache.core.redis.replies import OK, encode

_COST_UNIT_BYTES = cython.declare(Py_ssize_t, COST_UNIT_BYTES)
_RID_AT = cython.declare(Py_ssize_t, RID_AT)
_UNKNOWN = cython.declare(Py_ssize_t, -1)
_OK = cython.declare(bytes, encode(OK, 2))


@cython.cfunc
def _confirm_writes(session: object, replies: list) -> bytes:
    """As ``Session.answer`` and ``take_output``, if the replies confirm the commands that are due. Otherwise None."""
    if session is None or not session.is_plain or session.output:
        return None
    if session.additions:
        return session.confirm_additions(replies)
    if session.slots.early:
        return None
    slot: Py_ssize_t = session.slots.due
    for reply in replies:
        if reply[0] != DONE or cython.cast(Py_ssize_t, reply[_RID_AT]) != slot:
            return None
        slot += 1
    session.slots.due = slot
    return _OK * len(replies)


class Write:
    """The direct write of a ``DataLoop`` and its present core."""

    def __init__(self, loop: object, monotonic: object) -> None:
        self.direct = loop.core.direct_writes
        self._sets = SetReader()
        self._loop = loop
        self._admission = loop.admission
        self._transport = loop.transport
        self._by_number = loop.transport.by_number
        self._flows = loop.admission.flows
        self._pacing = loop.admission.pacing
        self._paced = loop.admission.pacing.unanswered
        self._encoder = Encoder()
        self._monotonic = monotonic
        self._room = _UNKNOWN

    def take(self, permit: Permit, data: Span, now_s: double, wall_ms: longlong) -> bint:
        """Serve all of a client's input and return True, or do nothing."""
        if not self._has_room(data):
            return False
        requests: list = self._sets.read(permit, data, self._room)
        return requests is not None and self._serve(permit, requests, now_s, wall_ms)

    def take_updates(self, permit: Permit, data: Span, now_s: double, wall_ms: longlong) -> bint:
        """Take a client's input if it has additions, and return whether it did.

        What is left for a turn stays in its Redis session, or else in ``Connection.unread``.
        """
        if not self._has_room(data) or self._transport.busy_links or now_s < self._loop.backlog_until_s:
            return False
        if permit.session is not None:
            return self._sets.has_only_additions(data) and self._take_commands(permit, data, now_s, wall_ms)
        requests: list = self._sets.additions(data, self._room)
        if requests is None:
            return False
        left: list = self._add(permit, requests, now_s, wall_ms)
        if len(left) == len(requests):
            return False
        if left:
            self._by_number[permit.number].unread = self._encoder.frame(left)
        return True

    def _take_commands(self, permit: Permit, data: Span, now_s: double, wall_ms: longlong) -> bint:
        session = permit.session
        session.receive(bytes_of(data), now_s)
        if session.is_plain and not session.output and 0 < len(session.requests) <= self._room:
            session.requests = self._add(permit, session.requests, now_s, wall_ms)
        return True

    def has_rest(self, permit: Permit) -> bint:
        """Return whether `take_updates` has left something for a turn."""
        session = permit.session
        if session is None:
            return bool(self._by_number[permit.number].unread)
        return bool(session.requests or session.output or not session.is_plain)

    def _add(self, permit: Permit, requests: list, now_s: double, wall_ms: longlong) -> list:
        """Return the requests that the direct write leaves, and count the others."""
        left: list = self.direct.take_updates(permit.number, requests, permit.covers, now_s, wall_ms)
        taken: list = requests
        if left:
            left_ids: set = set(map(id, left))
            taken = [request for request in requests if id(request) not in left_ids]
        self._room = max(0, self._room - len(taken))
        self._meter(permit.number, taken, now_s)
        return left

    def take_http(self, permit: Permit, data: Span, now_s: double, wall_ms: longlong) -> bint:
        """Give an HTTP client's input to its dialect. Return True if it is one plain set, or may begin one."""
        request = permit.http.start_shortcut(bytes_of(data), now_s)
        if request is None:
            return permit.http.awaits_body
        if self._has_room(data) and self._serve(permit, [request], now_s, wall_ms):
            return True
        permit.http.leave_to_turn(request)
        return False

    def _has_room(self, data: Span) -> bint:
        if self._room == _UNKNOWN:  # once in each round, so that it also limits the sets that are answered at once
            self._room = max(0, self._admission.direct_credit - self.direct.unanswered_cost())
        return data.size <= self._room * _COST_UNIT_BYTES

    def _serve(self, permit: Permit, requests: list, now_s: double, wall_ms: longlong) -> bint:
        if self._transport.busy_links or now_s < self._loop.backlog_until_s:
            return False
        if permit.session is not None:
            permit.routing.pins.now_s = now_s
        cost: Py_ssize_t = self.direct.take_sets(permit.number, requests, permit.covers, self._room, now_s, wall_ms)
        if not cost:
            return False
        self._room -= cost
        if permit.session is not None:
            slots = permit.session.slots
            slots.next += len(requests)
            slots.last_write = slots.next - 1
            permit.commands += len(requests)
            permit.session.calls.compiled_sets += len(requests)
        self._meter(permit.number, requests, now_s)
        return True

    def _meter(self, number: object, requests: list, now_s: double) -> cython.int:
        """As ``RequestMeter.arrived``, which is called only if it may follow one of the requests."""
        meter = self._loop.meter
        if meter is None:
            return 0
        set_count: Py_ssize_t = 0
        stamp_count: Py_ssize_t = 0
        for request in requests:
            if request[0] == SET:
                set_count += 1
            elif request[0] == STAMP:
                stamp_count += 1
        if set_count + stamp_count == len(requests) < meter.countdown:
            meter.countdown -= len(requests)
            meter.counts[SET] += set_count
        else:
            meter.arrived(number, requests, now_s)

    def end_round(self) -> cython.int:
        """Send the flight that a round of events has filled."""
        self._room = _UNKNOWN
        self.direct.end_round()
        self.send_all()

    def send_all(self) -> cython.int:
        """Send the messages that are ready."""
        sends: dict = self.direct.take_sends()
        if sends is None:
            return 0
        for number, messages in sends.items():
            connection = self._by_number.get(number)
            try:
                if connection is not None and not self.deliver(connection, messages):
                    self.direct.leave(number, messages)
            except Exception as error:
                self._transport.abort(connection, error)

    def deliver(self, connection: object, messages: list) -> bint:
        """Send the messages of one connection and return True, or do nothing."""
        number = connection.number
        if not connection.open or connection.output_bytes or number in self._flows:
            return False
        is_paced: bint = number in self._paced
        if is_paced and self._pacing.waiting:  # a turn gives its credit to the next write
            return False
        if connection.dialect is None:
            data = self._encoder.frame(messages)
        elif connection.http is not None:
            data = connection.http.finish_directly(messages[0]) if len(messages) == 1 else None
        else:
            data = _confirm_writes(connection.plain_session, messages)
        if data is None:
            return False
        if is_paced:
            self._pacing.answered(number, messages)
        if data:
            self.send(connection, data)
        meter = self._loop.meter
        if meter is not None and number in meter.followed:
            meter.sent(meter.answered({number: messages}), self._monotonic())
        return True

    def send(self, connection: object, data: bytes) -> cython.int:
        """Send bytes to an open connection."""
        sent: Py_ssize_t = 0
        output: Span = span_of(data)
        if connection.tls is None and not connection.output_bytes:
            descriptor: cython.int = connection.descriptor
            with cython.nogil:
                sent = send(descriptor, output.data, output.size, MSG_NOSIGNAL)
            sent = max(sent, 0)
            connection.traffic.sent_bytes += sent
        if sent < output.size:
            self._loop.send_rest(connection, data[sent:], self._monotonic())
