"""Which nodes fail together, because they are workers of one machine.

Two rules follow from that:

- A quorum spans machines. A fallback node counts only if no other counted replica can be on its machine.
- A worker on the same machine is no witness. Its answers do not show that a node is connected or current, or that
  its clock is right.

A node that names no machine is its own. So is each node of a ring that has only one machine.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence

import attrs

from dynacache.common.placement.identity import has_machine
from dynacache.common.placement.table import NOT_IN_RING, MemberTable
from dynacache.types import NodeId

MachineId = str


@attrs.frozen
class Machines:
    """The machine of each node in one member table."""

    _named: Mapping[NodeId, MachineId]

    @classmethod
    def from_table(cls, table: MemberTable) -> "Machines":
        """Read the machines that the members name."""
        entries = table.entries.values()
        machines = cls({entry.node_id: entry.zone for entry in entries if has_machine(entry.zone)})
        ring = (entry.node_id for entry in entries if entry.state not in NOT_IN_RING)
        return machines if machines.count(ring) > 1 else cls({})

    def of(self, node_id: NodeId) -> MachineId:
        """Return a node's machine."""
        return self._named.get(node_id, node_id)

    def count(self, nodes: Iterable[NodeId]) -> int:
        """Return on how many machines these nodes run."""
        return len(set(map(self.of, nodes)))

    def may_replace(
        self, node_id: NodeId, owner: NodeId, owner_sets: Sequence[Collection[NodeId]], fallbacks: Iterable[NodeId]
    ) -> bool:
        """Return whether a node may be the fallback node for an owner, beside the ``fallbacks`` of the same request.

        Another owner's machine is ruled out even if that owner seems unreachable, because its answer may still arrive.
        Any node will do where there are too few machines to keep the owners apart.
        """
        counted = {*fallbacks}.union(*owner_sets) - {owner}
        if self.of(node_id) not in map(self.of, counted):
            return True
        return any(self.count(owners) < len(owners) for owners in owner_sets)
