"""Read repair: sends the merged record of a read to the replicas that lack it.

``ReadRepair`` works out from the answers which replicas those are. ``RepairGroup`` tracks the messages to them.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import attrs

from dynacache.common.wire.peers import UNSYNCED, Write, exceptions_of
from dynacache.common.wire.rows import build
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.read.answers import Answers
from dynacache.core.events import ConnectionId, Message
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.routes import Route, Target
from dynacache.core.runtime.tally import Tally
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.changes import Repair
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.page_diff import gain, is_large
from dynacache.errors import DynacacheError
from dynacache.types import Level, NodeId


@attrs.define(eq=False)
class RepairGroup(Pending):
    """One record on its way to some replicas."""

    turn: Turn
    cluster: ClusterView
    in_flight: InFlight
    key: bytes
    record: bytes
    targets: list[Target]
    timeout_ms: int
    callback: Callable[[bool], None] | None = None
    """Called once, with whether the acknowledgements completed ``tally``."""
    tally: Tally | None = None
    peer_records: Mapping[NodeId, bytes] = attrs.field(factory=dict)
    """What the targets hold. For a large collection, they receive only the difference."""
    confirmed_at: int = 0
    """The start of the read, if a majority has confirmed the record (``LocalStore.restore``)."""
    repair: Repair = Repair.READ
    waiting: dict[ConnectionId, Target] = attrs.field(factory=dict)
    _request_id: int = 0

    def start(self) -> None:
        """Send the record to every target."""
        self._request_id = self.in_flight.add(self, self.timeout_ms)
        for target in self.targets:
            connection = self.cluster.links.link(target.node_id).connection
            if connection:
                self.waiting[connection] = target
                self._send(connection, target)
        if not self.waiting:
            self.overdue()
            del self.in_flight.pending[self._request_id]

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Count an acknowledgement, unless it reports an error.

        An unsynced record counts, as it does in the answer to a read: a read makes no promise about disks.
        """
        target = self.waiting.pop(connection, None)
        exceptions = exceptions_of(message)
        if target is None or (exceptions and exceptions != [UNSYNCED]):
            return self._finished()
        if self.tally is not None and self.tally.add(target.node_id, target.stands_for):
            self._report(reached=True)
        return self._finished()

    def lost(self, connection: ConnectionId) -> bool:
        """Stop waiting for a target."""
        self.waiting.pop(connection, None)
        return self._finished()

    def overdue(self) -> None:
        """Report failure, unless the quorum was reached."""
        self._report(reached=False)

    def _send(self, connection: ConnectionId, target: Target) -> None:
        hint_for = None if target.stands_for == target.node_id else target.stands_for
        confirmation: dict[str, Any] = {"confirmed_at": self.confirmed_at} if self.confirmed_at else {}
        message = build(
            Write,
            request_id=self._request_id,
            clock=self.turn.clock.last,
            digest=self.cluster.digest,
            remaining_ms=self.timeout_ms,
            hint_for=hint_for,
            payload=[self.key, self._record_for(target)],
            **confirmation,
        )
        self.in_flight.on_repair(message, self.repair)
        self.turn.effects.send(connection, message)

    def _record_for(self, target: Target) -> bytes:
        """Return the whole record, or the part of a large collection that the target lacks."""
        theirs = self.peer_records.get(target.node_id)
        # A fallback node's answer merges its hints for several owners, but the repair updates only one.
        is_fallback = target.stands_for != target.node_id
        if theirs is None or is_fallback:
            return packed.wire(self.record)
        if is_large(theirs) and is_large(self.record):
            return gain(theirs, self.record)
        return packed.wire(self.record)

    def _report(self, *, reached: bool) -> None:
        callback = self.callback
        self.callback = None
        if callback is not None:
            callback(reached)

    def _finished(self) -> bool:
        if self.waiting:
            return False
        self.overdue()
        return True


@attrs.define(eq=False, kw_only=True)
class ReadRepair:
    """Compares the answers of one read with their merged record, and updates the replicas that differ."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    key: bytes
    partition: int
    route: Route
    answers: Answers
    record: bytes
    timeout_ms: int

    def update_local(self) -> None:
        """Update the local replica, unless it has evicted the key."""
        own = self.cluster.node_id
        if not self.route.is_owner or not self._is_still_owner():
            return
        if own in self.answers.evicted or packed.same(self.answers.records.get(own), self.record):
            return
        is_counted = self.route.complete or (self.answers.counts_warming and own not in self.answers.unknown)
        if not is_counted and self.local.store.absence.doubts(self.partition, self.key, self.record):
            return
        try:
            with self.local.store.store.hooks.repairing(Repair.READ):
                self.local.merge(self.partition, self.key, self.record)
        except DynacacheError:
            return
        if is_counted:
            self.answers.records[own] = self.record

    def targets(self) -> tuple[list[Target], list[Target]]:
        """Return the peers that lack the record: those whose answers count, and the incomplete owners."""
        answers = self.answers
        asked = answers.asked
        outdated = [node for node, record in answers.records.items() if not packed.same(record, self.record)]
        outdated += answers.absent
        incomplete = [node for node in answers.unknown if not packed.same(answers.incomplete.get(node), self.record)]
        return (
            [asked[node] for node in outdated if node in asked],
            [asked[node] for node in incomplete if node in asked and node in self.route.owners],
        )

    def restore(self, incomplete: list[Target], confirmed_at: int) -> bool:
        """Store a confirmed hit on the ``incomplete`` owners and on those that may have evicted it.

        Returns whether there were any of the latter.
        """
        own = self.cluster.node_id
        evicted = [node_id for node_id in self.answers.evicted if node_id in self.route.owners]
        if own in evicted and self._is_still_owner():
            with suppress(DynacacheError), self.local.store.store.hooks.repairing(Repair.READ):
                self.local.restore(self.partition, self.key, self.record, confirmed_at)
        targets = incomplete + [self.answers.asked[node_id] for node_id in evicted if node_id != own]
        if targets:
            group = self.group_for(targets)
            group.confirmed_at = confirmed_at
            group.start()
        self.turn.counters.read_repairs += len(evicted)
        return bool(evicted)

    def tally(self, *, is_strict: bool, extends_ttl: bool) -> Tally:
        """Count the nodes that hold or have evicted the record. A strict level needs a quorum in every owner set."""
        route = self.route
        answers = self.answers
        owner_sets = route.owner_sets if is_strict else (route.readers,)
        tally = Tally.at_level(Level.QUORUM, owner_sets)
        holders = [node for node, record in answers.records.items() if packed.same(record, self.record)]
        # A ghost entry cannot carry the mark that allows a TTL extension.
        if not extends_ttl or len(holders) == len(answers.records):
            time = packed.time_of(self.record)
            holders += [node for node, evicted in answers.evicted.items() if evicted >= time]
        for node in holders:
            target = answers.asked.get(node)
            owner = route.self_stands_for if target is None else target.stands_for
            tally.add(node, owner)
        return tally

    def send(self, targets: list[Target]) -> None:
        """Send the record to some peers without waiting for them."""
        if targets:
            self.group_for(targets).start()

    def group_for(self, targets: list[Target]) -> RepairGroup:
        """Return a group for some peers. The caller starts it."""
        return RepairGroup(self.turn, self.cluster, self.in_flight, self.key, self.record, targets, self.timeout_ms)

    def _is_still_owner(self) -> bool:
        """Return False if the partition moved away during the read. A record stored now would never be removed."""
        return self.cluster.routes.route(self.partition).is_owner
