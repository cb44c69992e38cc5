"""The protocol version that every member supports, which gates new wire and record features.

Each TABLE message ends with the sender's own version and the cluster version as it knows it. Passing the cluster
version on lets a node restart while another member is down.
"""

from collections.abc import Iterable

import attrs

from dynacache.common.wire.messages import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN
from dynacache.errors import ProtocolError
from dynacache.types import NodeId


@attrs.define(eq=False)
class PeerVersions:
    """The protocol versions that peers have announced."""

    _supported: dict[NodeId, int] = attrs.field(factory=dict)
    _assumed: int = PROTOCOL_VERSION_MIN
    """The version of members that this node has not heard from: the highest cluster version seen."""

    def announced(self, peer: NodeId, supported: int, cluster: int = PROTOCOL_VERSION_MIN) -> None:
        """Record a peer's announcement."""
        if type(supported) is not int or type(cluster) is not int:
            raise ProtocolError("protocol versions are whole numbers")
        self._supported[peer] = supported
        self._assumed = max(self._assumed, cluster)

    def common(self, peers: Iterable[NodeId]) -> int:
        """Return the highest version that this node and all of ``peers`` support."""
        supported = [self._supported.get(peer, self._assumed) for peer in peers]
        version = min([PROTOCOL_VERSION_MAX, *supported])
        self._assumed = max(self._assumed, version)
        return version
