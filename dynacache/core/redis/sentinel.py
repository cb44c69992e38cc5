"""Chooses the node that a Sentinel client is sent to. There is no election, because every node can serve.

A client is known by its host, because it asks on changing connections. Rendezvous hashing spreads the hosts over the
nodes. The choice is then remembered, because some clients drop their connections whenever the answer changes.
"""

from collections.abc import Mapping
from hashlib import blake2b
from typing import Final, NamedTuple

import attrs

from dynacache.core.events import Address
from dynacache.types import NodeId

SERVICE: Final = b"mymaster"
SWITCH_CHANNEL: Final = b"+switch-master"
HOSTS_LIMIT: Final = 10_000
"""Hosts whose node is remembered. The one that has not asked for longest is forgotten."""


class Candidate(NamedTuple):
    """A node that is ready and reaches a majority."""

    address: Address
    """Its standalone Redis port."""
    is_near: bool
    """It is in this node's zone."""
    is_own: bool


@attrs.define(eq=False)
class Assignments:
    """The node that one sentinel has named to each host."""

    _by_host: dict[str, NodeId] = attrs.field(factory=dict, init=False)

    def has_asked(self, client_address: str) -> bool:
        """Return whether a client's host is known to use Sentinel."""
        return _host_of(client_address) in self._by_host

    def choose(self, client_address: str, candidates: Mapping[NodeId, Candidate]) -> NodeId:
        """Return a client's node. There must be a candidate."""
        host = _host_of(client_address)
        chosen = self._by_host.pop(host, None)
        if chosen is None or chosen not in candidates:
            chosen = max(candidates, key=lambda node: (candidates[node].is_near, _score(host, node)))
        self._by_host[host] = chosen
        if len(self._by_host) > HOSTS_LIMIT:
            del self._by_host[next(iter(self._by_host))]
        return chosen


def switch_message(old: Address, new: Address) -> bytes:
    """Return the payload of ``+switch-master``."""
    return b" ".join([SERVICE, *(str(part).encode() for part in (*old, *new))])


def _host_of(address: str) -> str:
    return address.rpartition(":")[0]


def _score(host: str, node: NodeId) -> bytes:
    return blake2b(f"{host} {node}".encode(), digest_size=8).digest()
