"""Sends the reads of a client that has a zone to the owners in that zone.

With ``cluster.local_reads`` a write waits for every healthy owner, so any of them has what was acknowledged. An owner
that is lagging or refilling knows that, and asks the others. While a write is under way, though, only the first owner
is sure to have it. So a read stays there if its result is kept or decides something. Either its call or the
caller's context says so, with ``needs_first_owner``.

Each node says in its topology whether the cluster has local reads. They can disagree for a moment, and a push can wait
unread on an idle connection. So an owner gets no local reads against its own word, and a disagreement is settled by
pings, which bring the nodes' current topologies.

A client without a zone has a plain `Router`, and runs none of this.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from typing import Any, Final, Self

import attrs

from dynacache.client.calls import Call
from dynacache.client.routing.health.endpoints import Endpoint
from dynacache.client.routing.health.steering import is_read_at_one
from dynacache.client.routing.router import Router
from dynacache.common.namespaces.names import namespace_of
from dynacache.common.placement.identity import split_location
from dynacache.common.placement.table import MemberTable

_ZONES_SHOWN: Final = 10


@attrs.define(eq=False)
class ZoneRouter(Router):
    """The router of a client that has a zone."""

    zone: str = attrs.field(kw_only=True)
    needs_first_owner: Callable[[], bool] = attrs.field(kw_only=True)
    """Returns whether the caller keeps what it reads, or acts on it."""
    reads_locally: bool = attrs.field(default=False, init=False)
    """A live member says that the cluster has local reads, and the zone has members."""
    _in_zone: frozenset[Endpoint] = attrs.field(default=frozenset(), init=False)
    _offers: dict[str | None, bool] = attrs.field(factory=dict, init=False)
    """Whether the cluster has local reads, according to each member that has pushed a topology."""
    _hot: dict[str, object] = attrs.field(factory=dict, init=False)
    """The hot keys of each member, for when local reads end."""
    _has_warned: bool = attrs.field(default=False, init=False)

    def copy(self) -> Self:
        """Return a router with the same topology and no connections or failures, for a forked process."""
        router = super().copy()
        router.reads_locally = self.reads_locally
        router._offers = dict(self._offers)
        router._hot = dict(self._hot)
        router._has_warned = self._has_warned
        return router

    def preferred_owner(self, key: bytes, message: list[Any] | None = None, spread: int = 0) -> Endpoint | None:
        """Return the owner for a first attempt, or None if anything is known against it. This needs no lock."""
        owner = self._local_owner(key) if message and self._is_local(message) else None
        if owner is None:
            return super().preferred_owner(key, message, spread)
        return owner if self._is_trusted(owner) else None

    def choose_for(self, call: Call[object], now_s: float) -> Endpoint:
        """Return the best endpoint for a call. Reads test a local owner that has failed, and so return to it."""
        key = call.key
        is_free = not (call.needs_first_owner or call.tried) and call.address is None
        if not (key and is_free and self._is_local(call.message)):
            return super().choose_for(call, now_s)
        owner = self._local_owner(key)
        if owner is None:
            return super().choose_for(call, now_s)
        if self._is_trusted(owner):
            return owner
        if self._offers.get(owner.node_id) is False:
            for member in (owner, *self._offering()[:1]):
                self.on_suspect(member, now_s)
            return super().choose_for(call, now_s)
        endpoint = self._choose_slowly((owner, *self._owners_of_key(key)), now_s, call.tried, call.repeatable)
        return self._around_slow(endpoint, key, call) if endpoint.is_slow else endpoint

    def choose_all(self, calls: Sequence[Call[object]], now_s: float) -> dict[Endpoint, list[Call[object]]]:
        """Give each call the endpoint that `choose_for` would, and return the calls of each endpoint."""
        if not self.reads_locally:
            return super().choose_all(calls, now_s)
        groups: dict[Endpoint, list[Call[object]]] = defaultdict(list)
        for call in calls:
            call.endpoint = self.choose_for(call, now_s)
            call.patient = False
            groups[call.endpoint].append(call)
        return groups

    def group_reads(self, keys: list[bytes], hot: Collection[int]) -> list[list[bytes]]:
        """Group keys by the owner that answers their plain reads. Leave out those whose owner is in doubt."""
        if not self.reads_locally or self.needs_first_owner():
            return self.group(keys, hot)
        groups: dict[Endpoint, list[bytes]] = defaultdict(list)
        elsewhere = []
        for key in keys:
            owner = self._local_owner(key)
            if owner is None:
                elsewhere.append(key)
            elif self._is_trusted(owner):
                groups[owner].append(key)
        return [*groups.values(), *self.group(elsewhere, hot)]

    def _is_local(self, message: list[Any]) -> bool:
        return self.reads_locally and is_read_at_one(message) and not self.needs_first_owner()

    def _local_owner(self, key: bytes) -> Endpoint | None:
        """Return a key's first owner in the zone, leaving out those for which writes do not wait."""
        if self.strong and namespace_of(key) in self.strong:
            return None
        try:
            owners = self._owners_of_key(key)
        except LookupError:  # another thread is changing the topology
            return None
        for owner in owners:
            if owner in self._in_zone and owner.alive and not owner.is_slow:
                return owner
        return None

    def _is_trusted(self, owner: Endpoint) -> bool:
        return owner.is_preferred and self._offers.get(owner.node_id) is not False

    def _offering(self) -> list[Endpoint]:
        """Return the live members that say that the cluster has local reads."""
        return [member for member in self._members if member.alive and self._offers.get(member.node_id)]

    def learn_reads(self, node_id: str, has_local_reads: object, hot: object) -> str | None:
        """Take from a node's topology where reads can go. Return a warning, at most once, if the zone has no effect."""
        was_local = self.reads_locally
        self._offers[node_id] = has_local_reads is True
        self._hot[node_id] = hot
        self.reads_locally = bool(self._in_zone and self._offering())
        for node in self._hot if self.reads_locally != was_local else (node_id,):
            self.on_hot(node, None if self.reads_locally else self._hot[node])  # spreading would leave the zone
        is_starting = has_local_reads is None
        has_effect = self.reads_locally or (
            has_local_reads is True and bool(self._in_zone)
        )  # even from a stopping node
        if has_effect or self._has_warned or is_starting:
            return None
        self._has_warned = True
        return f"reads do not stay in the zone {self.zone!r}: {self._obstacle()}"

    def _obstacle(self) -> str:
        assert self.table is not None
        if self._in_zone:
            return "local reads are off; start every node with --local-reads"
        zones = sorted(set(self._zones_in(self.table).values()) - {""})
        if not zones:
            return "the nodes have no zones; start them with --zone"
        more = ", ..." if len(zones) > _ZONES_SHOWN else ""
        return f"no node is in it; the nodes' zones are {', '.join(map(repr, zones[:_ZONES_SHOWN]))}{more}"

    def _zones_in(self, table: MemberTable) -> dict[Endpoint, str]:
        return {member: split_location(table.entries[name].zone)[0] for name, member in self._by_node.items()}

    def _members_changed(self, table: MemberTable) -> None:
        zones = self._zones_in(table)
        exact = {member for member, zone in zones.items() if zone == self.zone}
        in_any_case = {member for member, zone in zones.items() if zone.casefold() == self.zone.casefold()}
        self._in_zone = frozenset(exact or in_any_case)
        self._offers = {node: offers for node, offers in self._offers.items() if node in self._by_node}

    def _forget_cluster(self, keep: Endpoint | None = None) -> None:
        self.reads_locally = False
        self._offers = {}
        self._hot = {}
        super()._forget_cluster(keep)
