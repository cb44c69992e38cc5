"""The connections to peers. Each has a request connection, a bulk connection and a ``PeerHealth``.

``Links.epoch`` increases whenever a request connection or a peer's health changes, so routes can be cached until then.
"""

import math
from collections.abc import Callable, Iterable
from typing import Final

import attrs

from dynacache.config.coordination import CoordinationConfig
from dynacache.core.events import ConnectionId
from dynacache.core.runtime.distance import Distance, LoopLags
from dynacache.core.runtime.peer_health import PeerHealth, PeerState
from dynacache.types import MEMBER_ISOLATED, MEMBER_SLOW, NodeId

_LATENCY_WINDOW: Final = 64
_NOTICEABLE_LATENCY_MS: Final = 10.0
_OUTPACED_FACTOR: Final = 4
LOST_AFTER_S: Final = 6.0
"""The retries of clients outlast a shorter absence, so it must not make their calls fail at once."""
_FIRST_CONNECT_S: Final = 5.0
"""How long a node that has begun to serve expects to reach its peers. Gossip finds them within about a second."""


@attrs.define(eq=False)
class Link:
    """What this node knows about reaching one peer; connection 0 means none."""

    node_id: NodeId
    health: PeerHealth
    connection: ConnectionId = 0
    bulk_connection: ConnectionId = 0
    """Carries large messages, so that they delay no request."""
    blocked: bool = False
    """The output to the peer is above its high-water mark."""
    down: bool = False
    """The membership protocol considers the peer dead or stopped."""
    connected_at_s: float = 0.0
    doubted_s: float = -math.inf
    """When it was first late or disconnected after an answer."""
    incomplete_until_s: float = 0.0
    """Until then, reads prefer other peers, because this one has reported an incomplete replica."""
    latency_ms: float = 1.0
    """A moving average of its response time."""
    missed_ms: int = 0
    """When a write last failed to reach the peer; 0 once anti-entropy has repaired that."""
    asked_on: ConnectionId = 0
    """The newest connection on which the peer has asked about missed writes."""
    answered_s: float = -math.inf
    """When it last answered a ping."""
    relay: NodeId = ""
    """A node that reaches the peer while this one does not (``node.health.hidden_peers``)."""
    distance: Distance = attrs.field(factory=Distance)

    is_on_standby: bool = False
    """What the peer has last announced (``node.health.handover``)."""

    def usable(self) -> bool:
        """Return whether requests may be sent to this peer now."""
        return self.health.rules.gets_requests

    def is_lost(self) -> bool:
        """Return whether the peer is disconnected, silent or down. One that only reads too slowly is not lost."""
        return not self.connection or self.down or not self.health.answers

    @property
    def last_reached_s(self) -> float:
        """When the peer last connected or answered a ping."""
        return max(self.connected_at_s, self.answered_s)

    def doubt(self, now_s: float) -> None:
        """Note a sign of absence. A busy link is seldom pinged, so `last_reached_s` may be long before it."""
        if self.doubted_s <= self.last_reached_s:
            self.doubted_s = now_s

    def is_read_last(self, now_s: float) -> bool:
        """Return whether reads should ask other replicas first."""
        return self.health.is_late or not self.health.rules.is_awaited or self.incomplete_until_s > now_s

    def is_outpaced(self, others: Iterable["Link"]) -> bool:
        """Return whether another peer answers much sooner. That shows before this one counts as slow."""
        if self.latency_ms <= _NOTICEABLE_LATENCY_MS:
            return False
        return any(self.latency_ms > _OUTPACED_FACTOR * each.latency_ms for each in others)

    def update_health(self) -> None:
        """Report a change of ``connection``, ``blocked`` or ``down``."""
        self.health.set_reachable(self.connection != 0 and not self.blocked and not self.down)


@attrs.define(eq=False)
class Links:
    """Every peer's link, by node id and by connection."""

    settings: CoordinationConfig
    suspect: Callable[[Link], None]
    """Has a peer pinged, because something from it is late."""
    started_s: float = -math.inf
    by_node: dict[NodeId, Link] = attrs.field(factory=dict)
    by_connection: dict[ConnectionId, Link] = attrs.field(factory=dict)
    epoch: int = 0
    is_isolated: bool = False
    """This node reaches only a minority of the ring."""
    has_relays: bool = False
    loop_lags: LoopLags = attrs.field(factory=LoopLags)

    def link(self, node_id: NodeId) -> Link:
        """Return the peer's link, and create it if necessary."""
        link = self.by_node.get(node_id)
        if link is None:
            link = Link(node_id, PeerHealth(self._changed))
            self.by_node[node_id] = link
        return link

    def connected(self, node_id: NodeId, connection: ConnectionId, *, bulk: bool, now_s: float) -> None:
        """Note that an outbound connection is ready. It may replace an open one, which still delivers answers."""
        link = self.link(node_id)
        self.by_connection[connection] = link
        if bulk:
            link.bulk_connection = connection
            return
        link.connection = connection
        link.blocked = False
        link.down = False
        link.connected_at_s = now_s
        link.distance.reconnected()
        link.health.answered()
        link.update_health()
        self._changed()

    def disconnected(self, connection: ConnectionId, now_s: float) -> Link | None:
        """Note that a connection has closed. Return its link if it was an outbound one."""
        link = self.by_connection.pop(connection, None)
        if link is None:
            return None
        if link.connection == connection:
            link.connection = 0
            link.doubt(now_s)
            link.update_health()
        elif link.bulk_connection == connection:
            link.bulk_connection = 0
        return link

    def set_blocked(self, connection: ConnectionId, blocked: bool) -> None:
        """Note that a peer's output passed its high-water mark, or drained."""
        link = self.by_connection.get(connection)
        if link is None or link.connection != connection:
            return
        link.blocked = blocked
        link.update_health()

    def set_down(self, node_id: NodeId, down: bool) -> None:
        """Record whether the membership protocol considers a peer dead or stopped."""
        link = self.link(node_id)
        link.down = down
        link.update_health()

    def set_relay(self, link: Link, relay: NodeId) -> None:
        """Record which node reaches a peer for this one, or that none does."""
        if relay and not link.health.answers:
            link.health.timed_out()  # no request has to find that out
        if relay != link.relay:
            link.relay = relay
            self.has_relays = any(each.relay for each in self.by_node.values())
            self._changed()

    def hidden_peers(self) -> list[NodeId]:
        """Return the peers that are alive, but that this node cannot reach."""
        return sorted(link.node_id for link in self.by_node.values() if link.relay and link.is_lost())

    def named(self, names: object) -> list[Link]:
        """Return the links to the peers that the ping of a client or another peer names. The list is unchecked."""
        if not isinstance(names, list | tuple):
            return []
        return [self.by_node[name] for name in names[: len(self.by_node)] if type(name) is str and name in self.by_node]

    def suspect_named(self, names: object) -> None:
        """Have the `named` peers pinged."""
        for link in self.named(names):
            self.suspect(link)

    def states_for_clients(self, own_id: NodeId) -> dict[NodeId, int]:
        """Return the states in a topology that the membership protocol does not know."""
        if self.is_isolated:
            return {own_id: MEMBER_ISOLATED}
        return {link.node_id: MEMBER_SLOW for link in self.by_node.values() if link.health.state is PeerState.SLOW}

    def succeeded(self, link: Link, elapsed_ms: float) -> None:
        """Note an answer and how long it took."""
        if link.health.is_late:
            link.health.answered()
        link.latency_ms += (elapsed_ms - link.latency_ms) / _LATENCY_WINDOW

    def timed_out(self, link: Link) -> None:
        """Note a timeout, and have the peer pinged."""
        self.suspect(link)
        link.health.timed_out()

    def usable(self, node_id: NodeId) -> bool:
        """Return whether requests may be sent to this peer now."""
        link = self.by_node.get(node_id)
        return link is not None and link.usable()

    def is_awaited(self, node_id: NodeId, now_s: float) -> bool:
        """Return whether a peer may only seem unreachable, because this node has just started."""
        return now_s < self.started_s + _FIRST_CONNECT_S and not self.link(node_id).connected_at_s

    def stays_lost(self, node_id: NodeId, now_s: float, after_s: float = LOST_AFTER_S) -> bool:
        """Return whether a peer is lost, no other node reaches it, and it is unlikely to be back in a moment."""
        link = self.link(node_id)
        if link.usable() or not link.is_lost() or link.relay or self.is_awaited(node_id, now_s):
            return False
        return now_s >= max(link.last_reached_s, link.doubted_s) + after_s

    def _changed(self) -> None:
        self.epoch += 1
