"""Warnings about a ring that cannot spare one machine or one zone."""

from dynacache.common.placement.identity import has_machine, split_location
from dynacache.common.placement.placement import Owners, Placement
from dynacache.common.placement.table import MemberTable
from dynacache.core.runtime.machines import MachineId, Machines
from dynacache.core.runtime.tally import required_answers
from dynacache.types import Level, NodeId


def zone_warning(table: MemberTable) -> str | None:
    """Return a warning if the ring has exactly two zones. One of them then holds most replicas of each key."""
    zones = {split_location(table.entries[node].zone)[0] for node in table.voters}
    if len(zones) != 2:
        return None
    return (
        "the ring has only two zones, so losing either can stop locks and conditional writes,"
        " and lose recent writes; add a third zone"
    )


def write_warning(placement: Placement, level: Level) -> str | None:
    """Return a warning if writes at a level stop with one machine. No level would help a ring of only one."""
    table = placement.table
    entries = [table.entries[node] for node in table.voters]
    machine_count = len({entry.zone if has_machine(entry.zone) else entry.node_id for entry in entries})
    has_spare_machine = machine_count > 2 and level == Level.QUORUM
    if machine_count < 2 or level == Level.ONE or has_spare_machine:
        return None
    machines = Machines.from_table(table)
    fallbacks = list(table.voters) if level == Level.QUORUM else []
    for owners in set(map(placement.owners, placement.partitions[0])):
        fewest = min((_replicas_left(machines, machines.of(each), owners, fallbacks) for each in owners), default=0)
        if fewest < required_answers(level, len(owners)):
            remedy = "add a third machine, or write" if level == Level.QUORUM else "write"
            return (
                f"writes at the default level, {level.name.lower()}, stop when one machine is down;"
                f" to keep them working, {remedy} at level `one` (coordination.default_write_level)"
            )
    return None


def _replicas_left(machines: Machines, lost: MachineId, owners: Owners, fallbacks: list[NodeId]) -> int:
    absent = [owner for owner in owners if machines.of(owner) == lost]
    candidates = [node for node in fallbacks if node not in owners and machines.of(node) != lost]
    usable = [node for node in candidates if machines.may_replace(node, absent[0], [owners], ())]
    return len(owners) - len(absent) + len(usable)
