"""What the coordinator does for an owner that a write has not reached.

The owner is marked as lagging and gets a hint, on a fallback node or here. If the hint is too large,
anti-entropy visits the partition first. See Dynamo, section 4.6, for sloppy quorums and hinted handoff.
"""

from collections.abc import Callable

import attrs

from dynacache.common.wire.peers import LagReply
from dynacache.common.wire.rows import build
from dynacache.core.coordinator.local.key_locks import exceeds_hints
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.write.write import Write
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.fallbacks import fallback_candidates
from dynacache.core.runtime.turn import Turn
from dynacache.types import Level, NodeId


@attrs.define(eq=False)
class MissedWrites:
    """Marks owners as lagging, keeps hints for them and chooses their fallback nodes."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    doubt: Callable[[NodeId, list[tuple[bytes, bytes]] | None], None] = lambda owner, records: None
    """Reports to anti-entropy what an owner has missed."""
    send_datagram: Callable[[NodeId], None] = lambda owner: None
    """Sends a copy of the notice that does not queue behind the link's other messages."""

    def mark(self, owner: NodeId, write: Write | None = None) -> None:
        """Record that a write, or any recent one, did not reach an owner, and notify it of the first one."""
        self.doubt(owner, None if write is None else write.records())
        link = self.cluster.links.link(owner)
        if link.asked_on and not link.missed_ms:
            self.turn.effects.send(link.asked_on, build(LagReply, number=0, is_lagging=True))
            self.send_datagram(owner)
        link.missed_ms = self.turn.now_ms

    def hint(self, write: Write, owner: NodeId, began_s: float) -> None:
        """Keep a write for an owner, unless a fallback node has done so.

        The hint is as old as the write: after a long pause, a tombstone that supersedes it may have been reaped.
        """
        self.mark(owner, write)
        if write.covered & write.quorum.bits[owner]:
            return
        records = write.records()
        turn = self.turn
        partition = write.partition
        by_key = write.quorum.route.is_owner
        if exceeds_hints(records):
            turn.counters.hints_refused += len(records)
            self.local.store.dirty.add(partition)
            return
        age_ms = int((turn.now_s - began_s) * 1000)
        for key, record in records:
            is_stored = self.local.hints.add(
                owner, partition, key, record, turn.now_ms, counted=False, age_ms=age_ms, by_key=by_key
            )
            if is_stored:
                turn.counters.hints_stored += 1
            else:
                turn.counters.hints_refused += 1
                self.local.store.dirty.add(partition)

    def fallback(self, write: Write, owner: NodeId) -> NodeId:
        """Return the next node that could acknowledge for an owner; empty if none can, or no client needs it."""
        if write.answer is None or write.quorum.level > Level.QUORUM:
            return ""
        is_batch = len(write.payload) > 2
        if is_batch and exceeds_hints(write.records()):
            return ""
        cluster = self.cluster
        routes = cluster.routes
        route = write.quorum.route
        used = (cluster.node_id, *write.retries)
        for node in fallback_candidates(routes.placement, write.partition, owner):
            if node in used or node in route.owners or not cluster.links.usable(node):
                continue
            if routes.machines.may_replace(node, owner, route.owner_sets, used):
                return node
        return ""
