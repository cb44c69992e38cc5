"""The bootstrap record: which processes founded a cluster, and the cluster id derived from them.

A record is a pure function of the founders, the partition count and the replication factor, and the cluster id is a
keyed hash of it. A process whose incarnation is in the record has missed no write. Every other start is warming.
"""

from collections.abc import Iterable
from hashlib import blake2b
from itertools import pairwise

import attrs
import msgpack

from dynacache.common.placement.checks import U64_MAX, WireValueError, integer, octets, sequence, text
from dynacache.common.placement.partitions import partition_shift
from dynacache.common.placement.table import (
    CLUSTER_ID_BYTES,
    HOST_LIMIT_CHARACTERS,
    MAX_REPLICATION_FACTOR,
    MAX_WEIGHT,
    NODE_ID_LIMIT_CHARACTERS,
    ZONE_LIMIT_CHARACTERS,
    MemberEntry,
    MemberState,
    MemberTable,
)
from dynacache.types import NodeId

MAX_FOUNDERS = 1024
_CLUSTER_ID_KEY = b"dynacache birth record 1"

Incarnations = tuple[tuple[NodeId, int], ...]
"""Node ids with one incarnation each, sorted by node id."""


def incarnations_from_wire(wire: object, name: str) -> Incarnations:
    """Parse a list of (node id, incarnation) pairs. Raises ``WireValueError``."""
    found: list[tuple[NodeId, int]] = []
    for item in sequence(wire, name, 1, MAX_FOUNDERS):
        pair = sequence(item, name, 2, 2)
        node_id = text(pair[0], "node id", 1, NODE_ID_LIMIT_CHARACTERS)
        found.append((node_id, integer(pair[1], f"incarnation of {node_id}", 0, U64_MAX)))
    if any(first[0] >= second[0] for first, second in pairwise(found)):
        raise WireValueError(f"{name}: expected distinct node ids in ascending order")
    return tuple(found)


@attrs.frozen(order=True)
class Candidate:
    """A process that wants to found a cluster."""

    node_id: NodeId
    incarnation: int  # u64, new at every start of a process
    host: str
    port: int
    zone: str
    weight: int

    @property
    def address(self) -> tuple[str, int]:
        return self.host, self.port

    def entry(self, state: MemberState) -> MemberEntry:
        """Return the first entry of this incarnation in a member table."""
        return MemberEntry(self.node_id, self.incarnation, 1, state, self.zone, self.weight, self.host, self.port)

    def to_wire(self) -> list[object]:
        return [self.node_id, self.incarnation, self.host, self.port, self.zone, self.weight]

    @classmethod
    def from_wire(cls, wire: object) -> "Candidate":
        """Parse a candidate. Raises ``WireValueError``."""
        fields = sequence(wire, "candidate", 6, 6)
        node_id = text(fields[0], "node id", 1, NODE_ID_LIMIT_CHARACTERS)
        return cls(
            node_id=node_id,
            incarnation=integer(fields[1], f"incarnation of {node_id}", 0, U64_MAX),
            host=text(fields[2], f"host of {node_id}", 1, HOST_LIMIT_CHARACTERS),
            port=integer(fields[3], f"port of {node_id}", 1, 65_535),
            zone=text(fields[4], f"zone of {node_id}", 0, ZONE_LIMIT_CHARACTERS),
            weight=integer(fields[5], f"weight of {node_id}", 1, MAX_WEIGHT),
        )


@attrs.frozen
class BootstrapRecord:
    """What is fixed when a cluster is founded."""

    cluster_id: bytes
    partition_count: int
    replication_factor: int
    founders: Incarnations

    @classmethod
    def derive(cls, founders: Incarnations, partition_count: int, replication_factor: int) -> "BootstrapRecord":
        """Return the record of these founders, which must be sorted by node id."""
        packed = msgpack.packb([partition_count, replication_factor, founders])
        cluster_id = blake2b(packed, digest_size=CLUSTER_ID_BYTES, key=_CLUSTER_ID_KEY).digest()
        return cls(cluster_id, partition_count, replication_factor, founders)

    @classmethod
    def of_candidates(
        cls, candidates: Iterable[Candidate], partition_count: int, replication_factor: int
    ) -> "BootstrapRecord":
        """Return the record of these candidates, in any order."""
        founders = tuple(sorted((candidate.node_id, candidate.incarnation) for candidate in candidates))
        return cls.derive(founders, partition_count, replication_factor)

    def is_founded_by(self, node_id: NodeId, incarnation: int) -> bool:
        """Return whether this process is a founder. A later start of the same node is not."""
        return (node_id, incarnation) in self.founders

    def first_table(self, founders: Iterable[Candidate]) -> MemberTable:
        """Return the new cluster's member table: its founders, all NORMAL."""
        entries = (founder.entry(MemberState.NORMAL) for founder in founders)
        return MemberTable.of(self.cluster_id, self.partition_count, self.replication_factor, entries)

    def to_wire(self) -> list[object]:
        founders = [list(founder) for founder in self.founders]
        return [self.cluster_id, self.partition_count, self.replication_factor, founders]

    @classmethod
    def from_wire(cls, wire: object) -> "BootstrapRecord":
        """Parse a record and verify its cluster id. Raises ``WireValueError``."""
        fields = sequence(wire, "birth record", 4, 4)
        cluster_id = octets(fields[0], "cluster id", CLUSTER_ID_BYTES)
        partition_shift(fields[1])
        replication_factor = integer(fields[2], "replication factor", 1, MAX_REPLICATION_FACTOR)
        record = cls.derive(incarnations_from_wire(fields[3], "founders"), fields[1], replication_factor)
        if record.cluster_id != cluster_id:
            found = cluster_id.hex()
            expected = record.cluster_id.hex()
            raise WireValueError(f"cluster id: got {found}, expected {expected}, which follows from the founders")
        return record
