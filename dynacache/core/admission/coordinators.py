"""Tells ``pacing`` which node a request will wait for, and how long it would take on idle nodes.

That node is the first owner of the request's key. It coordinates an update, and a set waits for its acknowledgement.
The other acknowledgements may come from whichever owners are quickest. A wrong answer here only affects the pace.

A request counts for the first owner even while another owner stands in for it. Otherwise the writes that have piled up
for a silent node would take the credit of the next owner, and delay that owner's own keys.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.messages import BATCH, GET_HITS
from dynacache.common.wire.requests import KEY_AT, LEVEL_AT, keys_of, only_reads
from dynacache.core.events import Message
from dynacache.core.metadata.namespaces import Namespaces
from dynacache.core.node import Node
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.machines import MachineId
from dynacache.errors import DynacacheError
from dynacache.types import Level, NodeId

ANY_NODE: Final[NodeId] = ""
"""Stands for the coordinator of requests that any slow node can delay, such as those at level ``all``."""

_ROUND_TRIPS: Final = 3
"""A write may be forwarded, read a quorum, and then be replicated."""
_ROUND_TRIP_LIMIT_S: Final = 0.4
_ALL: Final = int(Level.ALL)
_FEWEST_TO_SKIP_ONE: Final = 3
"""With fewer replicas, a quorum needs them all."""


class NoCoordinators:
    """For a process that has no node yet."""

    def of(self, message: Message) -> NodeId:
        """Count all requests together."""
        return ANY_NODE

    def travel_times_s(self) -> dict[NodeId, float]:
        """Nothing travels."""
        return {ANY_NODE: 0.0}

    def has_stalled_peer(self) -> bool:
        """There are no peers."""
        return False


@attrs.define(eq=False)
class Coordinators:
    """One node's view of the others."""

    cluster: ClusterView
    namespaces: Namespaces
    default_write_level: int
    has_stalled_peer: Callable[[], bool]

    @classmethod
    def seen_by(cls, node: Node) -> "Coordinators":
        """Return the view of a node."""
        level = node.config.coordination.default_write_level
        return cls(node.cluster, node.namespaces, level, node.forwarder.has_stalled_peer)

    def of(self, message: Message) -> NodeId:
        """Return the coordinator of an unchecked request. Its first key stands for the others."""
        kind = message[0]
        if kind == GET_HITS:
            return ANY_NODE
        try:
            key = message[KEY_AT]
            if type(key) is not bytes:
                key = keys_of(message)[0] if kind == BATCH else key[0]
            level = message[LEVEL_AT[kind]] if len(message) > LEVEL_AT[kind] else 0
            if level == _ALL:
                return ANY_NODE
            is_all_by_default = not level and (self.namespaces.of(key).write_level or self.default_write_level) == _ALL
            if is_all_by_default and not only_reads(message):
                return ANY_NODE
            placed = key if key[0] else self.namespaces.placed(key)
            partition = partition_of_key(placed, self.cluster.partition_shift)
            return self.cluster.routes.placement.owners(partition)[0]
        except (DynacacheError, LookupError, TypeError, ValueError):
            return ANY_NODE

    def travel_times_s(self) -> dict[NodeId, float]:
        """Return, by coordinator, how long a write may spend on the network."""
        links = [link for link in self.cluster.links.by_node.values() if link.usable()]
        machine_of = self.cluster.routes.machines.of
        by_machine: dict[MachineId, float] = {}
        for link in links:
            if round_trip_s := link.distance.round_trip_s:
                machine = machine_of(link.node_id)
                by_machine[machine] = min(round_trip_s, by_machine.get(machine, _ROUND_TRIP_LIMIT_S))
        farthest_s, *nearer_s = sorted(by_machine.values(), reverse=True) or [0.0]
        may_skip_farthest = nearer_s and len(self.cluster.routes.placement.owners(0)) >= _FEWEST_TO_SKIP_ONE
        quorum_s = nearer_s[0] if may_skip_farthest else farthest_s
        round_trips_s = dict.fromkeys(self.cluster.links.by_node, farthest_s)  # any node may stand in for a lost one
        round_trips_s |= {link.node_id: max(quorum_s, by_machine.get(machine_of(link.node_id), 0.0)) for link in links}
        round_trips_s |= {self.cluster.node_id: quorum_s, ANY_NODE: farthest_s}
        return {node_id: _ROUND_TRIPS * each_s for node_id, each_s in round_trips_s.items()}
