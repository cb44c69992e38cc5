"""The other nodes that a restart gate depends on: this machine's workers, and the peers that must reach this node."""

import attrs

from dynacache.common.placement.identity import has_machine, shortened
from dynacache.common.placement.table import MemberEntry, MemberState
from dynacache.config import NetworkConfig
from dynacache.core.cluster.swim.state import Liveness
from dynacache.core.node.health.handover import Handover
from dynacache.core.node.peers.members import Members
from dynacache.core.placement.ring_rules import IN_RING
from dynacache.types import NodeId


@attrs.define(eq=False)
class Neighbors:
    """One node's siblings and peers."""

    members: Members
    handover: Handover
    network: NetworkConfig
    workers: int
    """How many workers this node's supervisor runs; 0 without one."""

    def siblings(self) -> list[NodeId]:
        """Return the other workers of this machine, including those that its supervisor has yet to bring up."""
        entries = self.members.table.entries
        own = entries[self.members.cluster.node_id]
        if not has_machine(own.zone):
            return []
        names = {entry.node_id for entry in self._others_in_ring() if entry.zone == own.zone}
        for name in self._supervised():
            has_left = name in entries and entries[name].state is MemberState.LEFT
            if name != own.node_id and not has_left:
                names.add(name)
        return sorted(names)

    def not_reached_by(self) -> list[NodeId]:
        """Return the live members of the ring on other machines that have no connection to this node.

        A peer sends requests only on connections that it has opened. It cannot open one while this node's name still
        resolves to a previous address.
        """
        missing = [entry.node_id for entry in self._others_in_ring() if not self.handover.is_followed_by(entry.node_id)]
        siblings = self.siblings()
        return [name for name in missing if name not in siblings and self._may_be_alive(name)]

    def unreached_majority(self) -> list[NodeId]:
        """Return the members that do not answer this node, if they are more than half of the ring.

        Unlike ``Links.is_isolated``, this gives a node that has just started no credit for the peers that it awaits.
        """
        cluster = self.members.cluster
        answering = {link.node_id for link in cluster.links.by_node.values() if link.connection and link.health.answers}
        ring = self.members.table.voters
        unreached = [name for name in ring if name != cluster.node_id and name not in answering]
        return unreached if 2 * len(unreached) > len(ring) else []

    def has_majority_of_running(self) -> bool:
        """Return whether over half of the members that have not announced a stop are in touch with this node.

        A peer's own connection counts, because DNS may still have its previous address. A tie is not enough: a stopped
        member may have returned on the other side of a network partition.
        """
        own = self.members.cluster.node_id
        running = [name for name in self.members.table.voters if self.members.liveness(name) != "stopped"]
        alive = [name for name in running if self.members.liveness(name) == "alive"]
        in_touch = [name for name in alive if name == own or self.handover.is_followed_by(name)]
        return 2 * len(in_touch) > len(running)

    def liveness(self, name: NodeId) -> Liveness:
        """Return a member's state for operators. One that gossip may be about to find is only suspect."""
        member = self.members.swim.member(name)
        if member is not None:
            return member.state
        return Liveness.SUSPECT if name in self.members.peers and self._may_be_alive(name) else Liveness.DEAD

    def _may_be_alive(self, name: NodeId) -> bool:
        links = self.members.cluster.links
        if links.is_awaited(name, self.members.turn.now_s):
            return True
        return links.usable(name) or self.members.liveness(name) == "alive"

    def _supervised(self) -> list[NodeId]:
        stem, _, _ = (self.network.name or "").rpartition("-w")
        return [shortened(f"{stem}-w{index}") for index in range(self.workers)]

    def _others_in_ring(self) -> list[MemberEntry]:
        own = self.members.cluster.node_id
        return [
            entry for entry in self.members.table.entries.values() if entry.state in IN_RING and entry.node_id != own
        ]
