"""Hands coordination over at a planned stop and at any return: the new coordinator starts after the old one is done.

A node on *standby* comes last among the owners that may coordinate a key. It remains a replica like any other. A node
is on standby while it starts, is drained or stops.

- To enter standby, a node pauses its requests, finishes the writes that it has begun, and then announces the change.
- To leave standby, it pauses its requests and announces the change. Each peer forwards to it from then on, finishes
  the writes that it has begun, and acknowledges. The node resumes when all have.
- A node that was silent or unreachable has been *passed over*, and comes last too until it announces that it is back.
  It does so to a peer that asks, and to all after a stall of its own process, with its requests paused in both cases.
  A node that reaches no other machine waits with its answer, because it could serve only its own old replicas.

Clients follow each change a moment later, and a replica that is not first can be one write behind. So a node sends its
clients away only when it is on standby, and the other owners read a quorum for a while after it has returned.

Both messages travel on the peer's request connection, so an acknowledgement arrives after that peer's earlier writes
and forwarded requests. Every wait is bounded. When one runs out, two nodes may coordinate briefly, as after a crash.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import attrs

from dynacache.common.wire.peers import LagReply, Standby, StandbyAck
from dynacache.common.wire.rows import build, unpack
from dynacache.core.coordinator.request.key_order import KeyOrder
from dynacache.core.coordinator.write.writer import Writer
from dynacache.core.events import ConnectionId, Disconnected, Message
from dynacache.core.node.peers.members import Members
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.jobs import Job, Jobs, Task, Until
from dynacache.core.runtime.links import Link
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId

PAUSE_LIMIT_S: Final = 0.8
"""The longest pause. It is shorter than the default timeouts, so the requests that have waited still succeed."""
_REDIAL_LIMIT_S: Final = 3.0
"""How long a node that has started waits on standby for its peers to connect. It exceeds their longest backoff."""
CLIENTS_RETURN_S: Final = 10.0
"""By then clients read at a node that has taken its keys back. It is the longest time for which they avoid a node.

A client that was idle meanwhile finds out with its next answer, and reads again (``client.routing.router``).
"""
_SUBSCRIBE: Final = 0
"""The number in a STANDBY_ACK that asks for a node's state, now and at each change."""


@attrs.define
class _Subscriber:
    """A peer that follows this node's state."""

    connection: ConnectionId
    acknowledged: int = 0


@attrs.define(eq=False)
class Handover:
    """Maintains ``Routes.standby``."""

    turn: Turn
    cluster: ClusterView
    members: Members
    jobs: Jobs
    key_order: KeyOrder
    writer: Writer
    _number: int = 1
    """Counts this node's announcements."""
    _announces_standby: bool = False
    _subscribers: dict[NodeId, _Subscriber] = attrs.field(factory=dict)
    _subscribed_on: dict[NodeId, ConnectionId] = attrs.field(factory=dict)
    _asked: set[NodeId] = attrs.field(factory=set)
    """The peers that have yet to answer a request for their state."""
    _heard: set[NodeId] = attrs.field(factory=set)
    """The peers that have announced their state."""
    _unreachable: set[NodeId] = attrs.field(factory=set)
    """The peers to which a connection has failed at some time."""
    _deferred: dict[ConnectionId, Callable[[], None]] = attrs.field(factory=dict)
    """Answers the peers that have asked for this node's state while it was cut off."""
    _returned_s: dict[NodeId, float] = attrs.field(factory=dict)
    """When each peer has last taken its keys back."""
    _changes: dict[NodeId, Task] = attrs.field(factory=dict)
    """The latest job here, by the node whose state changes."""

    @property
    def is_changing(self) -> bool:
        """Whether this node is entering or leaving standby."""
        return self._changes.get(self.cluster.node_id) in self.jobs.waiting

    def is_followed_by(self, peer: NodeId) -> bool:
        """Return whether a peer has connected to this node, and follows its state."""
        return peer in self._subscribers

    def connection_from(self, peer: NodeId) -> ConnectionId | None:
        """Return the connection on which a peer follows this node's state, if it does."""
        return self._subscribers[peer].connection if peer in self._subscribers else None

    def followers(self) -> list[ConnectionId]:
        """Return the connections on which peers follow this node's state."""
        return [subscriber.connection for subscriber in self._subscribers.values()]

    def start(self) -> None:
        """Begin on standby, because other nodes have coordinated this node's keys."""
        self._begin(self.cluster.node_id, self._start())

    def set_standby(self, is_standby: bool) -> None:
        """Begin to enter or leave standby."""
        self._begin(self.cluster.node_id, self._enter_standby() if is_standby else self._leave_standby())

    def paused(self) -> None:
        """Take coordination back after a stall of this process, in which peers may have passed it over."""
        if self._may_take_back():
            self._begin(self.cluster.node_id, self._leave_standby())

    # This node's changes

    def _may_take_back(self) -> bool:
        return not (self.cluster.state.is_starting or self.cluster.state.is_stopping)

    def _take_back(self) -> Job[None]:
        """Wait for the peers that have passed this node over, unless the trouble is theirs."""
        with self.key_order.key_locks.paused():
            yield from self._wait(lambda: not any(link.health.rules.is_awaited for link in self._unacknowledged()))

    def _start(self) -> Job[None]:
        self.cluster.state.is_starting = True
        try:
            self.cluster.routes.set_standby(self.cluster.node_id, True)
            self._announce(is_standby=True)
            with self.key_order.key_locks.paused():
                yield from self._wait(self._knows_cluster)
            yield from self._wait(lambda: self._subscribers.keys() >= self._reachable(), _REDIAL_LIMIT_S)
            yield from self._leave_standby()
        finally:
            self.cluster.state.is_starting = False

    def _enter_standby(self) -> Job[None]:
        with self.key_order.key_locks.paused():
            self.cluster.state.is_finishing_writes = True
            try:
                yield from self._finish_writes()
            finally:
                self.cluster.state.is_finishing_writes = False
            self.cluster.routes.set_standby(self.cluster.node_id, True)
            self._announce(is_standby=True)
            self.members.topology_changed = True
        yield from self._wait(self._is_acknowledged)  # until then, peers may still forward to this node

    def _leave_standby(self) -> Job[None]:
        with self.key_order.key_locks.paused():
            self._announce(is_standby=False)
            yield from self._wait(self._is_acknowledged)
            self.cluster.routes.set_standby(self.cluster.node_id, False)

    def _announce(self, *, is_standby: bool) -> None:
        self._number += 1
        self._announces_standby = is_standby
        for subscriber in self._subscribers.values():
            self.turn.effects.send(subscriber.connection, build(Standby, number=self._number, is_standby=is_standby))

    def handle_acknowledgement(self, connection: ConnectionId, peer: NodeId, message: Message) -> None:
        """Handle a peer's STANDBY_ACK."""
        if peer in self._subscribers and connection < self._subscribers[peer].connection:
            return  # the peer has replaced that connection
        acknowledgement = unpack(StandbyAck, message)
        number = acknowledgement.number
        was_passed_over = acknowledgement.was_passed_over is True
        if was_passed_over and self.cluster.is_witness(peer) and self._is_cut_off():
            self._deferred[connection] = partial(self.handle_acknowledgement, connection, peer, message)
            return
        self._deferred.pop(connection, None)
        self._subscribers[peer] = _Subscriber(connection, acknowledged=number)
        if number == _SUBSCRIBE:
            self.turn.effects.send(connection, build(Standby, number=self._number, is_standby=self._announces_standby))
        if was_passed_over and self._may_take_back() and not self.is_changing:
            self._begin(self.cluster.node_id, self._take_back())

    def _is_cut_off(self) -> bool:
        """Return whether this node reaches no other machine. It cannot catch up, so it must not take its keys back."""
        witnesses = [self.cluster.links.link(peer) for peer in self.members.peers if self.cluster.is_witness(peer)]
        is_alone = all(link.is_lost() for link in witnesses)
        return is_alone and self.cluster.links.is_isolated

    def _is_acknowledged(self) -> bool:
        return not any(link.usable() for link in self._unacknowledged())

    def _unacknowledged(self) -> Iterator[Link]:
        for peer, subscriber in self._subscribers.items():
            if subscriber.acknowledged != self._number:
                yield self.cluster.links.link(peer)

    def _reachable(self) -> set[NodeId]:
        return set(filter(self.cluster.links.usable, self.members.peers))

    def _knows_cluster(self) -> bool:
        """Return whether a node that has just started can route requests."""
        awaited = self.members.peers.keys() - self._unreachable
        return awaited <= self._heard and self.members.namespaces.is_known

    # The changes of peers

    def follow_peers(self) -> None:
        """Call `follow` for every peer, and answer those that had to wait."""
        for answer in list(self._deferred.values()):
            answer()
        for link in self.cluster.links.by_node.values():
            self.follow(link)

    def follow(self, link: Link) -> None:
        """Ask for a peer's state if it has a new connection, or has been passed over and answers again."""
        peer = link.node_id
        health = link.health
        is_new = link.connection not in (0, self._subscribed_on.get(peer))
        has_returned = health.is_passed_over and health.rules.coordinates and peer not in self._asked
        if not is_new and not has_returned:
            return
        self._subscribed_on[peer] = link.connection
        self._asked.add(peer)
        message = build(StandbyAck, number=_SUBSCRIBE, was_passed_over=health.is_passed_over)
        self.turn.effects.send(link.connection, message)

    def disconnected(self, item: Disconnected) -> None:
        """Handle a peer's connection that has closed or could not be made."""
        if item.node_id and not item.connection:
            self._unreachable.add(item.node_id)
            self.cluster.routes.set_standby(item.node_id, True)
        for peer, subscriber in list(self._subscribers.items()):
            if subscriber.connection == item.connection:
                del self._subscribers[peer]
        self._deferred.pop(item.connection, None)

    def handle_announcement(self, connection: ConnectionId, peer: NodeId, message: Message) -> None:
        """Handle a peer's STANDBY."""
        announcement = unpack(Standby, message)
        is_standby = announcement.is_standby
        link = self.cluster.links.link(peer)
        if connection != link.connection:
            return
        was_away = peer in self._heard and (link.health.is_passed_over or peer in self.cluster.routes.standby)
        self._heard.add(peer)
        self._asked.discard(peer)
        link.health.answered()
        if not is_standby:  # it is about to coordinate, perhaps before gossip has refuted its death
            self.cluster.links.set_down(peer, False)
        if was_away and not is_standby:
            self._returned_s[peer] = self.turn.now_s
            self._follow_returns()
        link.is_on_standby = is_standby
        link.health.handed_back()
        self.cluster.routes.set_standby(peer, is_standby)
        self._begin(peer, self._acknowledge(connection, peer, announcement.number, is_standby=is_standby))

    def _follow_returns(self) -> None:
        now_s = self.turn.now_s
        self._returned_s = {peer: at_s for peer, at_s in self._returned_s.items() if now_s < at_s + CLIENTS_RETURN_S}
        self.cluster.routes.set_returning(self._returned_s.keys())
        if self._returned_s:
            self.turn.call_at(min(self._returned_s.values()) + CLIENTS_RETURN_S, self._follow_returns)

    def _acknowledge(self, connection: ConnectionId, peer: NodeId, number: int, *, is_standby: bool) -> Job[None]:
        if not is_standby:
            yield from self._finish_writes()
            if self.cluster.links.link(peer).missed_ms:  # the usual notice takes another connection, and may be later
                self.turn.effects.send(connection, build(LagReply, number=0, is_lagging=True))
        self.turn.effects.send(connection, build(StandbyAck, number=number))

    # Waiting

    def _finish_writes(self) -> Job[None]:
        """Wait until the writes that have begun here are stored, and every replica has answered."""
        until_s = self.turn.now_s + PAUSE_LIMIT_S
        # A replica that cannot apply a delta gets the whole record in a second message.
        for find_work in (self.key_order.begun_writes, self._replications, self._replications):
            yield from self._finish(find_work, until_s)

    def _finish(self, find_work: Callable[[], set[object]], until_s: float) -> Job[None]:
        unfinished = find_work()

        def is_finished() -> bool:
            unfinished.intersection_update(find_work())
            return not unfinished

        if unfinished:
            yield Until(is_finished, until_s)

    def _replications(self) -> set[object]:
        self.writer.flush()
        polls = [request for request in self.writer.in_flight.pending.values() if request.asks_for_votes]
        return {*polls, *self.writer.replications()}

    def _wait(self, is_done: Callable[[], bool], limit_s: float = PAUSE_LIMIT_S) -> Job[None]:
        if not is_done():
            yield Until(is_done, self.turn.now_s + limit_s)

    def _begin(self, node_id: NodeId, steps: Job[None]) -> None:
        """Start the work for a change, and abandon that for the node's previous one."""
        if node_id in self._changes:
            self._changes[node_id].cancel()
        self._changes[node_id] = self.jobs.start(steps)
