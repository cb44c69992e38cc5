"""Whether writes at the default level survive the loss of one machine. On two nodes, for example, they do not."""

from dynacache.cluster.placement.identity import has_machine
from dynacache.cluster.placement.placement import Owners, Placement
from dynacache.runtime.machines import MachineId, Machines
from dynacache.runtime.tally import required_answers
from dynacache.types import Level, NodeId


def write_warning(placement: Placement, level: Level) -> str | None:
    """Return a warning if they do not. No level would help a single machine, so it gets none."""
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
