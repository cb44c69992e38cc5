"""The port for Redis Cluster clients. It shares the node's Redis listener, and adds the slot map.

Some clients reload their map only every few seconds. So a node that stops or is drained first leaves the map, and
closes its cluster connections `LEAVE_S` later.
"""

import math
from ipaddress import ip_address
from typing import Final

import attrs
import trio

from dynacache.common.entropy import draw_nonce, monotonic_now
from dynacache.core.events import Address
from dynacache.core.redis.client import Client
from dynacache.core.redis.cluster_session import ClusterSession, RedirectLimit
from dynacache.core.redis.replies import CommandError
from dynacache.core.redis.slot_map import CLUSTER_NAMESPACE, SlotMap
from dynacache.server.connections import Connection
from dynacache.server.gateway.resp.connections import RespConnection, RespListener
from dynacache.server.gateway.resp.draining import close_gracefully
from dynacache.server.listener import Listener
from dynacache.server.server import Server

LEAVE_S: Final = 6.0
"""Redisson reloads its map every five seconds."""
_LEAVE_SHARE: Final = 0.6
"""The most of ``network.stop_timeout_s`` that a stopping node waits for that. The rest is for closing connections."""
_POLL_S: Final = 0.1


def advertised_address(server: Server, listener: Listener, mapped_port: int = 0) -> Address:
    """Return where clients reach one of a node's Redis ports."""
    resp = server.config.resp
    node_host, _ = server.address
    bound_host, port = listener.address
    is_elsewhere = resp.host not in ("", server.config.network.host) and not ip_address(bound_host).is_unspecified
    host = resp.host if is_elsewhere else node_host
    return resp.cluster_advertise_host or host, mapped_port or port


@attrs.define(eq=False)
class ClusterConnection(RespConnection):
    """A connection on the cluster port.

    The compiled loop answers the keys that this node coordinates, and never redirects. It gets no input while even
    those reads are due for a redirection.
    """

    session: ClusterSession
    port: "ClusterPort" = attrs.field(kw_only=True)

    def map_changed(self) -> None:
        """Decide again which input the compiled loop may take."""
        self.session.map_changed()
        self.connection.plain_session = None
        self._is_settled = False
        self.owner.call_soon(self)

    def _follow_session(self) -> None:
        super()._follow_session()
        if self.session.must_reload or not self.port.is_in_map:
            self.connection.plain_session = None


@attrs.define(eq=False)
class ClusterPort:
    """Accepts cluster clients, announces the node's address, and follows the slot map."""

    server: Server
    owner: RespListener
    listener: Listener
    address: Address
    _limit: RedirectLimit = attrs.field(factory=RedirectLimit, init=False)
    _slot_map: SlotMap | None = attrs.field(default=None, init=False)
    """The map that the open connections know of."""
    _is_stopping: bool = attrs.field(default=False, init=False)
    _left_s: float = attrs.field(default=math.inf, init=False)
    """When the node withdrew its address."""

    def __attrs_post_init__(self) -> None:
        self.owner.listen(self.listener, self._connect)

    @property
    def has_left(self) -> bool:
        """Whether the node has been out of the map for so long that its clients have moved."""
        return monotonic_now() >= self._left_s + LEAVE_S

    @property
    def is_in_map(self) -> bool:
        """Whether the node has any slots."""
        return self._slot_map is not None and bool(self._slot_map.own_partitions)

    async def run(self) -> None:
        """Follow the node until cancelled."""
        while True:
            self._announce()
            if self.owner.connections:
                self._follow_map()
            await trio.sleep(_POLL_S)

    async def drain(self) -> None:
        """Leave the map, serve until the clients have moved, and close the connections."""
        self._is_stopping = True
        self._announce()
        timeout_s = self.server.config.network.stop_timeout_s
        deadline_s = trio.current_time() + timeout_s
        with trio.move_on_after(timeout_s * _LEAVE_SHARE):
            await self._wait_for_clients()
        self.server.loop.listeners.close(self.listener)
        with trio.move_on_at(deadline_s):
            await close_gracefully(self._connections())

    async def _wait_for_clients(self) -> None:
        while not self.has_left:
            if not self._connections() or not self._has_successor():
                return
            await trio.sleep(_POLL_S)

    def _connect(self, connection: Connection, client: Client) -> ClusterConnection:
        if not self.owner.connections:
            self._follow_map()
        client.is_cluster = True
        client.select(CLUSTER_NAMESPACE)
        session = ClusterSession(client, draw_nonce()[:10], limit=self._limit)
        return ClusterConnection(self.owner, connection, session, port=self)

    def _connections(self) -> list[ClusterConnection]:
        return [each for each in self.owner.connections.values() if isinstance(each, ClusterConnection)]

    def _has_successor(self) -> bool:
        node = self.server.node
        return node is not None and bool(node.cluster_ports.addresses())

    def _announce(self) -> None:
        node = self.server.node
        if node is None:
            return
        is_leaving = self._is_stopping or node.state.is_stopping
        self._left_s = min(self._left_s, monotonic_now()) if is_leaving else math.inf
        if node.cluster_ports.announce(None if is_leaving else self.address):
            self.server.loop.wake()

    def _follow_map(self) -> None:
        try:
            slot_map = self.owner.shared.host.slot_map()
        except CommandError:
            slot_map = None
        if slot_map is not self._slot_map:
            self._slot_map = slot_map
            for connection in self._connections():
                connection.map_changed()
            self.server.loop.wake()
