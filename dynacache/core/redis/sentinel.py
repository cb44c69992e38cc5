"""Chooses the node that a Sentinel client is sent to. There is no election, because every node can serve.

The answer depends only on the service's name, the client's host and the healthy members, so all sentinels agree. A
client is known by its host, because it asks on changing connections. Rendezvous hashing spreads the hosts.
"""

from hashlib import blake2b
from typing import NamedTuple

from dynacache.core.events import Address
from dynacache.types import NodeId


class View(NamedTuple):
    """What one sentinel knows. Addresses are those of standalone ports."""

    own: NodeId
    service: bytes
    zones: dict[NodeId, bytes]
    """Of every member. Empty for one without a zone."""
    healthy: dict[NodeId, Address]
    """The members that are ready and reach a majority."""
    offered: dict[NodeId, Address]
    """The peers that were healthy when they last spoke."""

    @property
    def services(self) -> list[bytes]:
        """The configured name, and that of each zone."""
        return sorted({self.service, *filter(None, self.zones.values())})

    def master(self, service: bytes, client_address: str) -> tuple[NodeId, Address]:
        """Return a client's node, in the zone that the service is named after if possible.

        A node without a majority chooses among the peers that it has lost, because any majority is there. It must not
        refuse, since Lettuce asks only the first sentinel that accepts its connection.
        """
        host = client_address.rpartition(":")[0]
        candidates = self.healthy or self.offered
        chosen = max(candidates, key=lambda node: (self.zones[node] == service, _score(host, node)))
        return chosen, candidates[chosen]


def _score(host: str, node: NodeId) -> bytes:
    return blake2b(f"{host} {node}".encode(), digest_size=8).digest()
