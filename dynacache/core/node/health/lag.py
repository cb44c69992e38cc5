"""Finds out whether this node has missed writes, so that it consults a quorum until it has caught up.

A coordinator knows which owners its writes did not reach. It reports such an owner as lagging until an anti-entropy
round that began after the last missed write has finished. A node that was paused, heard from no other machine for some
seconds, or could not reach a peer, assumes that it lags until that peer says otherwise and its invalidations have
been pulled.

The coordinator also sends a notice at the first missed write, on the link and as a datagram. A node that continues
after a stall finds its peers' writes and its clients' later reads on many sockets, in no order and behind any backlog.
The datagram lets it learn from one socket that it lags, before it serves any of them (``server.data_loop``).

A peer that is alive but unreachable (``hidden_peers``) cannot report anything, so this node lags for as long as that
lasts. It does so for all keys, because any node can coordinate an invalidation.

A peer may become unreachable before it has confirmed. The other owners have its acknowledged writes, so a complete
comparison with each reachable peer replaces its confirmation. The same holds for a peer that has restarted since it
reported missed writes, because it has forgotten them. A node that reaches no other machine has none to consult, and
stops waiting for them until it does.
"""

import math
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import attrs

from dynacache.common.wire.peers import Lag, LagReply
from dynacache.common.wire.rows import ABSENT, build, unpack
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.catalogue.sync import CatalogueSync
from dynacache.core.node.health.lost_coordinators import LostCoordinators
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.links import Link
from dynacache.core.runtime.peer_health import PeerState
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId

_POLL_S: Final = 1.0
_NOTICE_MS: Final = 6_000
"""A node learns within this time that it has missed a write."""
_SILENT_PROBES: Final = 2.5
"""After this many probe periods without hearing from another machine, this node is probably in a network partition."""


class _Request(NamedTuple):
    number: int
    connection: ConnectionId


@attrs.frozen
class _AfterPull:
    """Runs a callback if a pull of the catalogue succeeds."""

    callback: Callable[[], None]

    def caught_up(self, reached: bool) -> None:
        if reached:
            self.callback()


@attrs.define(eq=False)
class LagWatch:
    """Maintains ``ClusterView.is_lagging``."""

    turn: Turn
    cluster: ClusterView
    anti_entropy: AntiEntropy
    sync: CatalogueSync
    probe_period_s: float
    _silent_since_s: float = math.inf
    _confirmed: set[NodeId] = attrs.field(factory=set)
    """Peers that have confirmed that this node has all their writes."""
    _unconfirmed: set[NodeId] = attrs.field(factory=set)
    """Peers whose writes this node has reason to think it missed. They stay here while they are unreachable."""
    _missed_ms: int = 0
    """The time until which it may have missed those writes."""
    _reporters: dict[NodeId, int] = attrs.field(factory=dict)
    """The generation of each unconfirmed peer that has reported missed writes."""
    _has_lost_report: bool = False
    """Such a peer has restarted, so only anti-entropy can end the lag."""
    _is_alone: bool = True
    _current_ms: int = 0
    """When this node last had no reason to think that it lags."""
    _requests: dict[NodeId, _Request] = attrs.field(factory=dict)
    """The open request to each peer. It is dropped if writes may have been missed since, and then confirms nothing."""
    _request_number: int = 1
    links_epoch: int = -1
    """While this is the links' epoch and the node does not lag, ``refresh`` has nothing to do."""
    _next_poll_s: float = 0.0
    _lost: LostCoordinators = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._lost = LostCoordinators(self.sync.members, self.anti_entropy)

    def paused(self) -> None:
        """Assume missed writes, because this process was paused for longer than peers wait for it."""
        self._assume_missed(set(self._confirmed))
        self._requests.clear()
        self.links_epoch = -1

    def linked(self, peer: NodeId) -> None:
        """Ask a peer again on a new connection, because it reports missed writes on the one where it was last asked."""
        self._confirmed.discard(peer)
        self._requests.pop(peer, None)

    def heard_from(self, peer: NodeId) -> None:
        """Note a peer's gossip, or its answer to a ping."""
        if self.cluster.is_witness(peer):
            self._silent_since_s = self.turn.now_s
            if self._is_current():
                self._current_ms = self.turn.now_ms

    def has_writes_until(self, time_ms: int) -> bool:
        """Return whether this node has missed no write up to a time."""
        return self._is_current() or time_ms < self._current_ms - _NOTICE_MS

    def _is_current(self) -> bool:
        return not (self.cluster.is_lagging or self._is_alone or self._unconfirmed)

    def tick(self) -> None:
        """Do the periodic checks."""
        self._lost.refresh(self._confirmed)
        self._check_silence()

    def _check_silence(self) -> None:
        """Treat a long silence like a pause. A partition closes no connection, and an idle node sees no timeouts."""
        if self.turn.now_s - self._silent_since_s > _SILENT_PROBES * self.probe_period_s:
            self._silent_since_s = self.turn.now_s
            self.paused()
            for link in list(self.cluster.links.by_node.values()):
                self.cluster.links.suspect(link)

    def refresh(self) -> None:
        """Follow changes of the links, and ask the peers that have not confirmed when that is due."""
        cluster = self.cluster
        is_due = self.turn.now_s >= self._next_poll_s
        if self.links_epoch != cluster.links.epoch:
            self.links_epoch = cluster.links.epoch
            self._confirmed = set(filter(cluster.links.usable, self._confirmed))
            self._requests = {peer: request for peer, request in self._requests.items() if self._is_open(request)}
            self._lost.refresh(self._confirmed)
        elif not cluster.is_lagging or not is_due:
            return
        if is_due:
            self._next_poll_s = self.turn.now_s + _POLL_S
        for link in self._update():
            if is_due or link.node_id not in self._requests:
                self._ask(link)

    def _is_open(self, request: _Request) -> bool:
        link = self.cluster.links.by_connection.get(request.connection)
        return link is not None and link.usable()

    def _ask(self, link: Link) -> None:
        self._request_number += 1
        request = self._requests.setdefault(link.node_id, _Request(self._request_number, link.connection))
        self.turn.effects.send(link.connection, build(Lag, number=request.number))

    def _awaits(self, peer: NodeId, request_number: int) -> bool:
        return peer in self._requests and self._requests[peer].number == request_number

    def serve(self, connection: ConnectionId, peer: NodeId, message: Message) -> None:
        """Answer whether a peer lacks writes that this node coordinated."""
        link = self.cluster.links.link(peer)
        may_catch_up = link.missed_ms and link.health.state is not PeerState.SLOW
        if may_catch_up and self.anti_entropy.is_repaired(peer, link.missed_ms):
            link.missed_ms = 0
        link.asked_on = max(link.asked_on, connection)  # a request on a replaced connection can arrive late
        number = unpack(Lag, message).number
        sequence = self.sync.catalogue.sequence
        reply = build(LagReply, number=number, is_lagging=bool(link.missed_ms), catalogue_sequence=sequence)
        self.turn.effects.send(connection, reply)

    def handle_reply(self, peer: NodeId, message: Message) -> None:
        """Handle a peer's answer, or its notice of a missed write."""
        reply = unpack(LagReply, message)
        if reply.is_lagging:
            self.handle_notice(peer)
            return
        if self._awaits(peer, reply.number):
            if reply.catalogue_sequence is ABSENT:
                raise ValueError("a confirmation must carry the sequence number of the catalogue")
            self._confirm_after_pull(peer, reply.catalogue_sequence)
        self._update()

    def handle_notice(self, peer: NodeId) -> None:
        """Handle a peer's report that this node has missed one of its writes."""
        self._assume_missed({peer})
        self._requests.pop(peer, None)
        self._reporters.setdefault(peer, self._generation_of(peer))
        self._update()

    def _confirm_after_pull(self, peer: NodeId, sequence: int) -> None:
        """Accept a peer's confirmation once this node has its catalogue up to ``sequence``."""
        confirm = partial(self._confirm, peer, self._requests[peer].number)
        if sequence and self.sync.is_behind(peer, sequence):
            self.sync.wait(peer, sequence, _AfterPull(confirm))
        else:
            confirm()

    def _confirm(self, peer: NodeId, request_number: int) -> None:
        if self._awaits(peer, request_number):
            del self._requests[peer]
            self._confirmed.add(peer)
            self._unconfirmed.discard(peer)
            generation = self._generation_of(peer)
            self._has_lost_report |= self._reporters.pop(peer, generation) != generation
            self._update()

    def _generation_of(self, peer: NodeId) -> int:
        entry = self.sync.members.table.entries.get(peer)
        return 0 if entry is None else entry.generation

    def _assume_missed(self, peers: set[NodeId]) -> None:
        self._confirmed -= peers
        self._unconfirmed |= peers
        self._missed_ms = self.turn.now_ms

    def _update(self) -> list[Link]:
        """Set ``is_lagging``, and return the links to the reachable peers that have not confirmed."""
        reachable = [link for link in self.cluster.links.by_node.values() if link.usable()]
        was_alone = self._is_alone
        self._is_alone = not any(self.cluster.is_witness(link.node_id) for link in reachable)
        if was_alone and not self._is_alone:
            self._assume_missed(self._other_owners())
        hidden = self._hidden_peers()
        if hidden:
            self._assume_missed(hidden)
        doubted = [link for link in reachable if link.node_id not in self._confirmed]
        self._confirm_by_repair({link.node_id for link in reachable})
        awaits_repair = bool(self._unconfirmed or self._has_lost_report) and not self._is_alone
        self.cluster.is_lagging = bool(doubted or hidden) or awaits_repair
        return doubted

    def _hidden_peers(self) -> set[NodeId]:
        """Return the peers that may be taking writes which cannot reach this node."""
        return set() if self._is_alone else set(self.cluster.links.hidden_peers())

    def _other_owners(self) -> set[NodeId]:
        placement = self.cluster.routes.placement
        return {node for node in placement.table.entries if node != self.cluster.node_id and placement.owned_by(node)}

    def _confirm_by_repair(self, reachable: set[NodeId]) -> None:
        """Stop waiting for unreachable peers once anti-entropy with all the others has covered the missed writes."""
        if self._is_alone or (self._unconfirmed <= reachable and not self._has_lost_report):
            return
        behind = [peer for peer in reachable if not self.anti_entropy.is_compared(peer, self._missed_ms)]
        if not behind:
            self._unconfirmed &= reachable
            self._reporters = {peer: generation for peer, generation in self._reporters.items() if peer in reachable}
            self._has_lost_report = False
