"""Finds the partitions that a node gains with a new member table, whose replicas therefore are not complete.

An owned partition (in Old, Read or New) counts as gained if:

- The node did not own it before.
- Tables were skipped. While a node is partitioned, others may join and be removed again, so that it missed writes in
  between. Any member that may have been a full member meanwhile is assumed to be one, as are those that are leaving or
  being removed. A node owns less among more holders, so what it owns even then, it owned throughout.
- The node was only in New, received its data from the owner it was to displace, and now displaces another. Its replica
  can replace only that first owner in quorums.

Partitions of a replication factor that is new in this table are treated as if the factor had existed before, since it
may have for other nodes. They also count as gained if the node was only in New, or started empty after the factor was
created and so may have lost acknowledged writes.

In the model (``tests.sim.ring_model``), omitting any of these rules makes a quorum read miss an acknowledged write.
"""

import attrs
from pyroaring import BitMap

from dynacache.common.placement.placement import Placement, holders_of
from dynacache.common.placement.rendezvous import assign
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable
from dynacache.types import NodeId

_HOLDING = frozenset(
    {
        *(MemberState.JOINING, MemberState.SETTLING, MemberState.NORMAL),
        *(MemberState.LEAVING, MemberState.RETIRING, MemberState.REMOVING),
    }
)
_GONE = frozenset({MemberState.LEFT, MemberState.REMOVING, MemberState.REMOVED})
_NEVER_FULL = frozenset({MemberState.OUTSIDE, MemberState.JOINING, MemberState.SETTLING})
"""States that precede NORMAL."""


def gained(before: Placement, after: Placement, node_id: NodeId, memory_ms: int = 0) -> BitMap:
    """Return the partitions that ``node_id`` owns under ``after`` and has not owned continuously since ``before``.

    ``memory_ms`` is the hybrid millisecond in which this process started empty, or 0 if it has missed nothing.
    """
    owned = after.owned_by(node_id)
    unmet: list[int] = []
    created = dict(before.table.factors)
    fresh = [
        (factor, created_ms)
        for factor, created_ms in after.table.factors
        if created_ms < created.get(factor, created_ms + 1)
    ]
    if fresh:
        new_ones = [factor for factor, _ in fresh if factor not in created]
        if new_ones:
            before = Placement.from_table(attrs.evolve(before.table, factors=after.table.factors))
        for factor, created_ms in fresh:
            numbers = range(factor * after.partition_count, (factor + 1) * after.partition_count)
            forgot = created_ms < memory_ms
            unmet += [p for p in numbers if forgot or (factor in new_ones and node_id not in before.old(p))]
    kept = (owned & before.owned_by(node_id)) - BitMap(unmet)
    hidden = _possibly_full(before.table, after.table)
    if hidden:
        kept &= _owned_at_least(after.table, hidden, node_id)
    if before.in_transition:
        kept -= BitMap(partition for partition in kept if _replaces_another_owner(before, after, partition, node_id))
    return owned - kept


def _replaces_another_owner(before: Placement, after: Placement, partition: int, node_id: NodeId) -> bool:
    """Return whether a replica that was transferred for New now replaces a different owner."""
    old = before.old(partition)
    if node_id in old:
        return False
    new = frozenset(before.new(partition))
    old_now = frozenset(after.old(partition))
    if node_id in old_now:
        return old_now != new
    return (frozenset(old), new) != (old_now, frozenset(after.new(partition)))


def _owned_at_least(table: MemberTable, imagined: frozenset[NodeId], node_id: NodeId) -> BitMap:
    """Return what a node would own in Old if it and ``imagined`` were full members too."""
    holders = holders_of(table, imagined | {node_id})
    count = table.partition_count
    owned = BitMap()
    for number, factor in ((0, table.replication_factor), *((factor, factor) for factor, _ in table.factors)):
        owners_by_place = assign(holders, count, factor).owners
        owned.update(number * count + place for place, owners in enumerate(owners_by_place) if node_id in owners)
    return owned


def _possibly_full(before: MemberTable, after: MemberTable) -> frozenset[NodeId]:
    """Return the nodes that may have been full members in tables between these two."""
    pairs = [(node_id, before.entries.get(node_id), entry) for node_id, entry in after.entries.items()]
    changed = sum(_ring_state(old) is not _ring_state(new) for _, old, new in pairs)
    return frozenset(node_id for node_id, old, new in pairs if _may_have_been_full(old, new, alone=changed == 1))


def _ring_state(entry: MemberEntry | None) -> MemberState | None:
    return entry.state if entry is not None and entry.state in _HOLDING else None


def _may_have_been_full(before: MemberEntry | None, after: MemberEntry, *, alone: bool) -> bool:
    """``alone`` means that no other member's state differs, so the order of changes is known."""
    if before is None:
        return after.state not in _NEVER_FULL
    if before == after:
        return False
    if before.place != after.place:
        is_next = before.state in _GONE and after.place == before.place + 1
        return not (is_next and after.state in _NEVER_FULL)
    if after.state in _NEVER_FULL:
        return False
    same = before.state is after.state
    if after.removal >= 2 > before.removal:
        # Removed while SETTLING, it may have become NORMAL unnoticed.
        one_step = before.version == after.version and after.written is not MemberState.SETTLING
    else:
        # It became NORMAL before we heard of it, possibly before another change that we know of.
        one_step = after.version - before.version <= 1 and before.state not in _NEVER_FULL
    return not (one_step and (alone or same))
