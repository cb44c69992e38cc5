"""The order in which nodes replace an owner that cannot be reached.

A fallback node in the coordinator's zone would let that zone acknowledge a quorum write alone. So the nodes in the
zones of the other owners come last. With as many zones as replicas, the absent owner's zone then takes all its hints.
"""

from collections.abc import Iterator

from dynacache.common.placement.identity import zone_of
from dynacache.common.placement.placement import Placement
from dynacache.types import NodeId


def fallback_candidates(placement: Placement, partition: int, absent: NodeId) -> Iterator[NodeId]:
    """Yield the nodes that do not own a partition, beginning with the best one to replace an absent owner."""
    owners = placement.write_owners(partition)
    covered = {zone_of(placement.table, owner) for owner in owners if owner != absent}
    covered.discard("")  # a ring without zones is not searched to its end
    last_resorts = []
    for node in placement.preference(partition)[len(owners) :]:
        if zone_of(placement.table, node) in covered:
            last_resorts.append(node)
        else:
            yield node
    yield from last_resorts
