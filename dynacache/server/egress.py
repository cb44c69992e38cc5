"""The ways by which a node calls other nodes. `dynacache demo` replaces them to partition its cluster."""

from typing import Any

import trio

from dynacache.core.events import Address
from dynacache.server.exchange import dial
from dynacache.server.gossip import GossipSocket


class Egress:
    """The machine's own network."""

    client_host: Any = None
    """The `dynacache.client.io.host.Host` of the gateways' clients, or None for this machine."""

    async def dial(self, address: Address) -> trio.SocketStream:
        """Connect for a link or for bootstrap. Raises ConnectionLost."""
        return await dial(address)

    def gossip(self, bound: GossipSocket) -> GossipSocket:
        """Return the socket to gossip through."""
        return bound
