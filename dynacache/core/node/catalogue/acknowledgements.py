"""Counts the acknowledgements of a catalogue change.

``one``: this node has it. ``quorum`` and ``strict_quorum``: a write quorum of every replica set of the namespaces
concerned has it, so every quorum read meets a node that does. ``all``: every member has it. A change that misses its
consistency level is kept and continues to spread, so its error is an uncertain one.

For an invalidation, ``quorum`` is sloppy, as it is for a delete: it is also enough that only lost members lack the
change, if the others span two machines. The lost members pull it when they return.

Only a node with the same member table counts. Otherwise a node that gains a partition under a table unknown here could
receive it from a node that lacks the change, and serve it without ever asking one that has it.
"""

from collections.abc import Callable, Iterator
from typing import Final

import attrs

from dynacache.common.placement.placement import Placement
from dynacache.common.versioning.hybrid_clock import HybridClock
from dynacache.common.wire.positions import CLOCK_AT
from dynacache.core.events import ConnectionId, Message
from dynacache.core.node.peers.members import GONE, Members
from dynacache.core.runtime.in_flight import Pending
from dynacache.core.runtime.tally import required_answers
from dynacache.errors import DynacacheError, TimedOut
from dynacache.types import Level, NodeId

OPTIONAL_WAIT_MS: Final = 100
"""How long an invalidation waits for a reachable peer that its consistency level does not need."""
_RESEND_LIMIT: Final = 16
_NAMES_IN_ERROR: Final = 4

Finished = Callable[[DynacacheError | None], None]
"""A callback that receives None after a success, or else the error."""


@attrs.define(eq=False)
class CatalogueChange(Pending):
    """A change made on this node that waits for its consistency level. ``finished`` is called exactly once."""

    levels: "LevelCheck"
    level: int
    finished: Finished
    factors: frozenset[int] = frozenset({0})
    """The replication factors of the namespaces concerned; 0 is the cluster's."""
    clock: HybridClock | None = None
    """If given, an acknowledgement counts only if this clock has accepted its timestamp."""
    awaited: frozenset[NodeId] = frozenset()
    """Peers to wait for even after the level is reached, until ``slow`` is called."""
    patience_ms: int = OPTIONAL_WAIT_MS
    """When ``slow`` is called."""
    is_sloppy: bool = False
    """It is an invalidation at ``quorum``."""
    send: Callable[[tuple[ConnectionId, ...]], None] = attrs.field(default=lambda connections: None)
    waiting: dict[ConnectionId, NodeId] = attrs.field(factory=dict)
    acknowledged: set[NodeId] = attrs.field(factory=set)
    request_id: int = 0
    resends: int = 0
    is_finished: bool = False

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Count an acknowledgement."""
        node_id = self.waiting.pop(connection, None)
        if node_id is not None and self._accepts_clock(message):
            self.acknowledged.add(node_id)
        return self.step()

    def lost(self, connection: ConnectionId) -> bool:
        """Stop waiting for a closed connection."""
        if connection not in self.waiting:
            return False
        del self.waiting[connection]
        return self.step()

    def slow(self) -> None:
        """Wait only for the consistency level from now on."""
        self.awaited = frozenset()
        self.step()

    def refused(self, connection: ConnectionId) -> bool:
        """Resend to a node that had another member table, a limited number of times."""
        if connection not in self.waiting or self.resends >= _RESEND_LIMIT:
            return False
        self.resends += 1
        self.send((connection,))
        return True

    def overdue(self) -> None:
        """Stop waiting."""
        self.waiting.clear()
        self.step()

    def step(self) -> bool:
        """Finish if the level is reached or can no longer be. Return True if no reply is outstanding."""
        if not self.is_finished and self.awaited.isdisjoint(self.waiting.values()):
            lacking = self._lacking(self.acknowledged)
            if lacking is None and self._depends_on_slow_disk():
                if not self.waiting:
                    self.levels.members.turn.sync_waiters.add_vote(self)
            elif lacking is None:
                self._finish(None)
            elif not self.waiting:
                self._finish(self._timeout_error(lacking))
        return not self.waiting

    def _depends_on_slow_disk(self) -> bool:
        members = self.levels.members
        if not members.turn.state.disk_is_slow or self.clock is not None:  # a poll of the clocks stores nothing
            return False
        return self._lacking(self.acknowledged - {members.cluster.node_id}) is not None

    def _lacking(self, acknowledged: set[NodeId]) -> list[NodeId] | None:
        lacking = self.levels.lacking(self.level, acknowledged, self.factors)
        if lacking and self.is_sloppy and self.levels.is_sloppy_quorum(lacking):
            return None
        return lacking

    def is_awaited(self) -> bool:
        """Return whether ``finished`` has yet to be called."""
        return not self.is_finished

    def settle(self, *, is_synced: bool) -> None:
        """Finish a change that has waited for this node's disk."""
        if not self.is_finished:
            self._finish(None if is_synced else self._timeout_error([self.levels.members.cluster.node_id]))

    def _accepts_clock(self, acknowledgement: Message) -> bool:
        if self.clock is None:
            return True
        peer_clock: int = acknowledgement[CLOCK_AT]
        return peer_clock <= self.clock.last

    def _timeout_error(self, lacking: list[NodeId]) -> TimedOut:
        level = Level(self.level).name.lower()
        count = len(self.acknowledged)
        names = ", ".join(lacking[:_NAMES_IN_ERROR])
        return TimedOut(f"level {level}: {count} nodes have the change, but not yet {names}; it continues to spread")

    def _finish(self, error: DynacacheError | None) -> None:
        self.is_finished = True
        self.finished(error)


@attrs.define(eq=False)
class LevelCheck:
    """Decides whether acknowledgements satisfy a consistency level, under the current placement."""

    members: Members
    _cached_placement: Placement | None = None
    _cached_factors: frozenset[int] = frozenset()
    _cached_sets: frozenset[frozenset[NodeId]] = frozenset()

    def members_except(self, excluded: set[NodeId]) -> list[NodeId]:
        """Return the members that are not among ``excluded``."""
        entries = self.members.table.entries.values()
        return [entry.node_id for entry in entries if entry.state not in GONE and entry.node_id not in excluded]

    def lacking(
        self, level: int, acknowledged: set[NodeId], factors: frozenset[int] = frozenset({0})
    ) -> list[NodeId] | None:
        """Return None if ``acknowledged`` satisfy the level for these replication factors, else the other members."""
        if self.members.turn.state.disk_failed:
            acknowledged = acknowledged - {self.members.cluster.node_id}
        if level == Level.ONE and acknowledged:
            return None
        lacking = self.members_except(acknowledged)
        if not lacking:
            return None
        if level in (Level.ONE, Level.ALL):
            return lacking
        missing = frozenset(lacking)
        for owners in self._replica_sets(factors):
            if len(owners - missing) < required_answers(Level.QUORUM, len(owners)):
                return lacking
        return None

    def is_sloppy_quorum(self, lacking: list[NodeId]) -> bool:
        """Return whether all of ``lacking`` are lost, and the other members span two machines."""
        cluster = self.members.cluster
        now_s = self.members.turn.now_s
        if cluster.node_id in lacking or not all(cluster.links.stays_lost(each, now_s) for each in lacking):
            return False
        return cluster.routes.machines.count(self.members_except(set(lacking))) > 1

    def _replica_sets(self, factors: frozenset[int]) -> frozenset[frozenset[NodeId]]:
        """Return the distinct replica sets, cached per placement."""
        placement = self.members.placement
        if self._cached_placement is not placement or self._cached_factors != factors:
            self._cached_sets = frozenset(_write_sets(placement, factors))
            self._cached_placement = placement
            self._cached_factors = factors
        return self._cached_sets


def _write_sets(placement: Placement, factors: frozenset[int]) -> Iterator[frozenset[NodeId]]:
    """Yield the replica sets of every partition that has one of these replication factors."""
    for partitions in placement.partitions:
        factor = partitions.start // placement.partition_count
        if factor in factors:
            for partition in partitions:
                yield from map(frozenset, placement.write_sets(partition))
