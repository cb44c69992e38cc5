"""Sends hints to all current owners of their keys, when the original target cannot take them.

``replay`` decides when to offer a hint and what becomes of it. An ``Offer`` reports once per hint whether a write
quorum of every owner set holds it. Only owners whose replicas are not stale count.
"""

import enum
from typing import Protocol

import attrs

from dynacache.common.wire.peers import BELOW_WATERMARK, WHOLE_GROUP, Write, exceptions_of
from dynacache.common.wire.rows import build
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.events import ConnectionId, Message
from dynacache.core.repair.hints.store import Hint
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.routes import Route, Target
from dynacache.core.runtime.tally import Tally
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.changes import Repair
from dynacache.core.versioning.records import packed
from dynacache.errors import DynacacheError, NeedsWhole
from dynacache.types import Level, NodeId


@attrs.frozen(eq=False)
class OfferedHint:
    """A hint as it was when it was offered."""

    target: NodeId
    key: bytes
    hint: Hint
    record: bytes


class Result(enum.Enum):
    """Which owners hold an offered record."""

    QUORUM = enum.auto()
    MINORITY = enum.auto()
    NONE = enum.auto()
    INAPPLICABLE = enum.auto()
    """It is a delta that too few owners can apply."""


class Offered(Protocol):
    """Receives the result of an offer."""

    def offered(self, hint: OfferedHint, result: Result) -> None:
        """Report what has become of the record."""
        ...


@attrs.define(eq=False)
class Offer(Pending):
    """Hints in flight to the owners of one route."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    route: Route
    hints: list[OfferedHint]
    asker: Offered
    _waiting: dict[ConnectionId, Target] = attrs.field(factory=dict)
    _taken: list[tuple[Target, set[int]]] = attrs.field(factory=list)
    """The owners that have acknowledged, each with the positions that it refused."""
    _lacking: dict[int, set[NodeId]] = attrs.field(factory=dict)
    """By position, the owners that lack the collection for a delta."""

    def start(self) -> None:
        """Send the records."""
        if self.route.is_owner:
            with self.local.store.store.hooks.repairing(Repair.HINT, self.cluster.node_id):
                self._merge_locally()
        timeout_ms = timeout_class_ms(self.in_flight.settings.write_timeout_ms)
        request_id = self.in_flight.add(self, timeout_ms)
        payload = [part for each in self.hints for part in (each.key, packed.wire(each.record))]
        message = build(
            Write,
            request_id=request_id,
            clock=self.turn.clock.last,
            digest=self.cluster.digest,
            remaining_ms=timeout_ms,
            hint_for=None,
            payload=payload,
        )
        self.in_flight.on_repair(message, Repair.HINT)
        for target in self.route.others:
            link = self.cluster.links.link(target.node_id)
            connection = link.bulk_connection or link.connection
            if connection:
                self._waiting[connection] = target
                self.turn.effects.send(connection, message)
        if not self._waiting:
            del self.in_flight.pending[request_id]
            self.overdue()

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Record an owner's acknowledgement."""
        target = self._waiting.pop(connection, None)
        if target is not None:
            exceptions = exceptions_of(message)
            # Below an owner's watermark a hint counts as stored and evicted.
            self._taken.append((target, {position for position, code in exceptions if code != BELOW_WATERMARK}))
            for position, code in exceptions:
                if code == NeedsWhole.code:
                    self._lacking.setdefault(position, set()).add(target.node_id)
        return self._finished()

    def lost(self, connection: ConnectionId) -> bool:
        """Stop waiting for an owner."""
        self._waiting.pop(connection, None)
        return self._finished()

    def overdue(self) -> None:
        """Report the result of every hint."""
        self._waiting.clear()
        hints = self.hints
        self.hints = []
        owners = {owner for each in self.route.owner_sets for owner in each}
        for position, each in enumerate(hints):
            tally = Tally.at_level(Level.QUORUM, self.route.owner_sets)
            # An owner that has evicted the collection can never apply the delta.
            settled = set(self._lacking.get(position, ()))
            for target, left_out in self._taken:
                if position not in left_out and WHOLE_GROUP not in left_out:
                    tally.add(target.node_id, target.stands_for)
                    settled.add(target.node_id)
            if tally.won():
                self.asker.offered(each, Result.QUORUM)
            elif position in self._lacking and settled >= owners:
                self.asker.offered(each, Result.INAPPLICABLE)
            else:
                self.asker.offered(each, Result.MINORITY if tally.covered else Result.NONE)

    def _merge_locally(self) -> None:
        """Merge the records into the local replica. Those without room are left to anti-entropy."""
        left_out: set[int] = set() if self.route.counts_self else {WHOLE_GROUP}
        for position, each in enumerate(self.hints):
            if self.local.store.absence.doubts(each.hint.partition, each.key, each.record):
                continue
            try:
                self.local.merge(each.hint.partition, each.key, packed.strip_local(each.record))
            except DynacacheError as error:
                if isinstance(error, NeedsWhole):
                    self._lacking.setdefault(position, set()).add(self.cluster.node_id)
                self.local.store.dirty.add(each.hint.partition)
                left_out.add(position)
        self._taken.append((Target(self.cluster.node_id, 0, self.cluster.node_id), left_out))

    def _finished(self) -> bool:
        if self._waiting:
            return False
        self.overdue()
        return True
