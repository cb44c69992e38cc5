"""The rules of ring changes, as pure functions of a member table.

At most one change of the Read owners takes effect at a time. A change is first announced in the table (JOINING, LEAVING
or condemned), which moves no reads. It proceeds once a majority of the voters have confirmed a table that holds it and
no conflicting change. Two majorities share a voter, whose table only grows, so the later change has seen the earlier
one.

Gossip alone is not enough. Concurrent joins and removals break quorum reads in the model (``tests.sim.ring_model``,
mutation ``no_claims``), and a minority could remove the majority.
"""

from collections.abc import Collection, Iterable

from dynacache.common.placement.placement import Owners, Placement
from dynacache.common.placement.table import VOTING, MemberEntry, MemberState, MemberTable
from dynacache.types import NodeId

TRANSITIONS = frozenset({MemberState.JOINING, MemberState.SETTLING, MemberState.LEAVING, MemberState.RETIRING})
IN_RING = TRANSITIONS | {MemberState.NORMAL, MemberState.REMOVING}
"""States of members that own partitions."""
_LATE = frozenset({MemberState.SETTLING, MemberState.RETIRING})


def blocking(table: MemberTable, node_id: NodeId) -> list[MemberEntry]:
    """Return the other members that are joining, leaving or being removed."""
    return [
        entry
        for entry in table.entries.values()
        if entry.node_id != node_id
        and (entry.state in TRANSITIONS or entry.state is MemberState.REMOVING or entry.removal == 1)
    ]


def yields_to(table: MemberTable, own: MemberEntry) -> MemberEntry | None:
    """Return the change that has priority over our pending one, or None.

    That is a removal, a change already in effect, or the change of a node with a lower (generation, id).
    """
    for entry in blocking(table, own.node_id):
        if entry.removal or entry.state in _LATE:
            return entry
        if (entry.generation, entry.node_id) < (own.generation, own.node_id):
            return entry
    return None


def stalemate(table: MemberTable) -> tuple[MemberEntry, ...]:
    """Return all ring members if every possible voter is condemned, and otherwise nothing.

    No change can proceed then. It happens when the two sides of a network partition condemn each other.
    """
    members = tuple(entry for entry in table.entries.values() if entry.state in IN_RING)
    if table.voters or not any(entry.removal and entry.written in VOTING for entry in members):
        return ()
    return members


def reprieved(members: Iterable[MemberEntry]) -> MemberEntry:
    """Return the member to reinstate in a stalemate: the one whose removal is least advanced, then the lowest id."""
    return min(
        (entry for entry in members if entry.removal and entry.written in VOTING),
        key=lambda entry: (entry.removal, entry.written is not MemberState.NORMAL, entry.node_id),
    )


def has_majority(known: Collection[NodeId], voting: Collection[NodeId]) -> bool:
    """Return whether more than half of ``voting`` are in ``known``."""
    return 2 * sum(node_id in known for node_id in voting) > len(voting)


def witnesses(replication_factor: int, owners: int) -> int:
    """Return N - W + 1, the number of owners that overlaps every past write quorum.

    With fewer than N owners left, an old write may be on only one of them, so the number is not scaled down.
    """
    return min(replication_factor - replication_factor // 2, owners)


def sets_of(placement: Placement, changed: NodeId) -> list[Owners]:
    """Return the distinct Old sets of the partitions that ``changed`` affects, sorted."""
    if not placement.in_transition:
        return []
    pairs = zip(placement.old_owners_by_partition, placement.write_owners_by_partition, strict=True)
    return sorted({tuple(sorted(old)) for old, union in pairs if changed in union})


def enough_know(old_sets: Iterable[Owners], known: Collection[NodeId]) -> bool:
    """Return whether so many of each set know of a change that the rest cannot form a quorum."""
    return all(sum(node_id in known for node_id in old) >= len(old) - len(old) // 2 for old in old_sets)


def removal_may_count(table: MemberTable, entry: MemberEntry) -> bool:
    """Return whether a voter that holds ``table`` counts towards the removal of ``entry``.

    No other change may be pending, except for members that are only condemned. One that was condemned while JOINING
    goes first, since its removal alters Old.
    """
    joining = entry.written is MemberState.JOINING
    return all(
        other.removal == 1 and (joining or other.written is not MemberState.JOINING)
        for other in blocking(table, entry.node_id)
    )
