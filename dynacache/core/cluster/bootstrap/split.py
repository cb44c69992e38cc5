"""Detects that a cluster has split in two, and decides which side gives way.

Founders that all restart without their data can create a new cluster while a later member still runs in the old one.
The two states are never merged, because each lacks the other's deletes and invalidations. The old side is *replaced*.

Nodes learn of each other from the bootstrap requests that they send to members without a link. Both sides apply the
same rule to the same two bootstrap records, and a cluster replaces only an older one, so at most one side gives way.
"""

import attrs

from dynacache.common.placement.table import NOT_IN_RING, MemberTable
from dynacache.core.cluster.bootstrap.messages import Known
from dynacache.types import NodeId

FORGET_AFTER_S = 60.0
"""A node of the other side that is silent for this long counts as stopped, unless it has replaced this side."""


@attrs.frozen
class _Sighting:
    cluster_id: bytes
    has_replaced: bool
    seen_s: float


@attrs.define(eq=False)
class Split:
    """The nodes that answer for another cluster although one of the two sides has the other in its ring."""

    others: dict[NodeId, _Sighting] = attrs.field(factory=dict)

    @property
    def successor(self) -> bytes | None:
        """The id of the cluster that has replaced this node's."""
        return next((each.cluster_id for each in self.others.values() if each.has_replaced), None)

    def meet(self, now_s: float, own: Known, other: Known) -> bool:
        """Record a node of another cluster, and return whether that cluster has replaced this node's."""
        if not (_is_owner_in(own.table, other) or _is_owner_in(other.table, own)):
            return False
        has_replaced = _replaces(other, own)
        self.others[other.node_id] = _Sighting(other.record.cluster_id, has_replaced, now_s)
        return has_replaced

    def forget(self, now_s: float, table: MemberTable, connected: frozenset[NodeId]) -> None:
        """Drop the nodes that are on this side again, or gone."""
        for name, each in list(self.others.items()):
            entry = table.entries.get(name)
            is_awaited = each.has_replaced and entry is not None and entry.state not in NOT_IN_RING
            if name in connected or not (is_awaited or now_s - each.seen_s < FORGET_AFTER_S):
                del self.others[name]


def _is_owner_in(table: MemberTable, node: Known) -> bool:
    """Return whether a table has this node in its ring, at the address that the node has now."""
    entry = table.entries.get(node.node_id)
    own = node.table.entries.get(node.node_id)
    if entry is None or own is None or entry.state in NOT_IN_RING:
        return False
    return (entry.host, entry.port) == (own.host, own.port)


def _replaces(new: Known, old: Known) -> bool:
    """A cluster replaces an older one that had the same founders, or of whose ring its founders are the majority.

    So one node that is started with ``founders=1`` by mistake replaces nothing. Nor does a sole founder that is still
    alone, because it returns to its former cluster.
    """
    if len(new.table.entries) == 1 or _founded(new) <= _founded(old):
        return False
    founders = {name for name, _ in new.record.founders}
    ring = {name for name, entry in old.table.entries.items() if entry.state not in NOT_IN_RING}
    return founders == {name for name, _ in old.record.founders} or 2 * len(founders & ring) > len(ring)


def _founded(known: Known) -> tuple[int, bytes]:
    """Order clusters by when they were founded. An incarnation begins with the time of its start."""
    return max(incarnation for _, incarnation in known.record.founders), known.record.cluster_id
