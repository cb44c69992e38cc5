# cython: binding=False, auto_pickle=False, cdivision=True
"""Connects relayed requests (``node.direct.relayed_requests``) to the Redis and HTTP clients of the compiled loop.

The client's dialect, admission control and the metrics see the request as they would in a turn. So a turn can take over
at any point (``coordinator.request.relayed``), and does for any reply but a miss, a small plain value or the result
of an addition.
"""

import cython
from cython import Py_ssize_t, bint, double
from cython.cimports.dynacache.server.compiled.buffers import Output, bytes_of, span_of
from cython.cimports.dynacache.server.compiled.http_response import HttpHit
from cython.cimports.dynacache.server.compiled.lookup import Permit
from cython.cimports.dynacache.server.compiled.read import RemoteGet
from cython.cimports.dynacache.server.compiled.write import Write

from dynacache.common.wire.codec import Encoder
from dynacache.common.wire.messages import GET, MISS, PAYLOAD_MSGPACK, PAYLOAD_RAW, VALUE
from dynacache.common.wire.positions import VALUE_FLAGS_AT, VALUE_PAYLOAD_AT
from dynacache.common.wire.requests import RID_AT
from dynacache.core.coordinator.dispatch.fast_path import SMALL_RECORD_BYTES
from dynacache.core.node.direct.reads import MANY_ROOM_BYTES, ROOM_BYTES
from dynacache.core.redis.mapping import value_bytes
from dynacache.core.redis.replies import ENCODED_NULL

_ROOM_BYTES = cython.declare(Py_ssize_t, ROOM_BYTES)
_OUTPUT_BYTES = cython.declare(Py_ssize_t, MANY_ROOM_BYTES)
_SMALL_BYTES = cython.declare(Py_ssize_t, SMALL_RECORD_BYTES)
"""Admission control never expects a smaller reply."""


@cython.cfunc
def _value_size(reply: list) -> Py_ssize_t:
    """Return the size of an unchecked reply's value. Any reply but a value or a miss counts as too large."""
    if reply[0] == VALUE and len(reply) > VALUE_PAYLOAD_AT and type(reply[VALUE_PAYLOAD_AT]) is bytes:
        return len(reply[VALUE_PAYLOAD_AT])
    return 0 if reply[0] == MISS else _ROOM_BYTES


@cython.cfunc
def _redis_reply(session: object, reply: list, output: Output) -> bytes:
    """As ``Session.answer`` and ``take_output``, if the get is still the only command. Otherwise None."""
    if session is None or not session.is_plain or session.output:
        return None
    slots = session.slots
    if not reply[RID_AT] == slots.due == slots.next - 1:
        return None
    if reply[0] == MISS:
        output.put(span_of(ENCODED_NULL[session.client.protocol]))
    elif reply[VALUE_FLAGS_AT] == PAYLOAD_RAW:
        output.bulk(span_of(reply[VALUE_PAYLOAD_AT]))
    elif reply[VALUE_FLAGS_AT] == PAYLOAD_MSGPACK:
        value: bytes = value_bytes(PAYLOAD_MSGPACK, reply[VALUE_PAYLOAD_AT])
        output.bulk(span_of(value))
    if output.failed or not output.size:
        return None
    del session.read_keys[slots.due]
    slots.due = slots.next
    return bytes_of(output.since(0))


class Relay:
    """The relayed requests of a ``DataLoop`` and its present core."""

    def __init__(self, loop: object, write: Write, monotonic: object) -> None:
        self._loop = loop
        self._write = write
        self._monotonic = monotonic
        self.reads = loop.core.relayed_requests
        self._local = loop.core.direct.local
        self._by_number = loop.transport.by_number
        self._flows = loop.admission.flows
        self._unreserved = loop.admission.unreserved
        self._encoder = Encoder()
        self._http_hit = HttpHit()
        self._output = Output(_OUTPUT_BYTES)

    # Requests

    def start(self, permit: Permit, client: object, get: RemoteGet, now_s: double) -> bint:
        """Take a get, which `end_round` sends, and return True. Or do nothing."""
        number = permit.number
        peer = self._by_number.get(self.reads.peer_for(permit.routing, get.sent_key, get.partition, now_s))
        if peer is None or not peer.open or peer.output_bytes or not self._is_admitted(client, get):
            return False
        message: list = [GET, 0, get.sent_key, *get.options]
        if permit.http is None:
            slots = permit.session.slots
            message[RID_AT] = slots.next
            permit.session.read_keys[slots.next] = get.sent_key
            slots.next += 1
            permit.commands += 1
        else:
            permit.http.await_reply(get.shortcut.head, (get.shortcut, get.path_key, message), now_s)
        self._unreserved[number] = message[RID_AT]

        self.reads.start(number, peer.number, message, get.stored_key, now_s)
        self._meter(number, message, now_s)
        return True

    def _is_admitted(self, client: object, get: RemoteGet) -> bint:
        """As ``Admission.offer``: no reservation is needed if recent replies were small, or the local record is."""
        if client.number in self._unreserved or not self._loop.admission.direct_credit:  # none while all requests wait
            return False
        if 0 < client.guess_bytes < _ROOM_BYTES:
            return True
        if not self._local.cluster.routes.table[get.partition].complete:
            return False
        record = self._local.store.peek(get.partition, get.stored_key)
        return record is None or len(record) < _ROOM_BYTES

    def _meter(self, number: object, message: list, now_s: double) -> cython.int:
        """As ``RequestMeter.arrived``, which is called only if it would follow the get."""
        meter = self._loop.meter
        if meter is not None and meter.countdown > 1:
            meter.countdown -= 1
            meter.counts[GET] += 1
        elif meter is not None:
            meter.arrived(number, [message], now_s)

    def end_round(self) -> cython.int:
        """Send the requests of a round of events."""
        sends: dict = self.reads.take_sends()
        if sends is None:
            return 0
        for number, message in sends.items():
            peer = self._by_number.get(number)
            if peer is not None and peer.open:
                self._write.send(peer, self._encoder.frame([message]))

    def end_call(self) -> cython.int:
        """Have a turn check on the requests that are still unanswered."""
        self.end_round()
        if self.reads.by_client:
            self._loop.due_s = min(self._loop.due_s, self.reads.end_call())

    # Replies

    def finish_all(self, replies: list) -> cython.int:
        """Pass on the usual replies to relayed requests, and remove them from ``replies``."""
        others: list = []
        results: dict = {}
        for reply in replies:
            relayed = self.reads.answered_by(reply)
            if relayed is not None and relayed.message[0] != GET:
                results.setdefault(relayed.client, []).append(reply)
            elif relayed is None or not self._finish(relayed, list(reply)):
                others.append(reply)
        for number, own in results.items():
            if not self._finish_additions(number, own):
                others += own
        replies[:] = others

    def _finish_additions(self, number: object, replies: list) -> bint:
        """Give one client its results and return True, or do nothing."""
        client = self._by_number.get(number)
        additions: list = [self.reads.answered_by(reply) for reply in replies]
        results: list = [list(reply) for reply in replies]
        for at, relayed in enumerate(additions):
            results[at][RID_AT] = relayed.message[RID_AT]
        if client is None or not self._write.deliver(client, results):
            return False
        for relayed in additions:
            self.reads.finish(relayed)
        return True

    def _finish(self, relayed: object, reply: list) -> bint:
        """Answer the client and return True, or do nothing."""
        number = relayed.client
        client = self._by_number.get(number)
        if client is None or not client.open or client.output_bytes or number in self._flows:
            return False
        size_bytes: Py_ssize_t = _value_size(reply)
        if size_bytes >= _ROOM_BYTES:
            return False
        reply[RID_AT] = relayed.message[RID_AT]
        self._output.open(_OUTPUT_BYTES)
        if client.http is None:
            data = _redis_reply(client.plain_session, reply, self._output)
        else:
            data = self._http_response(client.http, reply, relayed.began_s)
        if data is None:
            return False
        self.reads.finish(relayed)
        if size_bytes <= _SMALL_BYTES == client.guess_bytes:
            del self._unreserved[number]
        else:
            self._loop.admission.learn(client, [reply])
        self._write.send(client, data)
        meter = self._loop.meter
        if meter is not None and number in meter.followed:
            meter.sent(meter.answered({number: [reply]}), self._monotonic())
        return True

    def _http_response(self, http: object, reply: list, began_s: object) -> bytes:
        """As ``HttpConnection.reply``, without sending. Return None, with nothing done, if that needs a turn."""
        if http.started is None:
            return None
        shortcut, key, _ = http.started
        if reply[0] == VALUE and self._http_hit.write(self._output, shortcut, key, reply, http.date(began_s)):
            return http.finish_directly(reply, bytes_of(self._output.since(0)))
        return http.finish_directly(reply)
