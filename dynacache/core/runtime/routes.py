"""Where a partition's requests go, computed once per change instead of once per key.

Partitions with equal routes share one ``Route`` object.
A route is cached until the placement, the reachable peers or the completeness of the local replica changes.

During a ring change, writes need a quorum in every owner set while reads ask only one of them. Each fallback node
replaces exactly one unreachable owner, in rendezvous order (Dynamo, section 4.6) and on a machine of its own.

An owner that is *hidden* (``node.health.hidden_peers``) is unreachable, but still serves clients. Its quorums must
overlap this node's, so it gets no fallback node while the other owners are a majority. If most owners are hidden, this
node does not coordinate at all.
"""

import enum
from collections.abc import Iterable, Set
from itertools import takewhile
from typing import Any

import attrs
from pyroaring import BitMap

from dynacache.common.placement.identity import zone_of
from dynacache.common.placement.placement import Placement
from dynacache.core.events import ConnectionId
from dynacache.core.runtime.fallbacks import fallback_candidates
from dynacache.core.runtime.links import Links
from dynacache.core.runtime.machines import Machines
from dynacache.core.runtime.ports import Completeness
from dynacache.core.runtime.tally import required_answers
from dynacache.types import Level, NodeId


@attrs.define(unsafe_hash=True)
class Target:
    """A node to send to: an owner (``stands_for`` is itself), or the fallback node for an owner."""

    node_id: NodeId
    connection: ConnectionId
    stands_for: NodeId


@attrs.frozen(eq=False)
class Route:
    """How one partition is reached from this node."""

    readers: tuple[NodeId, ...]
    """The owners that reads ask."""
    owners: tuple[NodeId, ...]
    """All owners that writes are sent to."""
    owner_sets: tuple[tuple[NodeId, ...], ...]
    """The sets in each of which a write needs a quorum. There are several during a ring change."""
    first: NodeId
    """The first of the readers in ``Routes.coordinators``, which may be this node. Empty if none is reachable."""
    nearest: NodeId
    """The reader for Redis and HTTP clients: ``first``, or with local reads, this node or a healthy one in its zone."""
    is_owner: bool
    complete: bool
    """This node is a reader, and its replica is neither warming nor stale."""
    is_current: bool
    """It is `complete`, and no change of coordinator can have left it behind (``Routes._may_be_behind``)."""
    leads: bool
    """This node is the complete first owner and reaches all others, so their quorum writes wait for it."""
    is_awaited: bool
    """The other owners' writes wait for this node: it `leads`, or with local reads, is complete and reaches all."""
    counts_self: bool
    """This node's own write counts above level one: it is a fallback node, or an owner that is not stale."""
    coordinates: bool
    """This node may create versions, because it is a reader or no reader is reachable, and most are not hidden."""
    self_stands_for: NodeId
    """The owner for which this node's data counts: itself, the owner that it is the fallback node for, or none."""
    sources: tuple[Target, ...]
    """The other readers that can be reached."""
    spares: tuple[Target, ...]
    """Other nodes that a sloppy read may ask: owners that are not readers, then fallback nodes."""
    others: tuple[Target, ...]
    """The other owners that can be reached."""
    fallbacks: tuple[Target, ...]
    """The other nodes that replace the absent owners."""
    fallback_order: tuple[NodeId, ...]
    """All fallback nodes, which may include this one."""
    absent: tuple[NodeId, ...]
    """The owners that cannot be reached."""
    lacks_majority: bool
    """At least half of the readers are absent."""
    forward_to: tuple[ConnectionId, ...]
    """The connections of other nodes that may coordinate, best first."""
    write_needed: tuple[int, ...]
    """The acknowledgements needed from other nodes, by ``Level``; -1 if the level cannot be reached now."""
    quorums: dict[int, Any] = attrs.field(factory=dict, repr=False)
    """By level, the ``write.quorum.Quorum`` of this route. Writes fill this in."""

    @property
    def is_alone(self) -> bool:
        """Whether the local replica is complete and no other node could know more."""
        return self.complete and len(self.readers) == 1 and not self.spares


class _Rank(enum.IntEnum):
    ACTIVE = 0
    STANDBY = 1
    SILENT = 2


@attrs.define(eq=False)
class _AllComplete:
    warming: BitMap = attrs.field(factory=BitMap)
    stale: BitMap = attrs.field(factory=BitMap)


@attrs.define(eq=False)
class Routes:
    """Routes by partition, filled lazily."""

    self_id: NodeId
    placement: Placement
    links: Links
    completeness: Completeness = attrs.field(factory=_AllComplete)
    table: list[Route | None] = attrs.field(init=False)
    machines: Machines = attrs.field(init=False)
    refills: int = attrs.field(init=False, default=0)
    """How often replicas here have become complete."""
    standby: set[NodeId] = attrs.field(init=False, factory=set)
    """The nodes that coordinate only if no other owner can (``node.health.handover``)."""
    lost: frozenset[NodeId] = attrs.field(init=False, default=frozenset())
    """The peers whose last writes may be missing here (``node.health.lost_coordinators``)."""
    returning: frozenset[NodeId] = attrs.field(init=False, default=frozenset())
    """The peers that coordinate again, while some clients may still read their keys here (``node.health.handover``)."""
    awaits_all_owners: bool = attrs.field(init=False, default=False)
    """This node's writes wait for every healthy owner (``node.peers.local_reads``)."""
    has_local_reads: bool = attrs.field(init=False, default=False)
    """The writes of all nodes do, so any complete owner answers reads alone."""
    _epoch: int = attrs.field(init=False, default=-1)
    _warming: BitMap = attrs.field(init=False, factory=BitMap)
    _stale: BitMap = attrs.field(init=False, factory=BitMap)
    _has_incomplete: bool = attrs.field(init=False, default=False)
    _earlier: dict[tuple[int, bool], tuple[ConnectionId, ...]] = attrs.field(init=False, factory=dict)
    _shared: dict[tuple[object, ...], Route] = attrs.field(init=False, factory=dict)

    def __attrs_post_init__(self) -> None:
        """Start with no route known."""
        self.machines = Machines.from_table(self.placement.table)
        self.table = [None] * self.placement.numbers_end

    def refresh(self) -> None:
        """Drop the cached routes that are out of date."""
        completeness = self.completeness
        if completeness.warming or completeness.stale or self._has_incomplete:
            self._follow_completeness()
        if self._epoch != self.links.epoch:
            self._epoch = self.links.epoch
            self.table = [None] * self.placement.numbers_end
            for route in self._shared.values():
                route.quorums.clear()  # each refers to its route
            self._shared.clear()
            self._earlier.clear()

    def replace(self, placement: Placement) -> None:
        """Use another placement from now on."""
        self.placement = placement
        self._epoch = -1

    def set_local_reads(self, *, awaits_all_owners: bool, is_on: bool) -> None:
        """Follow the members' agreement on local reads."""
        if (awaits_all_owners, is_on) != (self.awaits_all_owners, self.has_local_reads):
            self.awaits_all_owners = awaits_all_owners
            self.has_local_reads = is_on
            self._epoch = -1
            self.refresh()

    def set_standby(self, node_id: NodeId, is_standby: bool) -> None:
        """Record whether a node is on standby."""
        if is_standby != (node_id in self.standby):
            self.standby ^= {node_id}
            self._epoch = -1
        self.refresh()

    def set_lost(self, peers: Set[NodeId]) -> None:
        """Replace `lost`."""
        if peers != self.lost:
            self.lost = frozenset(peers)
            self._epoch = -1
            self.refresh()

    def set_returning(self, peers: Set[NodeId]) -> None:
        """Replace `returning`."""
        self.returning = frozenset(peers)
        self._epoch = -1
        self.refresh()

    def coordinators(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return the reachable ones among a partition's nodes, in the order in which they coordinate.

        That is the order of placement, except that nodes on standby or passed over follow, and silent ones come last.
        """
        return sorted(filter(self._is_reachable, nodes), key=self._rank)

    def earlier_owners(self, partition: int, *, with_fallbacks: bool = False) -> tuple[ConnectionId, ...]:
        """Return the connections to the nodes that coordinate a partition before this one would."""
        earlier = self._earlier.get((partition, with_fallbacks))
        if earlier is None:
            nodes = self.placement.owners(partition)
            if with_fallbacks and self.self_id not in nodes:
                nodes = self.placement.write_owners(partition) + self.route(partition).fallback_order
            peers = takewhile(lambda node: node != self.self_id, self.coordinators(nodes))
            earlier = tuple(self._connection(peer) for peer in peers if self._rank(peer) != _Rank.SILENT)
            self._earlier[partition, with_fallbacks] = earlier
        return earlier

    def readers_to_ask(self, route: Route) -> tuple[ConnectionId, ...]:
        """Return ``route.forward_to``, beginning with the nearest reader."""
        if route.nearest == route.first:
            return route.forward_to
        nearest = self._connection(route.nearest)
        return tuple(sorted(route.forward_to, key=lambda connection: connection != nearest))

    def relay(self, partition: int) -> ConnectionId:
        """Return the connection to the relay of a hidden owner that should coordinate a partition, or 0."""
        route = self.route(partition)
        for owner in self.placement.owners(partition):
            if owner != self.self_id and (relay := self.links.link(owner).relay):
                return self._connection(relay)
            if owner == route.first and (owner != self.self_id or route.coordinates):
                break
        return 0

    def _rank(self, node_id: NodeId) -> _Rank:
        if node_id != self.self_id:
            health = self.links.link(node_id).health
            if not health.rules.coordinates:
                return _Rank.SILENT
            if health.is_passed_over:
                return _Rank.STANDBY
        return _Rank.STANDBY if node_id in self.standby else _Rank.ACTIVE

    def route(self, partition: int) -> Route:
        """Return the partition's route."""
        route = self.table[partition]
        if route is None:
            route = self._compute(partition)
            self.table[partition] = route
        return route

    def _follow_completeness(self) -> None:
        """Drop the routes of partitions whose local replica has become complete or incomplete."""
        warming = self.completeness.warming
        stale = self.completeness.stale
        if warming != self._warming or stale != self._stale:
            for partition in (warming ^ self._warming) | (stale ^ self._stale):
                self.table[partition] = None
            completed = (self._warming - warming) | (self._stale - stale)
            if completed:
                self.refills += 1
            self._warming = BitMap(warming)
            self._stale = BitMap(stale)
            self._has_incomplete = bool(warming or stale)

    def _compute(self, partition: int) -> Route:
        """Return the route of a partition, shared with all partitions for which it is equal."""
        placement = self.placement
        owners = placement.write_owners(partition)
        readers = placement.owners(partition)
        owner_sets = placement.write_sets(partition)
        absent = tuple(node for node in owners if not self._is_reachable(node))
        first = next(iter(self.coordinators(readers)), "")
        nearest = self._nearest(readers, first)
        owner_by_fallback = self._choose_fallbacks(partition, absent) if absent else {}
        warming = partition in self.completeness.warming
        stale = partition in self.completeness.stale
        inputs = (
            frozenset(owners),
            frozenset(readers),
            tuple(map(frozenset, owner_sets)) if len(owner_sets) > 1 else None,
            readers[:1],
            first,
            nearest,
            absent,
            tuple(owner_by_fallback.items()),
            warming,
            stale,
            self._may_be_behind(readers, first),
        )
        route = self._shared.get(inputs)
        if route is None:
            route = self._make(partition, first, nearest, absent, owner_by_fallback, warming=warming, stale=stale)
            self._shared[inputs] = route
        return route

    def _may_be_behind(self, readers: tuple[NodeId, ...], first: NodeId) -> bool:
        """Return whether this replica may lack acknowledged writes that another one, which it can ask, has.

        Writes wait for the first owner, or with local reads for all. Around a restart or crash, clients go elsewhere.
        """
        peers = [each for each in readers if each != self.self_id]
        if self.has_local_reads or not any(self.links.link(peer).health.rules.coordinates for peer in peers):
            return False
        if readers[0] == self.self_id:
            return first != self.self_id
        return first in self.returning or not self.lost.isdisjoint(readers)

    def _nearest(self, readers: tuple[NodeId, ...], first: NodeId) -> NodeId:
        if not self.has_local_reads:
            return first
        if self.self_id in readers:
            return self.self_id
        return next(filter(self._is_healthy_neighbor, readers), first)

    def _is_healthy_neighbor(self, peer: NodeId) -> bool:
        """Return whether a peer is in this node's zone, and is neither slow nor on standby."""
        zone = zone_of(self.placement.table, self.self_id)
        if not zone or zone_of(self.placement.table, peer) != zone:
            return False
        return self.links.link(peer).health.rules.is_awaited and peer not in self.standby

    def _choose_fallbacks(self, partition: int, absent: tuple[NodeId, ...]) -> dict[NodeId, NodeId]:
        """Return the fallback nodes, each with the owner that it replaces. An owner may be left without one."""
        owner_sets = self.placement.write_sets(partition)
        chosen: dict[NodeId, NodeId] = {}
        hidden = self._hidden(absent)
        has_majority = all(2 * sum(map(self._is_reachable, owners)) > len(owners) for owners in owner_sets)
        for owner in absent:
            if has_majority and owner in hidden:
                continue
            for node in filter(self._is_reachable, fallback_candidates(self.placement, partition, owner)):
                if node not in chosen and self.machines.may_replace(node, owner, owner_sets, chosen):
                    chosen[node] = owner
                    break
        return chosen

    def _hidden(self, absent: tuple[NodeId, ...]) -> set[NodeId]:
        return {node for node in absent if self.links.link(node).relay}

    def _is_reachable(self, node_id: NodeId) -> bool:
        return node_id == self.self_id or self.links.usable(node_id)

    def _make(
        self,
        partition: int,
        first: NodeId,
        nearest: NodeId,
        absent: tuple[NodeId, ...],
        owner_by_fallback: dict[NodeId, NodeId],
        warming: bool,
        stale: bool,
    ) -> Route:
        owners = self.placement.write_owners(partition)
        readers = self.placement.owners(partition)
        owner_sets = tuple(tuple(each) for each in self.placement.write_sets(partition))
        own = self.self_id
        is_owner = own in owners
        is_reader = own in readers
        others = tuple(self._owner(node) for node in owners if node != own and node not in absent)
        sources = others
        if len(owner_sets) > 1:
            sources = tuple(each for each in others if each.node_id in readers)
        if is_reader:  # the same order on every route, so that a turn's reads ask few peers
            sources = tuple(sorted(sources, key=lambda each: (each.node_id < own, each.node_id)))
        self_stands_for = own if is_owner else owner_by_fallback.get(own, "")
        fallbacks = tuple(
            Target(node, self._connection(node), owner) for node, owner in owner_by_fallback.items() if node != own
        )
        replaces_all_owners = not others and own in owner_by_fallback
        replaces_readers = not sources and (is_owner or replaces_all_owners)
        are_most_hidden = 2 * len(self._hidden(absent).intersection(readers)) > len(readers)
        coordinates = (is_reader or replaces_readers) and not are_most_hidden
        complete = is_reader and not warming and not stale
        is_stable = not absent and len(owner_sets) == 1
        leads = complete and is_stable and first == readers[0] == own
        forward = () if are_most_hidden else sources or others or fallbacks
        counts_self = bool(self_stands_for) and not (is_owner and stale)
        reachable = _Reachable(
            others={each.node_id for each in others},
            own={self_stands_for} if self_stands_for else set(),
            replaced={each.stands_for for each in fallbacks},
            is_owner=is_owner,
            counts_self=counts_self,
        )
        return Route(
            readers=readers,
            owners=owners,
            owner_sets=owner_sets,
            first=first,
            nearest=nearest,
            is_owner=is_owner,
            complete=complete,
            is_current=complete and not self._may_be_behind(readers, first),
            leads=leads,
            is_awaited=leads or (self.has_local_reads and complete and is_stable),
            counts_self=counts_self,
            coordinates=coordinates,
            self_stands_for=self_stands_for,
            sources=sources,
            spares=tuple(each for each in others if each not in sources) + fallbacks,
            others=others,
            fallbacks=fallbacks,
            fallback_order=tuple(owner_by_fallback),
            absent=absent,
            lacks_majority=2 * len(set(absent).intersection(readers)) >= max(len(readers), 1),
            forward_to=tuple(map(self._connection, self.coordinators(each.node_id for each in forward))),
            write_needed=reachable.needed(owner_sets),
        )

    def _owner(self, node_id: NodeId) -> Target:
        return Target(node_id, self._connection(node_id), node_id)

    def _connection(self, node_id: NodeId) -> ConnectionId:
        return self.links.link(node_id).connection


@attrs.frozen
class _Reachable:
    """The owners that can acknowledge a write, directly or through a fallback node."""

    others: set[NodeId]
    own: set[NodeId]
    """The owner for which this node's data counts, if any."""
    replaced: set[NodeId]
    """The owners for which another node is the fallback node."""
    is_owner: bool
    counts_self: bool

    def needed(self, owner_sets: tuple[tuple[NodeId, ...], ...]) -> tuple[int, ...]:
        """Return ``Route.write_needed``."""
        by_level = [-1] * (max(Level) + 1)
        for level in Level:
            by_level[level] = self._needed_at(level, owner_sets)
        return tuple(by_level)

    def _needed_at(self, level: Level, owner_sets: tuple[tuple[NodeId, ...], ...]) -> int:
        is_sloppy = level in (Level.ONE, Level.QUORUM)
        own_counts = (is_sloppy or self.is_owner) and (self.counts_self or level == Level.ONE)
        own = self.own if own_counts else set()
        reachable = self.others | own
        if is_sloppy:
            reachable |= self.replaced
        needed = 0
        for owners in owner_sets:
            required = required_answers(level, len(owners))
            if len(reachable.intersection(owners)) < required:
                return -1
            needed = max(needed, required - len(own.intersection(owners)))
        return needed
