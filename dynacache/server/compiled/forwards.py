# cython: binding=False, auto_pickle=False, cdivision=True
"""Takes a peer's ``FORWARD`` and ``FORWARD_REPLY`` between two turns, where ``node.direct.relayed_requests`` allows.

It answers the leading gets of small records, as the dispatcher would, and gives replies to the relay.
What it has served it removes from the message, so that a turn can handle the rest.
"""

import cython
from cython import Py_ssize_t, bint, double, longlong
from cython.cimports.dynacache.server.compiled.buffers import are_equal, span_of
from cython.cimports.dynacache.server.compiled.keys import Outcome, p_Found
from cython.cimports.dynacache.server.compiled.lookup import Permit
from cython.cimports.dynacache.server.compiled.read import Read
from cython.cimports.dynacache.server.compiled.relay import Relay
from cython.cimports.dynacache.server.compiled.write import Write

from dynacache.common.namespaces.names import without_factor
from dynacache.common.wire.codec import Encoder
from dynacache.common.wire.messages import FLAG_METADATA, GET
from dynacache.common.wire.requests import position
from dynacache.core.coordinator.dispatch.fast_path import SMALL_RECORD_BYTES
from dynacache.core.node.direct.relayed_requests import ANSWERS_LIMIT_COUNT
from dynacache.types import Level

_ONE = cython.declare(cython.int, Level.ONE)
_SMALL_BYTES = cython.declare(Py_ssize_t, SMALL_RECORD_BYTES)
_ANSWERS_LIMIT_COUNT = cython.declare(Py_ssize_t, ANSWERS_LIMIT_COUNT)
_BARE_GET = cython.declare(Py_ssize_t, position(GET, "key") + 1)
_PLAIN_GET = cython.declare(Py_ssize_t, position(GET, "flags") + 1)


class Forwards:
    """Serves both ends of forwarded gets for one node."""

    def __init__(self, loop: object, read: Read, relay: Relay, write: Write) -> None:
        direct = loop.core.direct
        self._reads = relay.reads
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
        """Serve what can be of an unchecked message. Return True if nothing is left of it.

        Its clock may move the node's time, so the lookup must have let go of that (``yield_to_writes``).
        """
        replies: list = self._reads.replies_in(peer.number, message, wall_ms)
        if replies is not None:
            self._relay.finish_all(replies)
            return not replies
        requests: list = self._reads.requests_in(message, wall_ms)
        if requests is None or not peer.open or peer.output_bytes:
            return False
        if self._lookup.begin(now_s, wall_ms) and self._reads.may_answer(peer.number, message):
            self._answer_leading(peer, requests)
        return not requests

    def _answer_leading(self, peer: object, requests: list) -> cython.int:
        replies: list = []
        try:
            for request in requests[:_ANSWERS_LIMIT_COUNT]:
                reply = request[0] == GET and (self._hit(request) or self._other(peer.number, request))
                if not reply:
                    break
                replies.append(reply)
        finally:
            self._lookup.hand_back_hits()
        if replies:
            self._write.send(peer, self._encoder.frame([self._reads.reply_with(requests, replies)]))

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
            if not key[0]:  # as ``Turn.count_hit``, which would run bytecodes
                self._turn.named_hits[key[: 2 + key[1]]] += 1
            return reply
        finally:
            self._lookup.end_request(False)  # only the node that its client has asked samples a read

    def _other(self, number: object, request: list) -> object:
        """Return the reply to any other get that needs only the local replica, such as a miss, or None."""
        self._lookup.hand_back_hits()
        return self._reads.answer(number, request)
