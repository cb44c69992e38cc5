"""The member table: a CRDT that maps each node id to its ring membership.

Each node writes its own entry, so nothing has to be elected or locked. The exception is the removal of a dead member,
which others write (``tests.sim.ring_model`` is its model). The table also holds the cluster id, partition count and
replication factor. Tables of different clusters never merge.

A node that returns after leaving or being removed starts a new membership with a higher ``place``, and the higher one
wins. Within a membership three things merge separately: the node's own state by version, its process and address by
generation, and the progress of its removal (condemned, REMOVING, REMOVED). A process that restarts with an older table
therefore undoes no step, and the table shows how far a removed member had come. A correct node never writes two states
with one version. If that happens, the remaining fields decide, so tables still converge.

The table also lists the other replication factors that namespaces use, and so all partitions that exist. Each has the
hybrid millisecond before which no node can have held its data. Factors merge by union and the earliest time.
"""

import enum
from collections.abc import Iterable, Mapping
from functools import cached_property
from hashlib import blake2b
from types import MappingProxyType

import attrs
import msgpack

from dynacache.common.placement.checks import (
    U64_MAX,
    WireValueError,
    integer,
    octets,
    parsed_once,
    sequence,
    shown,
    text,
)
from dynacache.common.placement.partitions import MAX_FACTOR, largest_factor, partition_shift
from dynacache.errors import ClusterMismatch
from dynacache.types import NodeId

MAX_MEMBERS = 4096
TESTED_MEMBERS = 256
"""A node warns of a larger cluster."""
MAX_WEIGHT = 64
MAX_REPLICATION_FACTOR = MAX_FACTOR
FACTORS_LIMIT = 4
"""The most extra replication factors that a node adds.

After a network partition, a merged table can have up to ``MAX_REPLICATION_FACTOR``.
"""
CLUSTER_ID_BYTES = 16
NODE_ID_LIMIT_CHARACTERS = 64
ZONE_LIMIT_CHARACTERS = 64
HOST_LIMIT_CHARACTERS = 255


class MemberState(enum.IntEnum):
    """A node's state in the ring. The numbers are part of the wire protocol."""

    OUTSIDE = 0  # gossips, but owns nothing
    JOINING = 1
    SETTLING = 2
    NORMAL = 3
    LEAVING = 4
    RETIRING = 5
    LEFT = 6
    REMOVED = 7
    REMOVING = 8  # dead and no longer asked, but still counted in every quorum


NOT_IN_RING = frozenset({MemberState.OUTSIDE, MemberState.LEFT, MemberState.REMOVED})
VOTING = frozenset({MemberState.NORMAL, MemberState.SETTLING, MemberState.LEAVING})
_STATES = {int(state): state for state in MemberState}
_BY_OTHERS = frozenset({MemberState.REMOVING, MemberState.REMOVED})


@attrs.frozen
class MemberEntry:
    """One node's ring membership. The node writes it, except for its removal."""

    node_id: NodeId
    generation: int  # u64, the incarnation of the process that wrote it
    version: int  # u64, raised by each change of state but not by a restart
    state: MemberState
    zone: str
    weight: int  # share of the partitions, relative to the others
    host: str
    port: int
    place: int = attrs.field()
    """The membership number, a u64. It grows by one when the node returns after leaving or being removed."""
    condemned: bool = False
    """Others are about to remove it. Until REMOVING it counts as before."""
    removed_from: MemberState | None = None
    """If ``state`` is REMOVING or REMOVED, the state that the node itself last wrote, if known."""

    @place.default
    def _first_place(self) -> int:
        return self.generation

    @property
    def written(self) -> MemberState:
        """The state that the node itself last wrote."""
        return self.state if self.removed_from is None else self.removed_from

    @property
    def removal(self) -> int:
        """The removal level: 0 none, 1 condemned, 2 REMOVING, 3 REMOVED."""
        if self.state in _BY_OTHERS:
            return 3 if self.state is MemberState.REMOVED else 2
        return int(self.condemned)

    def at_removal(self, level: int) -> "MemberEntry":
        """Return the entry with this ``removal`` level."""
        if level < 2:
            return attrs.evolve(self, state=self.written, condemned=level == 1, removed_from=None)
        state = MemberState.REMOVED if level == 3 else MemberState.REMOVING
        known = None if self.written is state else self.written
        return attrs.evolve(self, state=state, condemned=False, removed_from=known)

    def joined(self, other: "MemberEntry") -> "MemberEntry":
        """Return the merge of two entries of one node."""
        if self.place != other.place:
            return self if self.place > other.place else other
        further = self if self._step() >= other._step() else other
        process = self if self._process() >= other._process() else other
        if process is not further:
            generation, host, port = process._process()
            further = attrs.evolve(further, generation=generation, host=host, port=port)
        level = max(self.removal, other.removal)
        return further if further.removal == level else further.at_removal(level)

    def _step(self) -> tuple[int, str, int, MemberState]:
        return (self.version, self.zone, self.weight, self.written)

    def _process(self) -> tuple[int, str, int]:
        return (self.generation, self.host, self.port)

    def to_wire(self) -> list[object]:
        own = (self.node_id, self.generation, self.version, int(self.written))
        return [*own, self.zone, self.weight, self.host, self.port, self.place, self.removal]

    @classmethod
    def from_wire(cls, wire: object) -> "MemberEntry":
        """Parse an entry. Raises ``WireValueError``."""
        fields = sequence(wire, "member entry", 10, 10)
        node_id = text(fields[0], "node id", 1, NODE_ID_LIMIT_CHARACTERS)
        state = fields[3]
        if type(state) is not int or state not in _STATES:
            raise WireValueError(
                f"state of {node_id}: got {shown(state)}, expected a number from 0 to {len(_STATES) - 1}"
            )
        written = _STATES[state]
        level = integer(fields[9], f"removal of {node_id}", _LEVEL_OF.get(written, 0), 3)
        entry = cls(
            node_id=node_id,
            generation=integer(fields[1], f"generation of {node_id}", 0, U64_MAX),
            version=integer(fields[2], f"version of {node_id}", 0, U64_MAX),
            state=written,
            zone=text(fields[4], f"zone of {node_id}", 0, ZONE_LIMIT_CHARACTERS),
            weight=integer(fields[5], f"weight of {node_id}", 1, MAX_WEIGHT),
            host=text(fields[6], f"host of {node_id}", 1, HOST_LIMIT_CHARACTERS),
            port=integer(fields[7], f"port of {node_id}", 1, 65_535),
            place=integer(fields[8], f"place of {node_id}", 0, U64_MAX),
        )
        return entry if entry.removal == level else entry.at_removal(level)


_LEVEL_OF = {MemberState.REMOVING: 2, MemberState.REMOVED: 3}


def _canonical(entries: Mapping[NodeId, MemberEntry]) -> Mapping[NodeId, MemberEntry]:
    if len(entries) > MAX_MEMBERS:
        raise WireValueError(f"members: got {len(entries)}, expected at most {MAX_MEMBERS}")
    return MappingProxyType(dict(sorted(entries.items())))


@attrs.frozen
class MemberTable:
    """All entries, sorted by node id, and the settings fixed at bootstrap."""

    cluster_id: bytes
    partition_count: int
    replication_factor: int
    entries: Mapping[NodeId, MemberEntry] = attrs.field(converter=_canonical)
    factors: tuple[tuple[int, int], ...] = ()
    """The extra replication factors, ascending, each with its creation time."""

    def __hash__(self) -> int:
        return self.digest

    @classmethod
    def of(
        cls, cluster_id: bytes, partition_count: int, replication_factor: int, entries: Iterable[MemberEntry]
    ) -> "MemberTable":
        """Return a table of these entries, merging those of the same node."""
        kept: dict[NodeId, MemberEntry] = {}
        _raise_to(kept, entries)
        return cls(cluster_id, partition_count, replication_factor, kept)

    @cached_property
    def wire(self) -> list[object]:
        """The result of ``to_wire``, shared between messages. Do not change it."""
        return self.to_wire()

    @cached_property
    def digest(self) -> int:
        """A 64-bit hash that is the same in every process."""
        packed: bytes = msgpack.packb(self.wire)
        return int.from_bytes(blake2b(packed, digest_size=8).digest(), "big")

    @cached_property
    def voters(self) -> tuple[NodeId, ...]:
        """The members of which a majority must confirm a change."""
        return tuple(entry.node_id for entry in self.entries.values() if entry.state in VOTING and not entry.removal)

    def merge(self, other: "MemberTable") -> "MemberTable":
        """Return the merge of two tables, which is ``self`` if ``other`` adds nothing.

        Raises ``ClusterMismatch`` for a table of another cluster, and ``WireValueError`` above ``MAX_MEMBERS``.
        """
        if other is self:
            return self
        self._require_same_cluster(other)
        factors = self.factors if other.factors == self.factors else _union(self.factors, other.factors)
        merged = dict(self.entries)
        if not _raise_to(merged, other.entries.values()) and factors == self.factors:
            return self
        if merged == other.entries and factors == other.factors:
            return other
        return attrs.evolve(self, entries=merged, factors=factors)

    def with_factor(self, factor: int, created_ms: int) -> "MemberTable":
        """Return the table with an extra replication factor; ``self`` if that changes nothing."""
        factors = _union(self.factors, ((factor, created_ms),))
        if factor == self.replication_factor or factors == self.factors:
            return self
        return attrs.evolve(self, factors=factors)

    def with_entry(self, entry: MemberEntry) -> "MemberTable":
        """Return the table with ``entry`` merged into it; ``self`` if that changes nothing."""
        known = self.entries.get(entry.node_id)
        entry = entry if known is None else known.joined(entry)
        return self if entry == known else attrs.evolve(self, entries={**self.entries, entry.node_id: entry})

    def _require_same_cluster(self, other: "MemberTable") -> None:
        if other.cluster_id != self.cluster_id:
            raise ClusterMismatch(
                f"member table is of cluster {other.cluster_id.hex()}, expected {self.cluster_id.hex()}"
            )
        mine = (self.partition_count, self.replication_factor)
        theirs = (other.partition_count, other.replication_factor)
        if mine != theirs:
            raise ClusterMismatch(f"member table has (partitions, replicas) {theirs}, expected {mine}")

    def to_wire(self) -> list[object]:
        """Return the canonical wire form."""
        entries = [entry.to_wire() for entry in self.entries.values()]
        wire: list[object] = [self.cluster_id, self.partition_count, self.replication_factor, entries]
        if self.factors:
            wire.append([list(each) for each in self.factors])
        return wire

    @staticmethod
    @parsed_once
    def from_wire(wire: object) -> "MemberTable":
        """Parse a table. Raises ``WireValueError``."""
        fields = sequence(wire, "member table", 4, 5)
        cluster_id = octets(fields[0], "cluster id", CLUSTER_ID_BYTES)
        partition_shift(fields[1])
        replication_factor = integer(fields[2], "replication factor", 1, MAX_REPLICATION_FACTOR)
        entries: dict[NodeId, MemberEntry] = {}
        for item in sequence(fields[3], "members", 0, MAX_MEMBERS):
            entry = MemberEntry.from_wire(item)
            if entry.node_id in entries:
                raise WireValueError(f"members: {entry.node_id} is listed twice")
            entries[entry.node_id] = entry
        factors = _factors(fields[4], replication_factor, fields[1]) if len(fields) > 4 else ()
        return MemberTable(cluster_id, fields[1], replication_factor, entries, factors)


def _factors(wire: object, cluster: int, partition_count: int) -> tuple[tuple[int, int], ...]:
    factors = []
    for item in sequence(wire, "factors", 1, MAX_REPLICATION_FACTOR):
        factor, created_ms = sequence(item, "factor", 2, 2)
        factors.append(
            (integer(factor, "factor", 1, MAX_REPLICATION_FACTOR), integer(created_ms, "created", 0, U64_MAX))
        )
    numbers = [factor for factor, _ in factors]
    if max(numbers) > (largest := largest_factor(partition_count)):
        raise WireValueError(f"factors: got {numbers}, expected at most {largest} with {partition_count} partitions")
    if numbers != sorted(set(numbers)) or cluster in numbers:
        raise WireValueError(f"factors: got {numbers}, expected distinct ascending values other than {cluster}")
    return tuple(factors)


def _union(*several: Iterable[tuple[int, int]]) -> tuple[tuple[int, int], ...]:
    """Return all factors, each with the earliest of its times."""
    created: dict[int, int] = {}
    for factors in several:
        for factor, created_ms in factors:
            created[factor] = min(created_ms, created.get(factor, created_ms))
    return tuple(sorted(created.items()))


def _raise_to(kept: dict[NodeId, MemberEntry], entries: Iterable[MemberEntry]) -> bool:
    """Merge entries into ``kept``, and return whether it changed."""
    changed = False
    for entry in entries:
        known = kept.get(entry.node_id)
        if entry is known or entry == known:
            continue
        joined = entry if known is None else known.joined(entry)
        if joined != known:
            kept[entry.node_id] = joined
            changed = True
    return changed
