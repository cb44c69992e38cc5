"""The addresses at which the members serve Redis clients. The cluster port and the standalone port each have a table.

They are not in the member table, because released clients parse that. A node with such a port announces its address on
each new link, and withdraws it before it stops. An address counts only for the process that announced it, because the
next one may not have the port.
"""

import attrs

from dynacache.common.wire.peers import ClusterPort, RedisPort
from dynacache.common.wire.rows import build, unpack
from dynacache.core.events import Address, ConnectionId, Message
from dynacache.core.node.peers.members import Members
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.turn import Turn
from dynacache.types import NodeId


@attrs.define(eq=False)
class RedisPorts:
    """What one node has announced and received."""

    turn: Turn
    cluster: ClusterView
    members: Members
    row: type[ClusterPort] | type[RedisPort]
    changes: int = attrs.field(default=0, init=False)
    """Counts the changes of any announcement."""
    _announcements: dict[NodeId, ClusterPort | RedisPort] = attrs.field(factory=dict, init=False)
    _last_addresses: dict[NodeId, Address] = attrs.field(factory=dict, init=False)
    _sent_on: dict[NodeId, ConnectionId] = attrs.field(factory=dict, init=False)

    def announce(self, address: Address | None) -> bool:
        """Set or withdraw this node's address. Return whether a turn is needed to send it. Call this regularly."""
        own = self.cluster.node_id
        host, port = address or ("", 0)
        if self._record(own, self.row(self.members.table.entries[own].generation, host, port)):
            self._sent_on.clear()
        if not self._uninformed():
            return False
        self.turn.call_at(self.turn.now_s, self._send)
        return True

    def handle(self, peer: NodeId, message: Message) -> None:
        """Handle a peer's announcement."""
        announcement: ClusterPort | RedisPort = unpack(self.row, message)
        self._record(peer, announcement)

    def offered(self) -> dict[NodeId, Address]:
        """Return the addresses that members have announced and not withdrawn, which may include this node's."""
        entries = self.members.table.entries
        return {
            node_id: (host, port)
            for node_id, (generation, host, port) in sorted(self._announcements.items())
            if port and self._is_member(node_id) and entries[node_id].generation == generation
        }

    def addresses(self) -> dict[NodeId, Address]:
        """Return those of them that clients should use now."""
        return {node_id: address for node_id, address in self.offered().items() if self._is_active(node_id)}

    def last_addresses(self) -> dict[NodeId, Address]:
        """Return the latest address of each peer that has announced one, even if it is down or has withdrawn it."""
        return {
            node_id: address
            for node_id, address in sorted(self._last_addresses.items())
            if node_id in self.members.peers
        }

    def _is_member(self, node_id: NodeId) -> bool:
        return node_id == self.cluster.node_id or node_id in self.members.peers

    def _is_active(self, node_id: NodeId) -> bool:
        if node_id in self.cluster.routes.standby:
            return False
        if node_id == self.cluster.node_id:
            return True
        links = self.cluster.links
        return links.usable(node_id) and links.link(node_id).health.rules.coordinates

    def _record(self, node_id: NodeId, announcement: ClusterPort | RedisPort) -> bool:
        """Return whether the announcement is new."""
        if self._announcements.get(node_id) == announcement:
            return False
        self._announcements[node_id] = announcement
        if announcement.port:
            self._last_addresses[node_id] = announcement.host, announcement.port
        self.changes += 1
        return True

    def _uninformed(self) -> dict[NodeId, ConnectionId]:
        """Return the connections on which the present announcement has not been sent."""
        links = self.cluster.links.by_node
        return {
            peer: link.connection for peer, link in links.items() if link.connection not in (0, self._sent_on.get(peer))
        }

    def _send(self) -> None:
        for peer, connection in self._uninformed().items():
            self._sent_on[peer] = connection
            self.turn.effects.send(connection, build(self.row, *self._announcements[self.cluster.node_id]))
