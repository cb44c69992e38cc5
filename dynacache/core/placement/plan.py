"""Predicts what a membership change would move.

Changes already in progress count as finished, both before and after, so a plan shows only what its own changes add. It
also gives the minimum that could move. Rendezvous hashing normally comes within a few percent of that, and a change of
zones or weights that does not should be visible.
"""

import enum
from collections import Counter
from collections.abc import Sequence

import attrs

from dynacache.common.placement.identity import split_location
from dynacache.common.placement.placement import BalanceFigures, Placement
from dynacache.common.placement.table import MAX_WEIGHT, MemberEntry, MemberState, MemberTable
from dynacache.errors import InvalidRequest
from dynacache.types import NodeId

_FEWEST_PARTITIONS_PER_NODE = 32
"""With this many, the fullest node holds 1.3 to 1.5 times the mean."""
_COMING = frozenset({MemberState.JOINING, MemberState.SETTLING})
_GOING = frozenset({MemberState.LEAVING, MemberState.RETIRING, MemberState.REMOVING})


class ChangeKind(enum.Enum):
    """What happens to a member."""

    JOIN = "join"
    LEAVE = "leave"
    REMOVE = "remove"


@attrs.frozen
class PlannedChange:
    """One member's change. Zone and weight apply to a joining node that is not in the table yet."""

    kind: ChangeKind
    node_id: NodeId
    zone: str = ""
    weight: int = 1


@attrs.frozen
class NodeShare:
    """Partitions of one member, before and after."""

    node_id: NodeId
    before: int
    after: int
    gained: int
    lost: int
    before_by_factor: Counter[int]
    """By replication factor, with 0 for the cluster's."""
    gained_by_factor: Counter[int]


@attrs.frozen
class Plan:
    """What a change would do."""

    shares: tuple[NodeShare, ...]
    """One per member before or after, sorted by node id."""
    moved_copies: int
    """Partition replicas that move to a new owner."""
    all_copies: int
    """Partition replicas after the change."""
    ideal_moved_copies: float
    """The minimum, if shares follow weights: what joining members must hold, or departing ones held."""
    most_owners_changed: int
    """The most owners that one partition loses. One member's change replaces at most one."""
    balance_before: BalanceFigures
    balance_after: BalanceFigures
    zone_violations_before: int
    """Partitions with more replicas in one zone than the cap."""
    zone_violations_after: int
    partition_warning: str | None
    """Set if the cluster would have too few partitions to load its nodes evenly."""
    capacity_warning: str | None
    """Set if members join, but the fullest one keeps all its partitions."""

    @property
    def moved_share(self) -> float:
        """The fraction of replicas that move."""
        return self.moved_copies / self.all_copies if self.all_copies else 0.0

    @property
    def moved_over_ideal(self) -> float:
        """1.0 if only the minimum moves, and 0.0 if nothing has to."""
        return self.moved_copies / self.ideal_moved_copies if self.ideal_moved_copies else 0.0


def plan(table: MemberTable, changes: Sequence[PlannedChange]) -> Plan:
    """Return what these changes would move. Raises ``InvalidRequest`` for an impossible change."""
    now = _at_rest(table)
    then = now
    for change in changes:
        then = then.with_entry(_changed(then, change))
    before = Placement.from_table(now)
    after = Placement.from_table(then)
    names = sorted({node_id for owners in _both(before, after) for node_id in owners} | _members(now) | _members(then))
    shares = tuple(_share(before, after, node_id) for node_id in names)
    pairs = zip(before.owners_by_partition, after.owners_by_partition, strict=True)
    return Plan(
        shares=shares,
        moved_copies=sum(share.gained for share in shares),
        all_copies=sum(share.after for share in shares),
        ideal_moved_copies=_ideal(before, after, now, then),
        most_owners_changed=max(len(set(old) - set(new)) for old, new in pairs),
        balance_before=before.balance(),
        balance_after=after.balance(),
        zone_violations_before=before.zone_violations,
        zone_violations_after=after.zone_violations,
        partition_warning=_partition_warning(then),
        capacity_warning=_capacity_warning(before, after, now) if _members(now) < _members(then) else None,
    )


def _partition_warning(table: MemberTable) -> str | None:
    node_count = len(_members(table))
    suited_count = max(table.partition_count // _FEWEST_PARTITIONS_PER_NODE, table.replication_factor)
    if node_count <= suited_count:
        return None
    return (
        f"warning: {table.partition_count} partitions suit up to {suited_count} nodes, so {node_count} will be loaded"
        " unevenly; use larger nodes, or restore a backup into a new cluster with a higher cluster.partition_count"
    )


def _capacity_warning(before: Placement, after: Placement, table: MemberTable) -> str | None:
    """The fullest node decides how much fits. Only the partitions of the cluster's replication factor count here."""
    count = table.partition_count
    had = Counter(node_id for owners in before.owners_by_partition[:count] for node_id in owners)
    has = Counter(node_id for owners in after.owners_by_partition[:count] for node_id in owners)
    fullest_before, fullest_after = (
        max(copies[node_id] / table.entries[node_id].weight for node_id in had) for copies in (had, has)
    )
    if fullest_after < fullest_before:
        return None
    zone_of = {node_id: split_location(table.entries[node_id].zone)[0] for node_id in had}
    relieved = {zone_of[node_id] for node_id in had if has[node_id] < had[node_id]}
    zones = sorted(set(zone_of.values()) - relieved - {""})
    if relieved and zones:
        named = f"zone {zones[0]}" if len(zones) == 1 else f"zones {', '.join(zones[:-1])} and {zones[-1]}"
        return f"this adds no capacity: the nodes of {named} hold as many keys as before; add nodes to every zone"
    return "this adds no capacity: the fullest node holds as many keys as before"


def _at_rest(table: MemberTable) -> MemberTable:
    """Return the table as it will be after all changes in progress."""
    entries = []
    for entry in table.entries.values():
        if entry.state in _GOING or entry.removal:
            entries.append(attrs.evolve(entry, state=MemberState.LEFT, condemned=False, removed_from=None))
        elif entry.state in _COMING:
            entries.append(attrs.evolve(entry, state=MemberState.NORMAL))
        else:
            entries.append(entry)
    return attrs.evolve(table, entries={entry.node_id: entry for entry in entries})


def _changed(table: MemberTable, change: PlannedChange) -> MemberEntry:
    known = table.entries.get(change.node_id)
    is_member = known is not None and known.state is MemberState.NORMAL
    if change.kind is ChangeKind.JOIN:
        if is_member:
            raise InvalidRequest(f"plan: {change.node_id} is already a member")
        if not 1 <= change.weight <= MAX_WEIGHT:
            raise InvalidRequest(f"plan: weight: got {change.weight}, expected 1 to {MAX_WEIGHT}")
        zone, weight = (change.zone, change.weight) if known is None else (known.zone, known.weight)
        place = 0 if known is None else known.place + 1
        return MemberEntry(change.node_id, 0, 0, MemberState.NORMAL, zone, weight, "-", 1, place=place)
    if known is None or not is_member:
        members = ", ".join(sorted(_members(table)))
        raise InvalidRequest(f"plan: {change.kind.value}: got {change.node_id!r}, expected one of {members}")
    return attrs.evolve(known, state=MemberState.LEFT, place=known.place + 1)


def _members(table: MemberTable) -> set[NodeId]:
    return {entry.node_id for entry in table.entries.values() if entry.state is MemberState.NORMAL}


def _both(before: Placement, after: Placement) -> tuple[tuple[NodeId, ...], ...]:
    return before.owners_by_partition + after.owners_by_partition


def _share(before: Placement, after: Placement, node_id: NodeId) -> NodeShare:
    had = before.owned_by(node_id)
    has = after.owned_by(node_id)
    by_factor = (Counter(partition // before.partition_count for partition in each) for each in (had, has - had))
    return NodeShare(node_id, len(had), len(has), len(has - had), len(had - has), *by_factor)


def _ideal(before: Placement, after: Placement, now: MemberTable, then: MemberTable) -> float:
    """Return the larger of what joining members must hold by weight and what departing ones must hand over."""
    come = _members(then) - _members(now)
    go = _members(now) - _members(then)
    copies = sum(len(owners) for owners in after.owners_by_partition)
    weight = sum(then.entries[node_id].weight for node_id in _members(then))
    must_come = copies * sum(then.entries[node_id].weight for node_id in come) / weight if weight else 0.0
    fewer = sum(len(owners) for owners in before.owners_by_partition) - copies
    must_go = sum(len(before.owned_by(node_id)) for node_id in go) - max(0, fewer)
    return max(must_come, float(must_go))
