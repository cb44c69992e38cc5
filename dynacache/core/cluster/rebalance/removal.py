"""Removes dead members, on request or after a timeout.

Only a member that is considered dead is condemned. It becomes REMOVING once a majority of the other voters have
confirmed that and no conflicting change, and REMOVED once the rest of Old cannot form a quorum. Any node may write
these steps, since all write the same. A member that dies while joining or leaving is removed too, because it would
block every other change.

Removal cannot be immediate. The member may only be partitioned, along with an owner and a reader that know nothing of
the removal and would miss later writes (model mutations ``removed_at_once`` and ``early_removed``).

Two sides of a network partition may condemn each other until no voter is left. Once all ring members have confirmed
this stalemate, and so are alive, the one whose removal is least advanced reinstates itself with a new membership and
decides alone. The others are removed and rejoin.

Without enough live members no removal can finish (``why_stuck``). An operator may then ``force`` it, which skips the
confirmations and can lose acknowledged writes.

A member that never joined owns nothing and needs no confirmation. It is marked LEFT without a new version, so that any
step of its own that this node has not heard of wins the merge.

Time during which this node was paused does not count as downtime. All nodes may have been suspended together, and one
removed on waking could drop the last replica of a write.
"""

from collections.abc import Sequence
from typing import Protocol

import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberEntry, MemberState, MemberTable
from dynacache.config.cluster import ClusterConfig
from dynacache.core.cluster.rebalance.confirmations import Confirmations
from dynacache.core.placement.ring_rules import (
    IN_RING,
    TRANSITIONS,
    blocking,
    enough_know,
    has_majority,
    reprieved,
    sets_of,
)
from dynacache.core.repair.ports import RepairPort
from dynacache.errors import InvalidRequest
from dynacache.types import NodeId

_TAKE_OVER_S = 5.0
"""After a removal has stalled for this long, any voter advances it, not only the first live one."""
_LONGEST_TICK_S = 2.0
"""At most this much of the time between two ticks counts as downtime."""


class Ring(Protocol):
    """The node's member table and the liveness of its members."""

    @property
    def table(self) -> MemberTable:
        """The current table."""
        ...

    @property
    def wants_to_join(self) -> bool:
        """Whether this node joins the ring without being asked to."""
        ...

    def write_entry(self, entry: MemberEntry) -> None:
        """Merge an entry into the table and announce it."""
        ...

    def liveness(self, node_id: NodeId) -> str:
        """Return "alive", "suspect", "dead" or "stopped"."""
        ...


@attrs.define(eq=False)
class Removals:
    """Starts and advances removals."""

    port: RepairPort
    ring: Ring
    settings: ClusterConfig
    confirmations: Confirmations
    begun: int = 0
    finished: int = 0
    _down_since_s: dict[NodeId, float] = attrs.field(factory=dict)
    """When each member went down, shifted by this node's own pauses."""
    _ticked_s: float | None = None
    _unchanged_since: dict[NodeId, tuple[MemberEntry, float]] = attrs.field(factory=dict)

    def request(self, node_id: NodeId) -> None:
        """Start removing a dead member, unless that has begun. Raises ``InvalidRequest``."""
        entry = self.removable(node_id)
        if entry.state is MemberState.OUTSIDE:
            self.port.note("ring.removed", "warning", node=node_id)
            self.ring.write_entry(attrs.evolve(entry, state=MemberState.LEFT))
        elif entry.state in IN_RING and not entry.removal:
            self._condemn(entry, "asked for")

    def removable(self, node_id: NodeId) -> MemberEntry:
        """Return the entry of a member that may be removed, is being removed or is gone. Raises ``InvalidRequest``."""
        entry = self.ring.table.entries.get(node_id)
        if entry is None:
            raise InvalidRequest(f"remove: got {node_id!r}, expected one of {', '.join(self.ring.table.entries)}")
        if entry.removal or entry.state is MemberState.LEFT:
            return entry
        liveness = self.ring.liveness(node_id)
        if node_id == self.port.node_id or liveness not in ("dead", "stopped"):
            raise InvalidRequest(f"remove: {node_id} is {liveness}, only a dead or stopped member can be removed")
        if self.ring.table.voters == (node_id,):
            raise InvalidRequest(f"remove: {node_id} is the last member of the ring; no node could take over its data")
        return entry

    def why_stuck(self, node_ids: Sequence[NodeId]) -> str | None:
        """Return the cause and the remedy if the live members are too few to confirm the removal of these."""
        table = self.ring.table
        ring = [name for name, entry in table.entries.items() if entry.state in IN_RING]
        down = [name for name in ring if self._is_down(name)]
        live = set(ring).difference(down)
        pending = [name for name in node_ids if name in down]
        if not pending:
            return None
        voting = [name for name in table.voters if name not in pending]
        is_confirmed = has_majority(live, voting) or all(table.entries[name].removal > 1 for name in pending)
        for name in pending:
            table = table.with_entry(table.entries[name].at_removal(2))
        placement = self.port.placement if table is self.ring.table else Placement.from_table(table)
        if is_confirmed and all(enough_know(sets_of(placement, name), live) for name in pending):
            return None
        return (
            f"too few replicas are left to confirm the removal (down: {', '.join(down)}); bring a node back, or run"
            f" `dynacache cluster remove {' '.join(down)} --accept-data-loss` if they are gone for good"
        )

    def force(self, node_ids: Sequence[NodeId]) -> dict[str, int]:
        """Remove members without confirmations, and count the partitions that may lose data.

        This node starts a new membership, which cancels any removal of itself. If both sides of a network partition are
        forced, the ring therefore still has members when they meet. Raises ``InvalidRequest``.
        """
        table = self.ring.table
        placement = self.port.placement
        own = table.entries[self.port.node_id]
        if own.node_id not in table.voters:
            raise InvalidRequest(f"remove: {own.node_id} is not a full member of the ring; ask one that is")
        if live := [name for name in node_ids if not self._is_down(name)]:
            raise InvalidRequest(f"remove: {live[0]} is running, only a dead or stopped member can be removed")
        replicas = [owners for owners in placement.owners_by_partition if owners]
        gone = [(sum(name in node_ids for name in owners), len(owners)) for owners in replicas]
        loss = {
            "partitions": len(replicas),
            "partitions_lost": sum(count == size for count, size in gone),
            "partitions_without_quorum": sum(size // 2 < count < size for count, size in gone),
        }
        self.port.note("ring.forced", "error", nodes=list(node_ids), **loss)
        for name in node_ids:
            self.ring.write_entry(table.entries[name].at_removal(3))
        self.ring.write_entry(attrs.evolve(own, place=own.place + 1, version=own.version + 1))
        return loss

    def down_for_s(self, node_id: NodeId) -> float:
        """Return how long a member has been dead or stopped, or 0.0."""
        return self.port.now_s - self._down_since_s.get(node_id, self.port.now_s)

    def tick(self) -> None:
        """Condemn members that have been down for too long, and advance removals."""
        table = self.ring.table
        self._watch(table)
        if not self._down_since_s and not self.confirmations.removals:
            return
        leader = self._leads(table)
        if leader and (self.settings.auto_remove_after_s or self.settings.join_undo_after_s):
            self._condemn_overdue(table)
        for node_id, (entry, known) in list(self.confirmations.removals.items()):
            if node_id != self.port.node_id and (leader or self._is_stalled(entry)):
                self._advance(entry, known)
        self._end_stalemate()

    def needs_confirmations(self) -> bool:
        """Return whether this node may write the next step of a removal. The others need not ask every member."""
        entries = [entry for entry, _ in self.confirmations.removals.values()]
        if not entries:
            return False
        return bool(self.confirmations.stalemate) or self._leads(self.ring.table) or any(map(self._is_stalled, entries))

    def _end_stalemate(self) -> None:
        """Reinstate this node if all members have confirmed a stalemate and it is the chosen one."""
        members = self.confirmations.stalemate
        if not members or not self.confirmations.stalled.issuperset(entry.node_id for entry in members):
            return
        entry = reprieved(members)
        if entry.node_id == self.port.node_id:
            self.port.note("ring.reprieved", "warning", removal=entry.removal)
            freed = attrs.evolve(entry.at_removal(0), place=entry.place + 1, version=entry.version + 1)
            self.ring.write_entry(freed)

    def _watch(self, table: MemberTable) -> None:
        now_s = self.port.now_s
        own = self.port.node_id
        paused_s = 0.0 if self._ticked_s is None else max(0.0, now_s - self._ticked_s - _LONGEST_TICK_S)
        self._ticked_s = now_s
        down = [
            entry.node_id
            for entry in table.entries.values()
            if entry.node_id != own and entry.state in IN_RING and self._is_down(entry.node_id)
        ]
        known = self._down_since_s
        self._down_since_s = {each: known[each] + paused_s if each in known else now_s for each in down}
        for node_id, (entry, _) in self.confirmations.removals.items():
            if self._unchanged_since.get(node_id, (None, 0.0))[0] != entry:
                self._unchanged_since[node_id] = (entry, now_s)
        for node_id in [node_id for node_id in self._unchanged_since if node_id not in self.confirmations.removals]:
            del self._unchanged_since[node_id]

    def _is_down(self, node_id: NodeId) -> bool:
        return self.ring.liveness(node_id) in ("dead", "stopped")

    def _leads(self, table: MemberTable) -> bool:
        """Return whether this node is the first live voter."""
        live = (node_id for node_id in table.voters if node_id == self.port.node_id or not self._is_down(node_id))
        return next(live, None) == self.port.node_id

    def _is_stalled(self, entry: MemberEntry) -> bool:
        _, since_s = self._unchanged_since.get(entry.node_id, (entry, self.port.now_s))
        return self.port.now_s - since_s >= _TAKE_OVER_S and self.port.node_id in self.ring.table.voters

    def _condemn_overdue(self, table: MemberTable) -> None:
        """Requires a reachable majority of the voters, so that a minority never removes the rest.

        An isolated node declares its peers dead one by one, so those that it only suspects must not count.
        """
        voting = table.voters
        live = [node_id for node_id in voting if node_id not in self._down_since_s]
        reached = [node_id for node_id in live if node_id == self.port.node_id or self.port.is_up(node_id)]
        if not has_majority(reached, voting):
            return
        for node_id, since_s in sorted(self._down_since_s.items()):
            entry = table.entries[node_id]
            changing = entry.state in TRANSITIONS
            after_s = self.settings.join_undo_after_s if changing else self.settings.auto_remove_after_s
            if entry.removal or not after_s or self.port.now_s - since_s < after_s:
                continue
            if self.port.is_up(node_id):
                continue  # after a restart, a member counts as dead until gossip reports it
            if changing or not blocking(table, node_id):
                self._condemn(entry, f"down for {after_s:.0f} s")
                return

    def _condemn(self, entry: MemberEntry, reason: str) -> None:
        self.begun += 1
        state = entry.state.name.lower()
        self.port.note("ring.condemned", "warning", node=entry.node_id, state=state, reason=reason)
        self.ring.write_entry(entry.at_removal(1))

    def _advance(self, entry: MemberEntry, known: set[NodeId]) -> None:
        """Write the next removal level if enough members have confirmed this one."""
        if entry.removal == 1:
            if not has_majority(known, self.ring.table.voters):
                return
        elif not enough_know(self._old_sets(entry), known):
            return
        following = entry.at_removal(entry.removal + 1)
        self.finished += following.state is MemberState.REMOVED
        self.port.note(f"ring.{following.state.name.lower()}", "warning", node=entry.node_id)
        self.ring.write_entry(following)

    def _old_sets(self, entry: MemberEntry) -> list[tuple[NodeId, ...]]:
        return sets_of(self.port.placement, entry.node_id)
