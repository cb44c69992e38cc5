"""Weighted rendezvous: an order of all holders for each partition, and owners picked from it under a cap per zone.

What: every holder has a distance to every partition, a hash of (node id, partition); the nearest holders own it. A
holder of weight w draws w hashes and keeps the smallest, so its chance to be nearest is proportional to w. Owners are
taken greedily in that order, at most ceil(copies / zones) from one zone; only if that cannot fill the copies are the
next in order taken whatever their zone, and the partition counts as a zone violation. Machines have a cap of the
same form, which is given up only after that of the zones.

Invariant: the order is a pure function of the holders (ids, zones, weights) and the partition. As the cap is a matroid,
one holder that comes or goes changes at most one owner of a partition while the set of zones stays the same.

Why integers and no ``-weight / ln(u)`` (Thaler and Ravishankar's highest random weight in its usual weighted form): two
mathematics libraries may differ in the last bit, and then two nodes differ in an owner. Weights are whole numbers, so w
draws are exact, and weight 1 costs one hash. Weight 1 is the same function as the others: a first holder of another
weight moves its own share and nothing else.

Why no ring of tokens: worse balance at equal size, and every node's neighbours carry its load when it dies, while here
everybody does. Load caps were measured and left out: they move up to twice as much.
"""

from collections import Counter
from collections.abc import Hashable, Sequence
from functools import lru_cache

import attrs
from mmh3 import mmh3_x64_128_utupledigest

from dynacache.cluster.placement.identity import split_location
from dynacache.types import NodeId

__all__ = [
    "Assignment",
    "Holder",
    "assign",
    "distance",
]

_CACHED_ASSIGNMENTS = 32


@attrs.frozen
class Holder:
    """What decides where a member's data goes."""

    node_id: NodeId
    zone: str
    """With the machine, if the member names one: see ``identity``."""
    weight: int


def distance(node_id: NodeId, weight: int, partition: int) -> int:
    """Return the 64-bit distance of a node to a partition; the smallest of all holders owns it."""
    material = b"%b\0%b" % (node_id.encode(), partition.to_bytes(4, "little"))
    if weight == 1:
        return mmh3_x64_128_utupledigest(material, 0)[0]
    return min(mmh3_x64_128_utupledigest(material, draw)[0] for draw in range(weight))


def _order(holders: Sequence[Holder], partition: int) -> list[int]:
    """Return the indices of ``holders`` from nearest to farthest; holders stand in order of id, which breaks ties."""
    distances = [distance(holder.node_id, holder.weight, partition) for holder in holders]
    return sorted(range(len(holders)), key=distances.__getitem__)


@attrs.frozen
class _Domains:
    """The failure domains of one kind: each holder's, and how many copies one of them should hold at most."""

    of: Sequence[Hashable]
    cap: int

    @classmethod
    def sharing(cls, copies: int, of: Sequence[Hashable]) -> "_Domains":
        return cls(of, -(-copies // max(len(frozenset(of)), 1)))

    def held(self, index: int, chosen: Sequence[int]) -> int:
        """Return how many of ``chosen`` are in the domain of holder ``index``."""
        return [self.of[other] for other in chosen].count(self.of[index])


def _domains(holders: Sequence[Holder], copies: int) -> tuple[_Domains, _Domains]:
    """Return the zones and the machines. A holder that names no machine has one to itself."""
    places = [split_location(holder.zone) for holder in holders]
    machines = [place if place[1] else index for index, place in enumerate(places)]
    return _Domains.sharing(copies, [zone for zone, _ in places]), _Domains.sharing(copies, machines)


def _owners(order: Sequence[int], copies: int, limits: Sequence[_Domains]) -> list[int]:
    """Return the first ``copies`` of ``order`` within all limits. If they are too few, give up the first limit."""
    if not limits:
        return list(order[:copies])
    owners: list[int] = []
    for given_up in range(len(limits) + 1):
        for index in order:
            if index not in owners and all(each.held(index, owners) < each.cap for each in limits[given_up:]):
                owners.append(index)
                if len(owners) == copies:
                    return owners
    return owners


def _fallbacks(order: Sequence[int], owners: Sequence[int], domains: Sequence[_Domains]) -> list[int]:
    """Return all but the owners, those first whose zone, and then machine, holds the fewest copies before them."""
    held = Counter((kind, each.of[index]) for kind, each in enumerate(domains) for index in owners)
    crowding: dict[int, list[int]] = {}
    for index in order:
        if index not in owners:
            own = [(kind, each.of[index]) for kind, each in enumerate(domains)]
            crowding[index] = [held[domain] for domain in own]
            held.update(own)
    return sorted(crowding, key=crowding.__getitem__)


@attrs.frozen(eq=False)
class Assignment:
    """The owners of every partition among one set of holders."""

    holders: tuple[Holder, ...]
    copies: int
    owners: tuple[tuple[NodeId, ...], ...]
    """By partition, nearest first."""
    zone_violations: int
    """Partitions with more copies in one zone than the cap, because the zones could not hold them otherwise."""

    def preference(self, partition: int) -> tuple[NodeId, ...]:
        """Return all holders: the partition's owners, then the others, zones with the fewest copies first."""
        ids = [holder.node_id for holder in self.holders]
        order = _order(self.holders, partition)
        owners = [ids.index(node_id) for node_id in self.owners[partition]]
        fallbacks = _fallbacks(order, owners, _domains(self.holders, self.copies))
        return self.owners[partition] + tuple(ids[index] for index in fallbacks)


@lru_cache(maxsize=_CACHED_ASSIGNMENTS)
def assign(holders: tuple[Holder, ...], partition_count: int, copies: int) -> Assignment:
    """Return the owners of all partitions; ``holders`` stand in order of node id, without duplicates.

    Each partition has min(copies, number of holders) owners. Cached, as most changes of a member table (an address, a
    version) do not touch it.
    """
    zones, machines = _domains(holders, copies)
    limits = [each for each in (zones, machines) if each.cap < min(copies, max(Counter(each.of).values(), default=0))]
    ids = [holder.node_id for holder in holders]
    owners = []
    violations = 0
    for partition in range(partition_count):
        picked = _owners(_order(holders, partition), copies, limits)
        owners.append(tuple(ids[index] for index in picked))
        violations += zones in limits and any(zones.held(index, picked) > zones.cap for index in picked)
    return Assignment(holders, copies, tuple(owners), violations)
