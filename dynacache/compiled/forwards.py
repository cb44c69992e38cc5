# cython: binding=False, auto_pickle=False, cdivision=True
"""Takes a peer's ``FORWARD`` and ``FORWARD_REPLY`` between two turns.

It answers the leading gets of small records, as ``FastPath.answer_forwarded`` does, and gives replies to the relay.
What it has served it removes from the message, so that a turn can handle the rest.
"""

import math

import cython
from cython import Py_ssize_t, bint, double, longlong
from cython.cimports.dynacache.compiled.buffers import are_equal, span_of
from cython.cimports.dynacache.compiled.keys import Outcome, p_Found
from cython.cimports.dynacache.compiled.lookup import Permit
from cython.cimports.dynacache.compiled.read import Read
from cython.cimports.dynacache.compiled.relay import Relay
from cython.cimports.dynacache.compiled.write import Write

from dynacache.coordinator.dispatch.fast_path import SMALL_RECORD_BYTES
from dynacache.namespaces.names import without_factor
from dynacache.types import Level
from dynacache.versioning.hybrid_clock import COUNTER_BITS
from dynacache.wire import peers
from dynacache.wire.codec import Encoder
from dynacache.wire.messages import FLAG_METADATA, FORWARD, FORWARD_REPLY, GET
from dynacache.wire.requests import RID_AT, position

_ONE = cython.declare(cython.int, Level.ONE)
_SMALL_BYTES = cython.declare(Py_ssize_t, SMALL_RECORD_BYTES)
_ANSWERS_LIMIT_COUNT = cython.declare(Py_ssize_t, 256)
"""The replies for this many small records fit in one frame."""
_BARE_GET = cython.declare(Py_ssize_t, position(GET, "key") + 1)
_PLAIN_GET = cython.declare(Py_ssize_t, position(GET, "flags") + 1)
_FORWARD_LENGTH = cython.declare(Py_ssize_t, peers.Forward._fields.index("requests") + 2)
_REPLY_LENGTH = cython.declare(Py_ssize_t, peers.ForwardReply._fields.index("replies") + 2)


@cython.cfunc
def _are_messages(items: object) -> bint:
    if type(items) is not list:
        return False
    for item in items:
        if type(item) is not list or len(item) <= RID_AT or type(item[0]) is not int or type(item[RID_AT]) is not int:
            return False
    return True


class Forwards:
    """Serves both ends of forwarded gets for one node."""

    def __init__(self, loop: object, read: Read, relay: Relay, write: Write) -> None:
        self._loop = loop
        self._direct = direct = loop.core.direct
        self._turn = direct.turn
        self._local = direct.local
        self._read = read
        self._lookup = read.lookup
        self._relay = relay
        self._write = write
        self._encoder = Encoder()
        self._permit = Permit()
        self._permit.issue(direct.local.router, 0, None, None)  # the peer has checked its client

    def take(self, peer: object, message: list, now_s: double, wall_ms: longlong) -> bint:
        """Serve what can be of an unchecked message. Return True if nothing is left of it."""
        if message[0] == FORWARD_REPLY and len(message) == _REPLY_LENGTH:
            _, clock, replies = message
            if type(clock) is not int or not _are_messages(replies):
                return False
            self._observe(clock, wall_ms)
            self._relay.finish_all(peer, replies)
            return not replies
        if message[0] == FORWARD and len(message) == _FORWARD_LENGTH:
            _, clock, digest, hops, requests = message
            if not (type(clock) is type(hops) is int and _are_messages(requests)):
                return False
            self._observe(clock, wall_ms)
            if self._lookup.begin(now_s, wall_ms) and self._may_answer(peer, clock, digest):
                self._answer_leading(peer, requests)
            return not requests
        return False

    def _observe(self, clock: object, wall_ms: longlong) -> cython.int:
        turn = self._turn
        if clock > turn.clock.last:
            turn.clock.observe(clock, wall_ms)
            if clock >> COUNTER_BITS > max(wall_ms, turn.now_ms):  # what has expired there has here too
                self._direct.until_s = -math.inf
                self._lookup.yield_to_writes()

    def _may_answer(self, peer: object, clock: object, digest: object) -> bint:
        """Return whether a ``FORWARD`` is current, and its replies would overtake nothing."""
        age_ms = self._turn.now_ms - (clock >> COUNTER_BITS)
        if digest != self._local.cluster.digest or age_ms > self._local.settings.max_message_age_ms:
            return False
        order = self._direct.key_order
        client = -peer.number
        is_waiting: bint = client in order.lanes or client in order.sets or self._direct.is_pacing(peer.number)
        return peer.open and not (is_waiting or peer.output_bytes)

    def _answer_leading(self, peer: object, requests: list) -> cython.int:
        replies: list = []
        try:
            for request in requests[:_ANSWERS_LIMIT_COUNT]:
                reply = request[0] == GET and (self._hit(request) or self._other(-peer.number, request))
                if not reply:
                    break
                replies.append(reply)
        finally:
            self._lookup.hand_back_hits()
        if replies:
            del requests[: len(replies)]
            self._turn.counters.reads += len(replies)
            self._write.send(peer, self._encoder.frame([(FORWARD_REPLY, self._turn.clock.last, replies)]))

    def _hit(self, request: list) -> list:
        """Return the reply to a plain get of a small value, or None."""
        if len(request) not in (_BARE_GET, _PLAIN_GET):
            return None
        _, rid, key, level, timeout_ms, flags = request if len(request) == _PLAIN_GET else [*request, 0, 0, 0]
        has_numbers: bint = type(level) is type(timeout_ms) is type(flags) is int
        if type(key) is not bytes or not key or not has_numbers:
            return None
        is_plain: bint = 0 <= level <= _ONE and flags in (0, FLAG_METADATA)
        if not is_plain or not 0 <= timeout_ms <= self._local.settings.longest_timeout_ms:
            return None
        sent_key: bytes = key if key[0] else without_factor(key)  # the lookup takes keys as clients send them
        try:
            found: p_Found = self._lookup.find(self._permit, span_of(b""), span_of(sent_key), level, False)
            if not found or found.outcome != Outcome.HIT:
                return None
            if found.record.size > _SMALL_BYTES or not are_equal(found.key, span_of(key)):
                return None
            reply: list = self._read.reply_for(found, rid, flags)
            self._lookup.count(self._permit, found)
            self._turn.counters.hits += 1
            return reply
        finally:
            self._lookup.end_request(False)  # only the node that its client has asked samples a read

    def _other(self, number: object, request: list) -> object:
        """Return the reply to any other get that needs only the local replica, such as a miss, or None."""
        self._lookup.hand_back_hits()
        reply = self._local.get(number, request, SMALL_RECORD_BYTES)
        if self._turn.misses.fresh:
            self._direct.sampling.end_turn()
        if self._turn.sliding:
            self._loop.due_s = min(self._loop.due_s, self._turn.now_s)
        return reply
