"""Find the node to send each partition's requests to: its first replica, as the client does in a healthy cluster."""

import contextlib

import attrs

from dynacache.bench.load.connect import greeted
from dynacache.cluster.placement.placement import Placement
from dynacache.cluster.placement.table import MemberTable
from dynacache.errors import UnavailableError
from dynacache.parsing import parse_address

__all__ = ["Topology", "topology_from_wire", "topology_of"]


@attrs.frozen
class Topology:
    """Servers and who of them owns what."""

    targets: tuple[tuple[str, int], ...]
    owners: tuple[tuple[int, ...], ...]
    """For each partition the positions in `targets` of those that are asked for it: its first owner."""


def topology_of(address: str, secret: str, timeout_s: float = 5.0, tls_ca: str = "") -> Topology:
    """Fetch the topology from one node. Raises UnavailableError if it is unreachable."""
    with contextlib.ExitStack() as stack:
        try:
            _, message = greeted(parse_address(address, "--server"), secret, timeout_s, stack, tls_ca)
        except OSError as error:
            raise UnavailableError(f"cannot reach {address}: {error}") from error
    return topology_from_wire(message[2])


def topology_from_wire(table_wire: object) -> Topology:
    """The topology that a member table means."""
    table = MemberTable.from_wire(table_wire)
    by_partition = Placement.from_table(table).owners_by_partition
    names = sorted({node_id for owners in by_partition for node_id in owners})
    position_of = {node_id: position for position, node_id in enumerate(names)}
    targets = tuple((table.entries[node_id].host, table.entries[node_id].port) for node_id in names)
    return Topology(targets, tuple((position_of[owners[0]],) for owners in by_partition))
