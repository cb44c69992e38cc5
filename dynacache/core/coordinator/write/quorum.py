"""Sloppy quorums: whose acknowledgements a write needs (Dynamo, section 4.6).

Suppose that A, B and C own a key. A write at level ``quorum`` needs two of them. If C is unreachable, a *fallback node*
D takes the write instead, and its acknowledgement counts for C. That makes the quorum *sloppy*. D keeps the write as a
hint and delivers it when C returns, which is *hinted handoff*. At ``strict_quorum`` and ``all``, only owners count.

A `Quorum` is computed once for each consistency level and *route*: a partition's owners, and which are reachable. Each
owner is one bit, and a fallback node sets the bit of the owner that it replaces. A write is answered when enough bits
of every *owner set* are set. There is usually one set, and more while the partition moves to new owners.

Above level ``one``, a write also waits for the first reachable owner, which decides conditional writes and answers
misses alone. That owner forms a set of one. If it is slow or silent, it is marked as lagging and the write goes on.
With local reads, a write at any level waits in the same way for every healthy owner.

Read ``write.py`` next, which counts the acknowledgements, and then ``dynacache.core.repair.hints``.
"""

from typing import Final

import attrs

from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.links import Link
from dynacache.core.runtime.routes import Route
from dynacache.core.runtime.tally import Tally
from dynacache.types import Level, NodeId

Requirements = tuple[tuple[int, int], ...]
"""Owner sets, each as its bits and how many of them must be set."""

_RANKING_S: Final = 1.0
"""How long a choice of the fastest owners is used."""


@attrs.define(eq=False, init=False)
class Quorum:
    """The rule for the writes of one route at one level."""

    route: Route
    level: int
    others: tuple[NodeId, ...]
    """The other reachable owners, in the order in which messages are sent to them."""
    bits: dict[NodeId, int]
    """The bit of each owner."""
    own_bit: int
    """The bit that the coordinator's own write sets, or 0 if it does not count."""
    requirements: Requirements
    needs_no_peer: bool
    """The coordinator's own write meets the requirements."""
    is_met_by_any_other: bool
    """It does so together with any one of the others."""
    first: Link | None
    """The first owner, if it is another node and writes wait for it."""
    awaits_all: bool
    """Writes wait for every healthy owner, for the sake of local reads."""
    awaited_bits: int
    """The other owners that writes wait for in particular: the first one, or all that are healthy."""
    requirements_with_awaited: Requirements
    prompt: tuple[NodeId, ...]
    """The owners whose acknowledgements are enough. The others may delay theirs."""
    ranked_until_s: float

    def __init__(self, cluster: ClusterView, route: Route, level: int) -> None:
        self.route = route
        self.level = level
        self.others = tuple(each.node_id for each in route.others)
        self.prompt = self.others
        self.ranked_until_s = 0.0

        self.bits = {owner: 1 << index for index, owner in enumerate(route.owners)}
        tally = Tally.at_level(level, route.owner_sets)
        masks = [sum(self.bits[owner] for owner in owners) for owners in tally.owner_sets]
        self.requirements = tuple(zip(masks, tally.required, strict=True))

        is_current = route.counts_self or level == Level.ONE
        is_eligible = route.is_owner or level <= Level.QUORUM
        self.own_bit = self.bits.get(route.self_stands_for, 0) if is_current and is_eligible else 0
        self.needs_no_peer = self.is_met(self.own_bit)
        self.is_met_by_any_other = all(self.is_met(self.own_bit | self.bits[each]) for each in self.others)

        healthy = [node_id for node_id in self.others if cluster.links.link(node_id).health.rules.is_awaited]
        self.first = cluster.links.link(route.first) if level > Level.ONE and route.first in healthy else None
        self.awaits_all = cluster.routes.awaits_all_owners
        if self.awaits_all:
            self.awaited_bits = sum(self.bits[node_id] for node_id in healthy)
        else:
            self.awaited_bits = 0 if self.first is None else self.bits[route.first]
        self.requirements_with_awaited = self.awaiting(self.awaited_bits)

    def is_met(self, covered: int) -> bool:
        """Return whether the owners with these bits meet the requirements."""
        return all((covered & bits).bit_count() >= count for bits, count in self.requirements)

    def awaiting(self, bits: int) -> Requirements:
        """Return the requirements of a write that also waits for each of these owners."""
        return ((bits, bits.bit_count()), *self.requirements) if bits else self.requirements

    def rank(self, cluster: ClusterView, now_s: float) -> None:
        """Choose the first owner and the fastest others to acknowledge at once, or all if some owner is unhealthy."""
        self.ranked_until_s = now_s + _RANKING_S
        if not self._allows_delays(cluster):
            self.prompt = self.others
            return

        def priority(node_id: NodeId) -> tuple[bool, float, NodeId]:
            return node_id != self.route.first, cluster.links.link(node_id).latency_ms, node_id

        self.others = tuple(sorted(self.others, key=priority))
        _, required = self.requirements[0]
        self.prompt = self.others[: required - 1]

    def _allows_delays(self, cluster: ClusterView) -> bool:
        is_stable = not self.route.absent and len(self.requirements) == 1 and self.own_bit
        if not is_stable or self.awaits_all:
            return False
        links = map(cluster.links.link, self.others)
        return all(link.health.rules.is_awaited and not link.health.is_late for link in links)
