"""Finds the *hidden* peers: those that this node cannot reach, although another node can.

Gossip keeps both ends of a broken link alive through a third node. A hidden peer goes on coordinating, so this node
relays to it instead of taking over its keys (``runtime.routes``), and lags behind it (``lag``). A dead peer needs
neither, so the difference must be known.

A node that has lost a peer names it in pings to a few others. They ping it themselves, and their next answers say
whether they reach it. The first that does becomes its *relay*, until it says otherwise or the link is back.

A node that has reached no other machine cannot tell who is alive. When it reaches the first one again, it takes that
for the relay of all others until it has the answer.
"""

from typing import Final

import attrs

from dynacache.common.wire.deadlines import SILENCE_S
from dynacache.common.wire.peers import Clock
from dynacache.common.wire.rows import build
from dynacache.core.cluster.bootstrap.outcome import Founded
from dynacache.core.node.peers.members import Members
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.links import Link
from dynacache.core.runtime.peer_health import ROUND_S
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId

_ASK_INTERVAL_S: Final = 0.5
_ASKED_MACHINES: Final = 3
"""How many machines are asked at a time, besides the relays."""
_UNCONFIRMED_LIMIT: Final = 6
"""A relay is dropped after this many questions without a confirmation."""


@attrs.define(eq=False)
class HiddenPeers:
    """Maintains ``Link.relay``."""

    turn: Turn
    cluster: ClusterView
    members: Members
    _unconfirmed: dict[Link, int] = attrs.field(factory=dict)
    """For each link with a relay, the questions since that was last confirmed."""
    _is_alone: bool = False
    _is_asking: bool = False
    _questions: int = 0
    _links_epoch: int = -1

    def refresh(self) -> None:
        """Follow changes of the links."""
        links = self.cluster.links
        if self._links_epoch == links.epoch:
            return
        for link in list(self._unconfirmed):
            is_back = not (link.is_lost() or link.health.is_passed_over)
            if is_back or links.link(link.relay).is_lost():
                self._set_relay(link, "")
        witnesses = [link for link in self._reached() if self.cluster.is_witness(link.node_id)]
        if self._is_alone and witnesses:
            self._presume_hidden(relay=witnesses[0])
        self._is_alone = not witnesses
        if not self._is_asking and self._in_question():
            self._is_asking = True
            # After a crash, the others have seen their own connections close by then.
            self.turn.call_at(self.turn.now_s + ROUND_S, self._ask_again)
        self._links_epoch = links.epoch

    def reach_of(self, names: object) -> dict[NodeId, bool]:
        """Return whether this node reaches the peers that a ping names, as far as it knows. The list is unchecked."""
        reach = {}
        for link in self.cluster.links.named(names):
            if link.is_lost():
                reach[link.node_id] = False
            elif self.turn.now_s - link.answered_s < SILENCE_S:
                reach[link.node_id] = True
        return reach

    def handle_reach(self, sender: NodeId, reach: dict[NodeId, bool]) -> None:
        """Take the result of a peer's `reach_of`."""
        for link in self._in_question():
            is_reached = reach.get(link.node_id)
            if is_reached is None or link.relay not in ("", sender):
                continue
            if is_reached and not link.relay:
                self.turn.note("peer.hidden", "warning", peer=link.node_id, relay=sender)
            self._set_relay(link, sender if is_reached else "")

    def _links(self) -> list[Link]:
        return [self.cluster.links.link(peer) for peer in self.members.peers]

    def _reached(self) -> list[Link]:
        return [link for link in self._links() if not link.is_lost()]

    def _in_question(self) -> list[Link]:
        """Return the lost peers that may be alive."""
        return [link for link in self._links() if link.is_lost() and (link.relay or not link.down)]

    def _presume_hidden(self, relay: Link) -> None:
        for link in self._links():
            if link is not relay and link.health.is_passed_over:
                self._set_relay(link, relay.node_id)
        self._ask([relay])

    def _ask_again(self) -> None:
        for link in list(self._unconfirmed):
            self._unconfirmed[link] += 1
            if self._unconfirmed[link] > _UNCONFIRMED_LIMIT:
                self._set_relay(link, "")
        self._is_asking = bool(self._unconfirmed or self._in_question())
        if self._is_asking:
            self._questions += 1
            self._ask(self._whom_to_ask())
            self.turn.call_at(self.turn.now_s + _ASK_INTERVAL_S, self._ask_again)

    def _whom_to_ask(self) -> list[Link]:
        """Return the relays, and one worker each of a few machines. Those at the ends of a broken link come last."""
        machines = self.cluster.routes.machines
        reached = self._reached()
        ends = {machines.of(self.cluster.node_id), *(machines.of(link.node_id) for link in self._in_question())}
        start = (self._questions + sum(link.node_id < self.cluster.node_id for link in reached)) % max(1, len(reached))
        by_machine = {machines.of(link.node_id): link for link in reached[start:] + reached[:start]}
        chosen = [by_machine[machine] for machine in sorted(by_machine, key=ends.__contains__)[:_ASKED_MACHINES]]
        relays = {link.relay for link in self._unconfirmed}
        return [link for link in reached if link in chosen or link.node_id in relays]

    def _ask(self, links: list[Link]) -> None:
        if names := [link.node_id for link in self._in_question() if not self._is_still_connecting(link)]:
            for link in links:
                self.turn.effects.send(link.connection, build(Clock, number=0, late_peers=names))
                link.distance.asked(self.turn.now_s)

    def _is_still_connecting(self, link: Link) -> bool:
        """Founders start together. If each named all those that it has not reached yet, they would all ping all."""
        is_founder = isinstance(self.members.bootstrap.outcome, Founded)
        return is_founder and self.cluster.links.is_awaited(link.node_id, self.turn.now_s)

    def _set_relay(self, link: Link, relay: NodeId) -> None:
        if relay:
            self._unconfirmed[link] = 0
        else:
            self._unconfirmed.pop(link, None)
        self.cluster.links.set_relay(link, relay)
        self.cluster.routes.refresh()
