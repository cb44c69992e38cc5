"""Keeps a demo node on its side of a network partition, as a firewall that rejects packets would."""

from collections.abc import Sequence
from pathlib import Path

import attrs
import trio

from dynacache.cli.demo.sides import POLL_S, UNREACHABLE, Position, SideHost
from dynacache.errors import ConnectionLost
from dynacache.events import Address
from dynacache.parsing import format_address
from dynacache.server.egress import Egress
from dynacache.server.gossip import GossipSocket
from dynacache.server.server import Server


class SideEgress(Egress):
    """Sends nothing to the other sides."""

    client_host: SideHost

    def __init__(self, folder: Path, port: int) -> None:
        self.position = Position(folder, (port,))
        self.client_host = SideHost(self.position)

    async def dial(self, address: Address) -> trio.SocketStream:
        """Refuse the other sides."""
        if address[1] in self.position.blocked_ports():
            raise ConnectionLost(f"cannot connect to {format_address(*address)}: {UNREACHABLE}")
        return await super().dial(address)

    def gossip(self, bound: GossipSocket) -> GossipSocket:
        """Drop the datagrams for the other sides."""
        return _SideGossip(bound.socket, self.position)


@attrs.define(eq=False)
class _SideGossip(GossipSocket):
    position: Position

    def send(self, datagrams: Sequence[tuple[bytes, Address]]) -> None:
        blocked = self.position.blocked_ports()
        super().send([(payload, address) for payload, address in datagrams if address[1] not in blocked])


@attrs.frozen
class LinkBreaker:
    """The service that breaks a node's open connections to the other sides."""

    egress: SideEgress
    server: Server

    async def run(self) -> None:
        """Follow the file until cancelled."""
        transport = self.server.loop.transport
        while True:
            await trio.sleep(POLL_S)
            blocked = self.egress.position.blocked_ports()
            self.egress.client_host.disconnect(blocked)
            for connection in list(transport.by_number.values()) if blocked else ():
                if connection.outbound and connection.address[1] in blocked:
                    transport.lose(connection)
                    self.server.loop.wake()

    async def drain(self) -> None:
        """Do nothing: the partition also holds while the node stops."""
