"""Weighted rendezvous hashing with a cap per zone and per machine.

A holder's distance to a partition is a hash of (node id, partition). With weight w it is the smallest of w hashes, so
the chance of being nearest is proportional to w. Owners are taken greedily, nearest first, at most ceil(replicas /
zones) per zone. If that gives too few, the cap is dropped and the partition counts as a zone violation. Machines have a
similar cap, which is dropped last. The cap is a matroid, so adding or removing a holder changes at most one owner per
partition while the set of zones stays the same.

The usual ``-weight / ln(u)`` (Thaler and Ravishankar's highest random weight) is avoided because math libraries may
differ in the last bit, and nodes would disagree on an owner. Weight 1 is not a special case, so the first holder with
another weight moves only its own share.

A token ring balances worse, and puts a dead node's load on its neighbors. Load caps move up to twice as much data.
"""

from array import array
from collections import Counter, deque
from collections.abc import Hashable, Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

import attrs

from dynacache.common.placement.checks import U64_MAX
from dynacache.common.placement.identity import split_location
from dynacache.common.placement.murmur import hash_128
from dynacache.types import NodeId

_CACHED_ASSIGNMENTS = 32
_RECENT_ASSIGNMENTS = 16
"""Enough for the three owner sets of five replication factors."""


@attrs.frozen
class Holder:
    """The fields of a member that decide placement."""

    node_id: NodeId
    zone: str
    """With the machine, if the member names one: see ``identity``."""
    weight: int


def distance(node_id: NodeId, weight: int, partition: int) -> int:
    """Return a node's 64-bit distance to a partition."""
    material = b"%b\0%b" % (node_id.encode(), partition.to_bytes(4, "little"))
    if weight == 1:
        return hash_128(material, 0)[0]
    return min(hash_128(material, draw)[0] for draw in range(weight))


@attrs.frozen
class _Domains:
    """Failure domains of one kind: the number of each holder's domain, and the most replicas that one should hold."""

    of: Sequence[int]
    cap: int

    @classmethod
    def sharing(cls, copies: int, names: Iterable[Hashable]) -> "_Domains":
        numbers: dict[Hashable, int] = {}
        of = [numbers.setdefault(name, len(numbers)) for name in names]
        return cls(of, -(-copies // max(len(numbers), 1)))


class _Choice(NamedTuple):
    """The owners of one partition."""

    owners: tuple[NodeId, ...]
    reach: int
    """A new holder at a greater distance cannot become an owner."""
    violates_zones: bool


class Rendezvous:
    """Ranks one set of holders for any partition. They must be distinct and sorted by node id, which breaks ties."""

    def __init__(self, holders: tuple[Holder, ...], copies: int) -> None:
        self.holders = holders
        self.copies = copies
        self._ids = [holder.node_id for holder in holders]
        self._prefixes = [node_id.encode() + b"\0" for node_id in self._ids]
        self._weighted = [(index, holder) for index, holder in enumerate(holders) if holder.weight > 1]
        places = [split_location(holder.zone) for holder in holders]
        self._zones = _Domains.sharing(copies, (zone for zone, _ in places))
        # A holder that names no machine has its own.
        self._machines = _Domains.sharing(copies, (place if place[1] else index for index, place in enumerate(places)))
        self.caps = ((self._zones.cap, self._machines.cap), (copies, self._machines.cap), (copies, copies))
        """The caps per zone and per machine. Each pair is used if those before it give too few owners."""

    def choose(self, partition: int) -> _Choice:
        """Choose a partition's owners, nearest first."""
        distances = self._distances(partition)
        picked, is_within_caps = self._pick(_nearest_first(distances))
        owners = tuple([self._ids[index] for index in picked])
        if is_within_caps:
            return _Choice(owners, distances[picked[-1]], violates_zones=False)
        by_zone = Counter(self._zones.of[index] for index in picked)
        return _Choice(owners, U64_MAX, violates_zones=max(by_zone.values(), default=0) > self._zones.cap)

    def preference(self, partition: int) -> tuple[NodeId, ...]:
        """Return the owners, then the others: first those whose zone, and then machine, has the fewest so far."""
        order = _nearest_first(self._distances(partition))
        owners, _ = self._pick(order)
        others = [index for index in order if index not in owners]
        by_zone = [0] * len(order)
        by_machine = [0] * len(order)
        crowding = {}
        for index in owners + others:
            zone = self._zones.of[index]
            machine = self._machines.of[index]
            crowding[index] = by_zone[zone], by_machine[machine]
            by_zone[zone] += 1
            by_machine[machine] += 1
        others.sort(key=crowding.__getitem__)
        return tuple([self._ids[index] for index in owners + others])

    def _distances(self, partition: int) -> list[int]:
        """Return each holder's ``distance``, which is inlined for weight 1."""
        suffix = partition.to_bytes(4, "little")
        distances = [hash_128(prefix + suffix, 0)[0] for prefix in self._prefixes]
        for index, holder in self._weighted:
            distances[index] = distance(holder.node_id, holder.weight, partition)
        return distances

    def _pick(self, order: Sequence[int]) -> tuple[list[int], bool]:
        """Return the owners' indices, and whether enough were found without dropping a cap."""
        owners: list[int] = []
        zones: list[int] = []
        machines: list[int] = []
        for dropped, (zone_cap, machine_cap) in enumerate(self.caps):
            for index in order:
                zone = self._zones.of[index]
                machine = self._machines.of[index]
                has_room = zones.count(zone) < zone_cap and machines.count(machine) < machine_cap
                if has_room and index not in owners:
                    owners.append(index)
                    zones.append(zone)
                    machines.append(machine)
                    if len(owners) == self.copies:
                        return owners, not dropped
        return owners, False


def _nearest_first(distances: list[int]) -> list[int]:
    return sorted(range(len(distances)), key=distances.__getitem__)


@attrs.frozen(eq=False)
class Assignment:
    """The owners of every partition among one set of holders."""

    rendezvous: Rendezvous
    owners: tuple[tuple[NodeId, ...], ...]
    """By partition, nearest first."""
    _reaches: Sequence[int]
    _violates_zones: bytes

    @classmethod
    def empty(cls, partition_count: int, copies: int) -> "Assignment":
        """Return the assignment without holders."""
        return cls(Rendezvous((), copies), ((),) * partition_count, [U64_MAX] * partition_count, bytes(partition_count))

    @property
    def zone_violations(self) -> int:
        """Partitions that had to exceed the cap per zone."""
        return self._violates_zones.count(True)

    def preference(self, partition: int) -> tuple[NodeId, ...]:
        """Return all holders: the partition's owners, then its fallback nodes."""
        return self.rendezvous.preference(partition)

    def changed_to(self, rendezvous: Rendezvous) -> "Assignment":
        """Return the assignment among other holders. Only the partitions that can differ are computed."""
        owners = list(self.owners)
        reaches = array("Q", self._reaches)
        violates_zones = bytearray(self._violates_zones)
        for partition in self._affected_by(rendezvous):
            owners[partition], reaches[partition], violates_zones[partition] = rendezvous.choose(partition)
        return Assignment(rendezvous, tuple(owners), reaches, bytes(violates_zones))

    def _affected_by(self, rendezvous: Rendezvous) -> Iterable[int]:
        """Under the same caps, owners change only if one of them goes, or a new holder comes within reach."""
        before = frozenset(self.rendezvous.holders)
        after = frozenset(rendezvous.holders)
        added = after - before
        affects_most = len(added) * rendezvous.copies >= len(after)
        if affects_most or rendezvous.caps != self.rendezvous.caps:
            return range(len(self.owners))
        gone = {holder.node_id for holder in before - after}
        affected = {partition for partition, owners in enumerate(self.owners) if not gone.isdisjoint(owners)}
        for holder in added:
            affected.update(
                partition
                for partition, reach in enumerate(self._reaches)
                if distance(holder.node_id, holder.weight, partition) <= reach
            )
        return affected


_recent: deque[Assignment] = deque(maxlen=_RECENT_ASSIGNMENTS)


@lru_cache(maxsize=_CACHED_ASSIGNMENTS)
def assign(holders: tuple[Holder, ...], partition_count: int, copies: int) -> Assignment:
    """Return the owners of all partitions. ``holders`` must be distinct and sorted by node id.

    The result depends only on the arguments. To save time, it is derived from the most similar recent one.
    """
    rendezvous = Rendezvous(holders, copies)
    ids = {holder.node_id for holder in holders}
    similar = min(
        (each for each in _recent.copy() if (len(each.owners), each.rendezvous.copies) == (partition_count, copies)),
        key=lambda each: len(ids.symmetric_difference(holder.node_id for holder in each.rendezvous.holders)),
        default=Assignment.empty(partition_count, copies),
    )
    assignment = similar.changed_to(rendezvous)
    _recent.append(assignment)
    return assignment
