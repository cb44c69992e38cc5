"""Weighted rendezvous hashing with a cap per zone and per machine.

A holder's distance to a partition is a hash of (node id, partition). With weight w it is the smallest of w hashes, so
the chance of being nearest is proportional to w. Owners are taken greedily, nearest first, at most ceil(replicas /
zones) per zone. If that gives too few, the cap is dropped and the partition counts as a zone violation. Machines have a
similar cap, which is dropped last. The cap is a matroid, so adding or removing a holder changes at most one owner per
partition while the set of zones stays the same.

The usual ``-weight / ln(u)`` (Thaler and Ravishankar's highest random weight) is avoided because math libraries may
differ in the last bit, and nodes would disagree on an owner. Weight 1 is not a special case, so the first holder with
another weight moves only its own share.

A token ring balances worse, and puts a dead node's load on its neighbours. Load caps move up to twice as much data.
"""

from collections import Counter
from collections.abc import Hashable, Sequence
from functools import lru_cache

import attrs
from mmh3 import mmh3_x64_128_utupledigest

from dynacache.cluster.placement.identity import split_location
from dynacache.types import NodeId

_CACHED_ASSIGNMENTS = 32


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
        return mmh3_x64_128_utupledigest(material, 0)[0]
    return min(mmh3_x64_128_utupledigest(material, draw)[0] for draw in range(weight))


def _order(holders: Sequence[Holder], partition: int) -> list[int]:
    """Return the indices of ``holders``, nearest first. They are sorted by id, which breaks ties."""
    distances = [distance(holder.node_id, holder.weight, partition) for holder in holders]
    return sorted(range(len(holders)), key=distances.__getitem__)


@attrs.frozen
class _Domains:
    """Failure domains of one kind: each holder's domain, and the most replicas that one should hold."""

    of: Sequence[Hashable]
    cap: int

    @classmethod
    def sharing(cls, copies: int, of: Sequence[Hashable]) -> "_Domains":
        return cls(of, -(-copies // max(len(frozenset(of)), 1)))

    def held(self, index: int, chosen: Sequence[int]) -> int:
        """Return how many of ``chosen`` are in the domain of holder ``index``."""
        return [self.of[other] for other in chosen].count(self.of[index])


def _domains(holders: Sequence[Holder], copies: int) -> tuple[_Domains, _Domains]:
    """Return the zones and the machines. A holder that names no machine has its own."""
    places = [split_location(holder.zone) for holder in holders]
    machines = [place if place[1] else index for index, place in enumerate(places)]
    return _Domains.sharing(copies, [zone for zone, _ in places]), _Domains.sharing(copies, machines)


def _owners(order: Sequence[int], copies: int, limits: Sequence[_Domains]) -> list[int]:
    """Return the first ``copies`` of ``order`` within all limits, dropping limits in order if they are too few."""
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
    """Return the other holders, first those whose zone, and then machine, has the fewest replicas so far."""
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
    """Partitions that had to exceed the cap per zone."""

    def preference(self, partition: int) -> tuple[NodeId, ...]:
        """Return all holders: the partition's owners, then the others, zones with the fewest replicas first."""
        ids = [holder.node_id for holder in self.holders]
        order = _order(self.holders, partition)
        owners = [ids.index(node_id) for node_id in self.owners[partition]]
        fallbacks = _fallbacks(order, owners, _domains(self.holders, self.copies))
        return self.owners[partition] + tuple(ids[index] for index in fallbacks)


@lru_cache(maxsize=_CACHED_ASSIGNMENTS)
def assign(holders: tuple[Holder, ...], partition_count: int, copies: int) -> Assignment:
    """Return the owners of all partitions. ``holders`` must be distinct and sorted by node id.

    The result is cached, because most changes to a member table, such as an address, do not affect it.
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
