"""Forwards a client's lone get, or its updates, to a healthy owner between turns. That owner answers a get here too.

It works on messages and a time, like a turn, and has no I/O. Its callers are the compiled loop and the simulator:

1. At the client's node, `peer_for` chooses the owner and `start` takes the get, or the direct write offers an update
   to `take_update`. Then `take_sends` returns the ``FORWARD``.
2. At the owner, `requests_in` and `may_answer` check that message. `answer` and `reply_with` make the reply.
3. Back at the first node, `replies_in` and `answered_by` find the request. Once its client has the reply, `finish`
   ends it.
4. `end_call` must follow before a turn or another task runs.

A turn can take over at any point (``coordinator.request.relayed``), and must serve whatever is declined here.
"""

import math
from typing import Any, Final

from dynacache.common.versioning.hybrid_clock import COUNTER_BITS
from dynacache.common.wire.messages import DONE, FORWARD, FORWARD_REPLY, GET, MISS, NUMBER, RESULT, VALUE
from dynacache.common.wire.peers import Forward, ForwardReply
from dynacache.common.wire.requests import KEY_AT, RID_AT
from dynacache.common.wire.rows import position
from dynacache.core.coordinator.dispatch.fast_path import SMALL_RECORD_BYTES
from dynacache.core.coordinator.request.relayed import Relayed
from dynacache.core.events import ConnectionId, Message, RoutingPolicy
from dynacache.core.node.direct.reads import DirectReads
from dynacache.core.runtime.routes import Route

ANSWERS_LIMIT_COUNT: Final = 256
"""The replies for this many small records fit in one frame."""

_USUAL_REPLIES: Final = frozenset({VALUE, MISS, NUMBER, RESULT, DONE})
_FORWARD_LENGTH: Final = position(Forward, "requests") + 1
_REPLY_LENGTH: Final = position(ForwardReply, "replies") + 1


class RelayedRequests:
    """An entry point of a node beside ``Node.handle``."""

    by_client: dict[ConnectionId, dict[int, Relayed]]
    """The requests that are neither answered nor promoted. Any further request of their clients needs a turn."""

    def __init__(self, reads: DirectReads) -> None:
        self._reads = reads
        self._turn = reads.turn
        self._local = reads.local
        self._cluster = reads.local.cluster
        self._forwarder = reads.local.router.forwarder
        self._in_flight = self._forwarder.in_flight
        self._unsent: dict[ConnectionId, list[Message]] = {}
        self.by_client = self._forwarder.relayed

    # Requests

    def peer_for(self, routing: RoutingPolicy | None, sent_key: bytes, partition: int, now_s: float) -> ConnectionId:
        """Return the connection that is the forwarder's first choice, or 0 unless all is well with it.

        The node must be current (``DirectReads.advance``), and its replica must not be the one to answer.
        """
        links = self._cluster.links
        route = self._cluster.routes.table[partition]
        if route is None or routing is None or links.has_relays or not self._forwarder.settings.forward_hops:
            return 0
        if route.coordinates and not (route.complete and routing.uses_first_owner):
            return 0
        pins = routing.pins
        if pins is not None and now_s < pins.last_until_s:
            pins.now_s = now_s
            if pins.has(sent_key):
                return 0
        link = links.by_node.get(route.nearest)
        if link is None or link.health.is_late or not link.health.rules.coordinates:
            return 0
        return link.connection

    def start(
        self, client: ConnectionId, peer: ConnectionId, message: list[Any], stored_key: bytes, now_s: float
    ) -> None:
        """Take a plain get at level ``one``, which is the only unanswered request of its client."""
        self._relay(client, peer, message, stored_key, now_s)
        self._count(message)

    def take_update(self, client: ConnectionId, route: Route, message: list[Any], stored_key: bytes) -> bool:
        """Take an update for its first owner and return True, if all is well with that. The node must be current."""
        peer = self._forwarder.first_owner(route)
        if not peer or self._cluster.links.by_connection[peer].health.is_late:
            return False
        self._relay(client, peer, message, stored_key, self._turn.now_s)
        self._turn.counters.forwarded += 1
        return True

    def unanswered_count(self) -> int:
        """Return how many requests are neither answered nor promoted."""
        return sum(map(len, self.by_client.values())) if self.by_client else 0

    def _relay(
        self, client: ConnectionId, peer: ConnectionId, message: list[Any], stored_key: bytes, now_s: float
    ) -> None:
        relayed = Relayed()
        relayed.forwarder = self._forwarder
        relayed.request_id = self._in_flight.last_id = request_id = self._in_flight.last_id + 1
        relayed.client = client
        relayed.peer = peer
        relayed.message = message
        relayed.stored_key = stored_key
        relayed.began_s = now_s
        self._in_flight.pending[request_id] = relayed
        self.by_client.setdefault(client, {})[request_id] = relayed
        request = list(message)
        request[RID_AT] = request_id
        request[KEY_AT] = stored_key
        self._unsent.setdefault(peer, []).append(request)

    def _count(self, message: list[Any]) -> None:
        """Count a get. The sampler is called only if it would take it."""
        counters = self._turn.counters
        counters.reads += 1
        counters.forwarded += 1
        sampling = self._reads.sampling
        if sampling.hot_keys.countdown > 1 and sampling.on_requests is None:
            sampling.hot_keys.countdown -= 1
            return
        sampling.sample([message])
        if self._reads.members.topology_changed:  # the topology lists hot keys
            self._reads.wake()

    def take_sends(self) -> dict[ConnectionId, Message] | None:
        """Return one ``FORWARD`` for each peer, if there are any. The loss of a connection promotes its requests."""
        if not self._unsent:
            return None
        sends: dict[ConnectionId, Message] = {}
        for peer, requests in self._unsent.items():
            requests.sort(key=_is_write)  # the owner serves the leading gets, and then the updates
            sends[peer] = (FORWARD, self._turn.clock.last, self._cluster.digest, 1, requests)
        self._unsent.clear()
        return sends

    def end_call(self) -> float:
        """Have the forwarder check on the requests that are still unanswered. Return when that needs a turn."""
        if not self.by_client:
            return math.inf
        self._forwarder.check_soon()
        return self._turn.alarm_s

    # The owner

    def requests_in(self, message: list[Any], wall_ms: int) -> list[Any] | None:
        """Return the requests of an unchecked message and merge its clock, or None unless it is a plain ``FORWARD``."""
        if message[0] != FORWARD or len(message) != _FORWARD_LENGTH:
            return None
        requests: list[Any]
        _, clock, _, hops, requests = message
        if type(clock) is not int or type(hops) is not int or not _are_messages(requests):
            return None
        self._observe(clock, wall_ms)
        return requests

    def may_answer(self, peer: ConnectionId, message: list[Any]) -> bool:
        """Return whether that ``FORWARD`` is recent, and replies would overtake nothing. The node must be current."""
        _, clock, digest, _, requests = message
        age_ms = self._turn.now_ms - (clock >> COUNTER_BITS)
        if digest != self._cluster.digest or age_ms > self._local.settings.max_message_age_ms:
            return False
        order = self._reads.key_order
        if -peer in order.lanes and _names_any(requests, order.lanes[-peer]):
            return False
        return not (-peer in order.sets or self._reads.is_pacing(peer))

    def answer(self, peer: ConnectionId, request: list[Any]) -> Message | None:
        """Return the reply to a request if it is a get that needs at most a small local record."""
        if request[0] != GET:
            return None
        reply = self._local.get(-peer, request, SMALL_RECORD_BYTES)
        if self._turn.misses.fresh:
            self._reads.sampling.end_turn()
        if self._turn.sliding:
            self._reads.wake()
        return reply

    def reply_with(self, requests: list[Any], replies: list[Message]) -> Message:
        """Remove the leading requests, which these replies answer, and return the message for their peer."""
        del requests[: len(replies)]
        self._turn.counters.reads += len(replies)
        return FORWARD_REPLY, self._turn.clock.last, replies

    # Replies

    def replies_in(self, peer: ConnectionId, message: list[Any], wall_ms: int) -> list[Any] | None:
        """As `requests_in`, for a plain ``FORWARD_REPLY`` of a healthy peer."""
        if message[0] != FORWARD_REPLY or len(message) != _REPLY_LENGTH:
            return None
        replies: list[Any]
        _, clock, replies = message
        if type(clock) is not int or not _are_messages(replies):
            return None
        self._observe(clock, wall_ms)
        link = self._cluster.links.by_connection.get(peer)
        return None if link is None or link.health.is_late else replies  # an answer changes a late peer's health

    def answered_by(self, reply: list[Any]) -> Relayed | None:
        """Return the relayed request for which a reply is a value, a miss or a result."""
        request = self._in_flight.pending.get(reply[RID_AT])
        return request if type(request) is Relayed and reply[0] in _USUAL_REPLIES else None

    def finish(self, relayed: Relayed) -> None:
        """Forget a request whose reply has been passed on."""
        relayed.finish()

    def _observe(self, clock: int, wall_ms: int) -> None:
        turn = self._turn
        if clock > turn.clock.last:
            turn.clock.observe(clock, wall_ms)
            if clock >> COUNTER_BITS > max(wall_ms, turn.now_ms):  # what has expired there has here too
                self._reads.until_s = -math.inf


def _is_write(request: Message) -> bool:
    return bool(request[0] != GET)


def _names_any(requests: list[Any], keys: dict[bytes, Any]) -> bool:
    """Return whether one of some unchecked requests is a get of one of these keys."""
    for request in requests:
        if request[0] == GET and len(request) > KEY_AT and type(request[KEY_AT]) is bytes and request[KEY_AT] in keys:
            return True
    return False


def _are_messages(items: Any) -> bool:
    if type(items) is not list:
        return False
    for item in items:
        if type(item) is not list or len(item) <= RID_AT or type(item[0]) is not int or type(item[RID_AT]) is not int:
            return False
    return True
