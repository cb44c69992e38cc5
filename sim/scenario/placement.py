"""The owners of a key in a cluster as it is founded, for workloads and scenarios that aim at one node."""

from functools import cache

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable

from ..options import Options
from .machines import location_of


@cache
def _placement(
    nodes: tuple[str, ...], locations: tuple[str, ...], partition_count: int, replication_factor: int
) -> Placement:
    entries = [
        MemberEntry(name, 1, 1, MemberState.NORMAL, location, 1, name, 1)
        for name, location in zip(nodes, locations, strict=True)
    ]
    return Placement.from_table(MemberTable.of(bytes(16), partition_count, replication_factor, entries))


def placement_of(options: Options, nodes: tuple[str, ...]) -> Placement:
    """Return the placement of a run's ring with these members."""
    locations = tuple(location_of(options, node) for node in nodes)
    return _placement(nodes, locations, options.partition_count, options.replication_factor)


def owners_of(options: Options, nodes: tuple[str, ...], key: bytes) -> tuple[str, ...]:
    """Return a key's owners among these members, in order."""
    placement = placement_of(options, nodes)
    return placement.owners(partition_of_key(key, placement.shift))
