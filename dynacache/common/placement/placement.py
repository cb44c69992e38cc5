"""The owners of each partition: a pure function of the member table, computed once per table.

There are three owner sets, each chosen by rendezvous hashing among the members in certain states::

Old   NORMAL           LEAVING RETIRING REMOVING   read by nodes that do not know of the change yet
    Read  NORMAL  SETTLING LEAVING                     read now
    New   NORMAL  JOINING SETTLING                     the owners after the change

They are equal unless the ring is changing. A write needs a quorum in each. In ``tests.sim.ring_model``, omitting
any of these rules makes a quorum read miss an acknowledged write.

The cluster's replication factor uses partitions 0 to Q - 1. Each other factor f uses Q more from ``f * Q`` on, with the
same order of holders and f owners each. The numbers of unused factors have no owners.

Liveness plays no part. Hints and fallback nodes cover for a dead member, so a crash moves no data.
"""

from collections import defaultdict
from collections.abc import Iterable
from itertools import chain
from typing import TYPE_CHECKING, Final

import attrs

from dynacache.common.imports import IMPORTING
from dynacache.common.placement.partitions import partition_shift
from dynacache.common.placement.rendezvous import Assignment, Holder, Rendezvous, assign
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable
from dynacache.types import NodeId

if TYPE_CHECKING:
    from pyroaring import BitMap

_OLD: Final = frozenset({MemberState.NORMAL, MemberState.LEAVING, MemberState.RETIRING, MemberState.REMOVING})
_READ: Final = frozenset({MemberState.NORMAL, MemberState.SETTLING, MemberState.LEAVING})
_NEW: Final = frozenset({MemberState.NORMAL, MemberState.JOINING, MemberState.SETTLING})
_VIEWS: Final = (_READ, _NEW, _OLD)

Owners = tuple[NodeId, ...]
"""Node ids without duplicates, nearest first."""


@attrs.frozen
class BalanceFigures:
    """How evenly replicas are spread. Used only for reports and alerts."""

    copies_by_node: dict[NodeId, int]
    max_over_mean: float
    """Of replicas per weight. 1.0 is even."""
    variation: float
    """The coefficient of variation of replicas per weight."""


@attrs.frozen(eq=False)
class Placement:
    """The owners of all partitions under one member table."""

    table: MemberTable
    digest: int
    """Of the whole table. Requests carry ``ClusterView.digest``, which covers only what decides ownership."""
    partition_count: int
    """Per replication factor."""
    replication_factor: int
    """The cluster's; see ``factor_of``."""
    shift: int
    """Turns a key's hash into its partition, for the cluster's replication factor."""
    partitions: tuple[range, ...]
    """All partition numbers: those of the cluster's factor, then those of each other factor."""
    owners_by_partition: tuple[Owners, ...]
    """Read: the owners that serve reads and coordinate, nearest first."""
    write_owners_by_partition: tuple[Owners, ...]
    """All targets of a write. Like Old and New, the same object as ``owners_by_partition`` in a stable ring."""
    write_sets_by_partition: tuple[tuple[Owners, ...], ...]
    """The distinct sets among Read, New and Old, in that order. A write needs a quorum in each."""
    old_owners_by_partition: tuple[Owners, ...]
    new_owners_by_partition: tuple[Owners, ...]
    in_transition: bool
    """Whether any partition has more than one write set."""
    zone_violations: int
    """Partitions with more replicas in one zone than the cap."""
    _fallback_order: dict[int, Assignment]
    """By replication factor, 0 for the cluster's."""
    _owned: dict[NodeId, "BitMap"]
    _weights: dict[NodeId, int]
    _preferences: dict[int, Owners] = attrs.field(factory=dict, init=False)

    @classmethod
    def from_table(cls, table: MemberTable) -> "Placement":
        """Compute the placement. The first in a process costs a hash per member and partition."""
        holders = [tuple(_holder(entry) for entry in table.entries.values() if entry.state in view) for view in _VIEWS]
        count = table.partition_count
        assigned = {0: [assign(each, count, table.replication_factor) for each in holders]}
        assigned |= {factor: [assign(each, count, factor) for each in holders] for factor, _ in table.factors}
        read, new, old = (_numbered(assigned, view) for view in range(3))
        if holders[0] == holders[1] == holders[2]:
            write_owners = new = old = read
            write_sets: tuple[tuple[Owners, ...], ...] = tuple(zip(read))
        else:
            write_sets = tuple(map(_distinct, read, new, old))
            write_owners = tuple([sets[0] if len(sets) == 1 else _union(sets) for sets in write_sets])
        return cls(
            table=table,
            digest=table.digest,
            partition_count=table.partition_count,
            replication_factor=table.replication_factor,
            shift=partition_shift(count),
            partitions=tuple(range(factor * count, (factor + 1) * count) for factor in assigned),
            owners_by_partition=read,
            write_owners_by_partition=write_owners,
            write_sets_by_partition=write_sets,
            old_owners_by_partition=old,
            new_owners_by_partition=new,
            in_transition=max(map(len, write_sets)) > 1,
            zone_violations=sum(views[0].zone_violations for views in assigned.values()),
            fallback_order={factor: views[1] for factor, views in assigned.items()},
            owned=_partitions_by_owner(write_owners),
            weights={holder.node_id: holder.weight for holder in holders[0]},
        )

    @property
    def numbers_end(self) -> int:
        """One more than the highest partition number."""
        return len(self.owners_by_partition)

    def has(self, partition: int) -> bool:
        """Return whether a partition exists."""
        return 0 <= partition < self.partition_count or any(partition in numbers for numbers in self.partitions)

    def factor_of(self, partition: int) -> int:
        """Return the replication factor of a partition."""
        return partition // self.partition_count or self.replication_factor

    def owners(self, partition: int) -> Owners:
        """Return the owners that serve reads, nearest first."""
        return self.owners_by_partition[partition]

    def old(self, partition: int) -> Owners:
        """Return Old: the owners before the ring change, nearest first."""
        return self.old_owners_by_partition[partition]

    def new(self, partition: int) -> Owners:
        """Return New: the owners after the ring change, nearest first."""
        return self.new_owners_by_partition[partition]

    def displaced(self, partition: int, gainer: NodeId) -> NodeId | None:
        """Return the owner that ``gainer`` replaces, or None unless Old and New differ in exactly these two.

        A node that has all of that owner's data can replace it in any quorum.
        """
        old = self.old_owners_by_partition[partition]
        new = self.new_owners_by_partition[partition]
        lost = [node_id for node_id in old if node_id not in new]
        gained = [node_id for node_id in new if node_id not in old]
        return lost[0] if gained == [gainer] and len(lost) == 1 else None

    def write_sets(self, partition: int) -> tuple[Owners, ...]:
        """Return the owner sets in each of which a write needs a quorum."""
        return self.write_sets_by_partition[partition]

    def write_owners(self, partition: int) -> Owners:
        """Return the union of the write sets, Read first."""
        return self.write_owners_by_partition[partition]

    def preference(self, partition: int) -> Owners:
        """Return the write owners, then the fallback nodes.

        Fallback nodes are the members in New's states, those in zones with the fewest replicas first. The list is
        computed on first use, since it is needed only while an owner is down.
        """
        known = self._preferences.get(partition)
        if known is None:
            factor, place = divmod(partition, self.partition_count)
            known = _union((self.write_owners_by_partition[partition], self._fallback_order[factor].preference(place)))
            self._preferences[partition] = known
        return known

    def owned_by(self, node_id: NodeId) -> "BitMap":
        """Return a new bitmap of the partitions whose writes go to ``node_id``."""
        return _bitmap(self._owned.get(node_id))

    @property
    def zone_violation(self) -> bool:
        """Whether some partition has more replicas in one zone than the cap."""
        return self.zone_violations > 0

    def balance(self) -> BalanceFigures:
        """Return how evenly the replicas are spread."""
        copies = dict.fromkeys(self._weights, 0)
        for owners in self.owners_by_partition:
            for node_id in owners:
                copies[node_id] += 1
        loads = [copies[node_id] / weight for node_id, weight in self._weights.items()]
        mean = sum(loads) / len(loads) if loads else 0.0
        if not mean:
            return BalanceFigures(copies, 1.0, 0.0)
        variance = sum((load - mean) ** 2 for load in loads) / len(loads)
        return BalanceFigures(copies, max(loads) / mean, variance**0.5 / mean)


class Readers:
    """Computes ``Placement.owners`` for single partitions, so that a client does not have to wait for all of them."""

    def __init__(self, table: MemberTable) -> None:
        self._table = table
        self._holders = tuple(_holder(entry) for entry in table.entries.values() if entry.state in _READ)
        self._by_factor: dict[int, Rendezvous] = {}

    def of(self, partition: int) -> Owners:
        """Return the owners that serve reads, nearest first. The table need not list the partition's factor."""
        factor, place = divmod(partition, self._table.partition_count)
        if factor not in self._by_factor:
            self._by_factor[factor] = Rendezvous(self._holders, factor or self._table.replication_factor)
        return self._by_factor[factor].choose(place).owners


def holders_of(table: MemberTable, imagined: frozenset[NodeId] = frozenset()) -> tuple[Holder, ...]:
    """Return the holders of Old and those in ``imagined``, sorted by node id."""
    entries = table.entries.values()
    return tuple(_holder(entry) for entry in entries if entry.state in _OLD or entry.node_id in imagined)


def _numbered(assigned: dict[int, list[Assignment]], view: int) -> tuple[Owners, ...]:
    """Return the owners by partition number. Unused factors have none."""
    if len(assigned) == 1:
        return assigned[0][view].owners
    nothing: tuple[Owners, ...] = ((),) * len(assigned[0][view].owners)
    numbered: list[Owners] = []
    for factor in range(max(assigned) + 1):
        numbered += assigned[factor][view].owners if factor in assigned else nothing
    return tuple(numbered)


def _holder(entry: MemberEntry) -> Holder:
    return Holder(entry.node_id, entry.zone, entry.weight)


def _distinct(read: Owners, new: Owners, old: Owners) -> tuple[Owners, ...]:
    """Return the first of each group of sets with equal members."""
    if read == new == old:
        return (read,)
    by_members: dict[frozenset[NodeId], Owners] = {}
    for owners in (read, new, old):
        by_members.setdefault(frozenset(owners), owners)
    return tuple(by_members.values())


def _union(sets: Iterable[Owners]) -> Owners:
    return tuple(dict.fromkeys(chain.from_iterable(sets)))


def _partitions_by_owner(owners_by_partition: tuple[Owners, ...]) -> dict[NodeId, "BitMap"]:
    owned: dict[NodeId, list[int]] = defaultdict(list)
    for partition, owners in enumerate(owners_by_partition):
        for node_id in owners:
            owned[node_id].append(partition)
    return {node_id: _bitmap(partitions) for node_id, partitions in owned.items()}


def _bitmap(partitions: Iterable[int] | None) -> "BitMap":
    with IMPORTING:  # a client needs only `Readers`, and a second interpreter cannot load pyroaring
        from pyroaring import BitMap

    return BitMap(partitions)
