"""Keeps a node of `dynacache demo` on its side of a network partition. No other node loads this module."""

from collections.abc import Callable, Collection, Sequence
from typing import Any, Final

import attrs
import trio

from dynacache.common.parsing import format_address
from dynacache.core.events import Address
from dynacache.errors import ConnectionLost
from dynacache.server.egress import Egress
from dynacache.server.gossip import GossipSocket
from dynacache.server.server import Server

_POLL_S: Final = 0.05


@attrs.frozen
class Firewall(Egress):
    """Rejects connections to some ports, and drops the datagrams for them."""

    blocked_ports: Callable[[], Collection[int]]
    client_host: Any = attrs.field()
    """It must reject the same ports."""
    disconnect_clients: Callable[[Collection[int]], None] = attrs.field()
    """Breaks that host's connections to these ports."""

    async def dial(self, address: Address) -> trio.SocketStream:
        """Refuse the other sides."""
        if address[1] in self.blocked_ports():
            raise ConnectionLost(f"cannot connect to {format_address(*address)}: Network is unreachable")
        return await super().dial(address)

    def gossip(self, bound: GossipSocket) -> GossipSocket:
        """Drop the datagrams for the other sides."""
        return _FilteredGossip(bound.socket, self.blocked_ports)


@attrs.define(eq=False)
class _FilteredGossip(GossipSocket):
    blocked_ports: Callable[[], Collection[int]]

    def send(self, datagrams: Sequence[tuple[bytes, Address]]) -> None:
        blocked = self.blocked_ports()
        super().send([(payload, address) for payload, address in datagrams if address[1] not in blocked])


@attrs.frozen
class LinkBreaker:
    """The service that breaks a node's open connections to the other sides."""

    firewall: Firewall
    server: Server

    async def run(self) -> None:
        """Follow the firewall until cancelled."""
        transport = self.server.loop.transport
        while True:
            await trio.sleep(_POLL_S)
            blocked = self.firewall.blocked_ports()
            self.firewall.disconnect_clients(blocked)
            for connection in list(transport.by_number.values()) if blocked else ():
                if connection.outbound and connection.address[1] in blocked:
                    transport.lose(connection)
                    self.server.loop.wake()

    async def drain(self) -> None:
        """Do nothing: the partition also holds while the node stops."""
