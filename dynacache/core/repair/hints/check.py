"""Asks the owners of hinted keys whether the hints are outdated, before they are replayed.

A hint need not have seen later writes, for lack of room or because they were strict. If the owners have evicted such a
write, nothing would ever correct a target that takes the hint. So a hint is dropped where a read would reject it: an
owner remembers evicting a newer version, or some abstain and the others are no majority.

The owners answer with timestamps only, so the check copies no value and counts as no use. Tombstones and the keys of
``noeviction`` namespaces need none.
"""

import enum
from collections.abc import Callable
from typing import Any

import attrs

from dynacache.common.wire.peers import ONLY_THE_TIME, Read, ReadReply
from dynacache.common.wire.rows import build, unpack
from dynacache.core.coordinator.local.store import LocalStore
from dynacache.core.coordinator.read.answer_forms import Form, form_of
from dynacache.core.coordinator.read.times import time_answer
from dynacache.core.events import ConnectionId, Message
from dynacache.core.repair.hints.offer import OfferedHint
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.in_flight import InFlight, Pending
from dynacache.core.runtime.routes import Route
from dynacache.core.runtime.timeline import timeout_class_ms
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.records import is_tombstone
from dynacache.core.versioning.records import packed
from dynacache.types import NodeId


class Verdict(enum.Enum):
    """What to do with a hint."""

    SEND = enum.auto()
    DROP = enum.auto()
    WAIT = enum.auto()
    """Owners that are alive have not answered, so it must be checked again."""


@attrs.define(eq=False)
class Testimony:
    """What the owners have answered about the key of one hint."""

    hint: OfferedHint
    route: Route
    answered: set[NodeId] = attrs.field(factory=set)
    """Includes the incomplete replicas, which know nothing."""
    watermarks: dict[NodeId, int] = attrs.field(factory=dict)
    """The complete replicas, each with the timestamp below which it abstains, or 0."""
    held: dict[NodeId, int] = attrs.field(factory=dict)
    """The timestamps of their records."""
    evicted: int = 0
    """The newest timestamp that one of them remembers evicting."""

    def take(self, node_id: NodeId, answer: Any) -> None:
        """Record an unvalidated answer."""
        self.answered.add(node_id)
        match form_of(answer):
            case Form.ABSENT:
                self.watermarks[node_id] = 0
            case Form.MAYBE_FORGOTTEN:
                self.watermarks[node_id] = -answer
            case Form.EVICTED:
                self.watermarks[node_id] = 0
                self.evicted = max(self.evicted, answer)
            case Form.TIME:
                self.watermarks[node_id] = 0
                self.held[node_id] = answer[0]

    def is_outdated(self) -> bool:
        """Return whether a read would reject the hint, even merged with what the owners hold."""
        hinted = packed.time_of(self.hint.record)
        if self.held.get(self.hint.target, 0) >= hinted:  # it can only add to that record
            return False
        time = max([hinted, *self.held.values()])
        votes = sum(watermark <= time for watermark in self.watermarks.values())
        is_unconfirmed = votes < len(self.watermarks) and not self.is_majority(votes)
        return time < self.evicted or is_unconfirmed

    def is_majority(self, count: int) -> bool:
        return 2 * count > len(self.route.readers)


@attrs.define(eq=False)
class HintCheck(Pending):
    """One ``READ`` to each owner of some hints."""

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    hints: list[OfferedHint]
    may_wait: Callable[[OfferedHint], bool]
    """Returns whether there is time to check a hint again."""
    finished: Callable[[dict[OfferedHint, Verdict]], None]
    """Called once. It gets no verdict for the hints that need no check."""
    _testimonies: list[Testimony] = attrs.field(factory=list)
    _asked: dict[NodeId, list[Testimony]] = attrs.field(factory=dict)
    _waiting: dict[ConnectionId, NodeId] = attrs.field(factory=dict)

    def start(self) -> None:
        """Ask the owners, or finish at once if none needs to be asked."""
        cluster = self.cluster
        for each in filter(self._needs_check, self.hints):
            route = cluster.routes.route(each.hint.partition)
            testimony = Testimony(each, route)
            self._testimonies.append(testimony)
            if cluster.node_id in route.readers:
                testimony.take(cluster.node_id, time_answer(self.local.store, route, each.hint.partition, each.key))
            for owner in route.sources:
                self._asked.setdefault(owner.node_id, []).append(testimony)
        connections = {node_id: cluster.links.link(node_id).connection for node_id in self._asked}
        self._waiting = {connection: node_id for node_id, connection in connections.items() if connection}
        if self._waiting:
            self._send()
        else:
            self.overdue()

    def _needs_check(self, each: OfferedHint) -> bool:
        """A fallback node cannot tell whether the owners evict. An owner's current record is as good as its replica."""
        if is_tombstone(each.record):
            return False
        may_be_outdated = self.cluster.is_evicting or not each.hint.by_key
        return may_be_outdated and self.local.store.store.may_evict(each.hint.partition, each.key)

    def _send(self) -> None:
        timeout_ms = timeout_class_ms(self.in_flight.settings.write_timeout_ms)
        request_id = self.in_flight.add(self, timeout_ms)
        for connection, node_id in self._waiting.items():
            message = build(
                Read,
                request_id=request_id,
                clock=self.turn.clock.last,
                digest=self.cluster.digest,
                remaining_ms=timeout_ms,
                payload=[part for each in self._asked[node_id] for part in (each.hint.key, ONLY_THE_TIME)],
            )
            self.turn.effects.send(connection, message)

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Record an owner's answers."""
        node_id = self._waiting.get(connection)
        if node_id is not None:
            for testimony, answer in zip(self._asked[node_id], unpack(ReadReply, message).answers, strict=False):
                testimony.take(node_id, answer)
        return self.lost(connection)

    def lost(self, connection: ConnectionId) -> bool:
        """Stop waiting for an owner."""
        if self._waiting.pop(connection, None) is None or self._waiting:
            return False
        self.overdue()
        return True

    def overdue(self) -> None:
        """Report the verdicts."""
        self._waiting.clear()
        hidden = set(self.cluster.links.hidden_peers())
        self.finished({each.hint: self._verdict(each, hidden) for each in self._testimonies})

    def _verdict(self, testimony: Testimony, hidden: set[NodeId]) -> Verdict:
        """Decide about a hint. It does not wait for dead owners, because its target may be the only one left."""
        route = testimony.route
        is_silent = any(owner.node_id not in testimony.answered for owner in route.sources)
        if testimony.is_outdated():
            return Verdict.WAIT if is_silent and self.may_wait(testimony.hint) else Verdict.DROP
        could_learn_more = is_silent or not hidden.isdisjoint(route.readers)
        is_premature = could_learn_more and not testimony.is_majority(len(testimony.answered))
        return Verdict.WAIT if is_premature and self.may_wait(testimony.hint) else Verdict.SEND
