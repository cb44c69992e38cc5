"""A turn's writes with the same route and consistency level, replicated in one ``WRITE`` message.

One acknowledgement and one tally cover the whole group. A key that a replica refuses continues with its own tally.
Clients are answered once: when every owner set has a quorum, when all replicas have answered, or at the deadline. If
the owners change, the unanswered writes restart, so a quorum is always counted under one member table.

Above level ``one`` a quorum also needs the first reachable owner, which decides conditional writes and answers misses
alone. If it refuses or is slow, it is marked as lagging and any quorum will do.

An owner that has not acknowledged gets a hint, on a fallback node or here. If there is no room for the hint,
anti-entropy visits the partition first. See Dynamo, section 4.6, for sloppy quorums and hinted handoff.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from dynacache import fast_paths
from dynacache.coordinator.cluster_view import ClusterView
from dynacache.coordinator.in_flight import InFlight, Pending
from dynacache.coordinator.local_store import LocalStore
from dynacache.coordinator.quorum.links import Link
from dynacache.coordinator.quorum.routes import Route, Target
from dynacache.coordinator.quorum.tally import Tally
from dynacache.coordinator.quorum.timeline import timeout_class_ms
from dynacache.coordinator.turn import Turn
from dynacache.coordinator.watermarks import BELOW_WATERMARK
from dynacache.errors import (
    DiskFailed,
    NeedsWhole,
    OutOfMemory,
    ReplicasFull,
    TimedOut,
    UncertainError,
    Unconfirmed,
    error_from_code,
)
from dynacache.events import ConnectionId, Message
from dynacache.types import Level, NodeId
from dynacache.versioning import packed
from dynacache.wire.messages import ANSWERS_LIMIT_BYTES, LAG_REPLY, TAKEN_UNCOUNTED, WHOLE_GROUP, WRITE

__all__ = ["BULK_BYTES", "WriteGroup"]

BULK_BYTES: Final = 256 * 1024
"""A record larger than this travels on the peer's bulk connection, so that it delays no acknowledgement."""

_RESEND_LIMIT: Final = 3
_UNCOUNTED: Final = {
    TAKEN_UNCOUNTED: "its replica is stale",
    BELOW_WATERMARK: "it may have evicted a newer version",
    DiskFailed.code: "it cannot write to its disk",
}


@dataclass(eq=False, slots=True)
class WriteGroup(Pending):
    """Writes under way to one route.

    ``replies``: (client connection, message to send when the level is reached), one per key.
    ``payload``: key, record, key, record, ... as they travel. ``partitions``: one per key.
    """

    turn: Turn
    cluster: ClusterView
    local: LocalStore
    in_flight: InFlight
    route: Route
    level: int
    timeout_ms: int
    bulk: bool = False
    replies: list[tuple[ConnectionId, Message]] = field(default_factory=list)
    payload: list[bytes] = field(default_factory=list)
    partitions: list[int] = field(default_factory=list)
    size_bytes: int = 0
    answered: bool = False
    request_id: int = 0
    restarts: int = 0
    again: Callable[["WriteGroup"], None] | None = None
    """Restarts the unanswered writes under the current owners."""
    rewrite: Callable[["WriteGroup", int, bytes], bool] | None = None
    """Writes the key at a position again above a rival, and takes its reply over; False if that is needless."""
    tally: Tally = field(init=False)
    waiting: dict[ConnectionId, Target] = field(default_factory=dict)
    _used: set[NodeId] = field(default_factory=set)
    _first: NodeId = ""
    """The first owner, while the clients' answers wait for it."""
    _sent_at_s: float = 0.0
    _resends: int = 0
    _digest: int = 0
    _is_over: bool = False
    _solos: dict[int, "WriteGroup"] = field(default_factory=dict)
    _refusals: dict[NodeId, int] = field(default_factory=dict)
    """The code of each replica whose answer did not count."""

    def start(self) -> None:
        """Send the group to every reachable owner, and to a fallback node for each other one."""
        route = self.route
        first = route.tallies.get(self.level) or self._first_tally()
        self.tally = Tally(first.owner_sets, first.required, first.covered.copy(), first.machines.copy())
        self._sent_at_s = self.turn.now_s
        self._digest = self.cluster.digest
        self.request_id = self.in_flight.add(self, self.timeout_ms, self.in_flight.settings.replica_timeout_ms)
        if self.level > Level.ONE and self.cluster.version >= 3 and route.first not in ("", self.cluster.node_id):
            self._await_first()
        if self.turn.disk_failed:
            self.tally = Tally.at_level(self.level, route.owner_sets)
            self._refusals[self.cluster.node_id] = DiskFailed.code
        self._send_to_owners()
        if route.absent:
            for owner in route.absent:
                self._missed_by(owner)
            self._send_to_fallbacks()
        if self.tally.won() and not self._first:
            self._answer()
        if not self.waiting:
            self.overdue()
            del self.in_flight.pending[self.request_id]

    def _await_first(self) -> None:
        """Wait for the first owner, unless it has just been slow. A short timeout leaves time to go on without it."""
        if not self.cluster.links.link(self.route.first).avoid_s:
            self._first = self.route.first
            patience_ms = timeout_class_ms(self.timeout_ms // 3)
            if patience_ms < self.in_flight.settings.replica_timeout_ms:
                self.in_flight.attention.add(self.turn.now_s, patience_ms, self.request_id)

    def _release(self) -> None:
        """Stop waiting for the first owner, and answer what has a quorum."""
        self._first = ""
        for group in (*self._solos.values(), self):
            group._first = ""
            if group.tally.won() and not group.answered:
                group._answer()

    def _first_tally(self) -> Tally:
        """Return the tally with this node's own write, which is the same for every group of the route and level."""
        route = self.route
        route.tallies[self.level] = tally = Tally.at_level(self.level, route.owner_sets)
        sloppy = self.level in (Level.ONE, Level.QUORUM)
        counts = route.counts_self or self.level == Level.ONE
        if route.self_stands_for and counts and (route.is_owner or sloppy):
            tally.add(self.cluster.node_id, route.self_stands_for)
        return tally

    def replied(self, connection: ConnectionId, message: Message) -> bool:
        """Count an acknowledgement. Keys that it excepts continue alone."""
        target = self.waiting.pop(connection, None)
        if target is None:
            return not self.waiting
        link = self.cluster.links.by_connection.get(connection)
        if link is not None:
            self.cluster.links.succeeded(link, (self.turn.now_s - self._sent_at_s) * 1000)
        if len(message) > 4:
            self._overtake(message[4])
        exceptions = message[3] if len(message) > 3 else None
        if exceptions:
            self._except(target, exceptions)
        else:
            self._acknowledged(target)
        if target.node_id == self._first and target not in self.waiting.values():
            if exceptions and any(code == BELOW_WATERMARK for _, code in exceptions):
                self._missed_by(self._first)
            self._release()
        if self.waiting:
            return False
        if not self.answered or self._solos or self.route.absent or not fast_paths.enabled:
            self.overdue()
        return True

    def lost(self, connection: ConnectionId) -> bool:
        """Ask a fallback node instead, or keep a hint here."""
        if self._is_over:
            return True
        target = self.waiting.pop(connection, None)
        if target is not None:
            self._missed_by(target.stands_for)
            if target.node_id == self._first:
                self._release()
            if not self._stand_in(target):
                self._hint(target)
        return self._finished()

    def slow(self) -> None:
        """Count a timeout against the slow replicas, and ask fallback nodes if the level is not reached yet."""
        if self._first:
            self._missed_by(self._first)
            self._release()
        if (self.turn.now_s - self._sent_at_s) * 1000 + 1 < self.in_flight.settings.replica_timeout_ms:
            return
        for connection, target in list(self.waiting.items()):
            link = self.cluster.links.by_connection.get(connection)
            if link is not None and link.connection == connection:
                self.cluster.links.failed(link, self.turn.now_s)
            if not self.answered:
                self._stand_in(target)

    def overdue(self) -> None:
        """Keep hints for the owners that did not acknowledge, and fail the writes that are still unanswered."""
        if not self._is_over:
            self._end(all_answered=not self.waiting)

    def distrust(self, is_suspect: Callable[[bytes, bytes], bool]) -> None:
        """Give up if a record is suspect, so that it is not sent again."""
        if any(map(is_suspect, self.payload[::2], self.payload[1::2])):
            self.overdue()

    def _end(self, all_answered: bool) -> None:
        for solo in self._solos.values():
            solo._end(all_answered)
        for target in self.waiting.values():
            self._hint(target)
        self.waiting.clear()
        for owner in self.route.absent:
            if owner not in self.tally.covered and owner != self.route.self_stands_for:
                self._hint(Target(owner, 0, owner))
        if not self.answered:
            self.answered = True
            counted, needed = len(self.tally.covered), max(self.tally.required)
            for position, (connection, message) in enumerate(self.replies):
                if position in self._solos:
                    continue
                if all_answered and self._refusals:
                    self.turn.fail(connection, message[1], _unconfirmed(self._refusals, counted, needed))
                else:
                    self.turn.counters.timeouts += 1
                    error = TimedOut(f"write timed out: {counted} of {needed} replicas answered")
                    self.turn.fail(connection, message[1], error)

    def left_ms(self) -> int:
        """Return the remaining timeout, at least 1."""
        return max(1, self.timeout_ms - int((self.turn.now_s - self._sent_at_s) * 1000))

    def unanswered(self) -> list[tuple[int, bytes, bytes, tuple[ConnectionId, Message]]]:
        """Hand over the unanswered writes as (partition, key, record, reply), and keep hints for the others."""
        found = []
        for position, partition in enumerate(self.partitions):
            group = self._solos.get(position, self)
            if not group.answered:
                key, record = self.payload[2 * position : 2 * position + 2]
                found.append((partition, key, record, self.replies[position]))
            else:
                for target in self.waiting.values():
                    self._keep(position, target.stands_for)
        self.answered = True
        self._solos.clear()
        self.waiting.clear()
        return found

    def refused(self, connection: ConnectionId) -> bool:
        """Resend after the member tables were merged. If this node's table changed, restart under the new owners."""
        if self._digest != self.cluster.digest and not self.answered:
            if self.again is None or self.restarts >= _RESEND_LIMIT:
                return False
            self.again(self)
            self._is_over = True
            return False
        target = self.waiting.get(connection)
        if target is None or self._resends >= _RESEND_LIMIT:
            return False
        self._resends += 1
        self._send((connection,), None if target.stands_for == target.node_id else target.stands_for)
        return True

    def _send(
        self, connections: tuple[ConnectionId, ...], hint_for: NodeId | None, payload: list[bytes] | None = None
    ) -> None:
        payload = payload or self.payload
        message = (
            WRITE,
            self.request_id,
            self.turn.clock.last,
            self.cluster.digest,
            self.timeout_ms,
            hint_for,
            payload,
        )
        self.turn.effects.shared.append((connections, message if self.rewrite is None else (*message, False, True)))

    def _send_to_owners(self) -> None:
        waiting, links = self.waiting, self.cluster.links
        if self.bulk:
            for target in self.route.others:
                waiting[_connection(links.link(target.node_id), True)] = target
        else:
            for target in self.route.others:
                waiting[target.connection] = target
        if waiting:
            self._send(tuple(waiting), None)

    def _send_to_fallbacks(self) -> None:
        if self.level > Level.QUORUM:
            return
        self.turn.counters.sloppy_writes += len(self.replies)
        for target in self.route.fallbacks:
            self._ask(target)

    def _ask(self, target: Target) -> None:
        connection = _connection(self.cluster.links.link(target.node_id), self.bulk)
        self._used.add(target.node_id)
        self.waiting[connection] = target
        self._send((connection,), target.stands_for)

    def _stand_in(self, lost: Target) -> bool:
        """Ask the next fallback to acknowledge for ``lost``'s owner; False if there is none or the level forbids it."""
        if self.answered or self.level > Level.QUORUM or not self.partitions:
            return False
        owners = self.route.owners
        for node in self.cluster.routes.placement.preference(self.partitions[0])[len(owners) :]:
            taken = node in self._used or node == self.cluster.node_id or node in self.route.owners
            if not taken and self.cluster.links.usable(node):
                self._ask(Target(node, 0, lost.stands_for))
                return True
        return False

    def _acknowledged(self, target: Target) -> None:
        for solo in self._solos.values():
            solo._acknowledged(target)
        if self.tally.add(target.node_id, target.stands_for) and not (self.answered or self._first):
            self._answer()

    def _answer(self) -> None:
        self.answered = True
        sends = self.turn.effects.sends
        replies = self.replies
        if self._solos:
            replies = [reply for position, reply in enumerate(replies) if position not in self._solos]
        for connection, message in replies:
            queue = sends.get(connection)
            if queue is None:
                sends[connection] = [message]
            else:
                queue.append(message)

    def _overtake(self, rivals: list[tuple[int, bytes]]) -> None:
        """Write again where a replica reports a rival, as long as the client still waits."""
        if self.rewrite is None or self.restarts >= _RESEND_LIMIT or self.left_ms() <= 1:
            return
        for position, rival in rivals:
            solo = self._solos.get(position) or self._split(position)
            if not solo.answered and self.rewrite(self, position, rival):
                solo.answered = True
                self._solos[position] = solo

    def _except(self, target: Target, exceptions: list[list[int]]) -> None:
        """Handle an acknowledgement with keys that were refused or do not count."""
        codes = {each[0]: each[1] for each in exceptions}
        if WHOLE_GROUP in codes:
            for group in (self, *self._solos.values()):
                group._refusals[target.node_id] = codes[WHOLE_GROUP]
            if codes[WHOLE_GROUP] != TAKEN_UNCOUNTED:
                if not self._stand_in(target):
                    self._hint(target)
            elif self.level == Level.ONE:
                self._acknowledged(target)
            return
        if self.level == Level.ONE:
            codes = {position: code for position, code in codes.items() if code != TAKEN_UNCOUNTED}
        needing = [position for position, code in codes.items() if code == NeedsWhole.code]
        if needing and self._send_whole(target, needing):
            return
        for position in sorted(codes):
            if 0 <= position < len(self.partitions) and position not in self._solos:
                self._solos[position] = self._split(position)
        for position, solo in self._solos.items():
            code = codes.get(position)
            if code is None:
                solo._acknowledged(target)
                continue
            solo._refusals[target.node_id] = code
            if code not in _UNCOUNTED:
                solo._hint(target)
        if self.tally.add(target.node_id, target.stands_for) and not (self.answered or self._first):
            self._answer()

    def _send_whole(self, target: Target, positions: list[int]) -> bool:
        """Resend the group with whole collections in place of deltas that a replica cannot apply, if possible."""
        if self._resends >= _RESEND_LIMIT:
            return False
        payload = list(self.payload)
        for position in positions:
            if not 0 <= position < len(self.partitions):
                return False
            record = self.local.store.peek(self.partitions[position], payload[2 * position])
            if record is None or packed.is_partial(record):
                return False
            payload[2 * position + 1] = packed.wire(record)
        if sum(map(len, payload)) > ANSWERS_LIMIT_BYTES:
            return False
        self._resends += 1
        connection = _connection(self.cluster.links.link(target.node_id), self.bulk)
        self.waiting[connection] = target
        self._send((connection,), None if target.stands_for == target.node_id else target.stands_for, payload)
        return True

    def _split(self, position: int) -> "WriteGroup":
        """Return a group for one key, with the acknowledgements so far."""
        solo = WriteGroup(self.turn, self.cluster, self.local, self.in_flight, self.route, self.level, self.timeout_ms)
        solo.answered, solo._first = self.answered, self._first
        solo.payload = self.payload[2 * position : 2 * position + 2]
        solo.partitions = [self.partitions[position]]
        solo._refusals = dict(self._refusals)
        solo.tally = Tally(self.tally.owner_sets, self.tally.required)
        for machine, owner in self.tally.machines.items():
            solo.tally.add(machine, owner)
        if not self.answered:
            solo.replies = [self.replies[position]]
        return solo

    def _hint(self, target: Target) -> None:
        """Keep the group's records for an owner that did not acknowledge, unless a fallback did for it."""
        self._missed_by(target.stands_for)
        if target.stands_for not in self.tally.covered:
            for position in range(len(self.partitions)):
                self._keep(position, target.stands_for)

    def _missed_by(self, owner: NodeId) -> None:
        """Record that a write did not reach an owner, and notify it of the first one."""
        link = self.cluster.links.link(owner)
        if link.asked_on and not link.missed_ms:
            self.turn.effects.send(link.asked_on, (LAG_REPLY, 0, True))
        link.missed_ms = self.turn.now_ms

    def _keep(self, position: int, owner: NodeId) -> None:
        """Keep a hint for one record, or mark the partition for anti-entropy if there is no room.

        The hint is as old as the write: after a long pause, a tombstone that supersedes it may have been reaped.
        """
        turn = self.turn
        age_ms = int((turn.now_s - self._sent_at_s) * 1000)
        key, record = self.payload[2 * position : 2 * position + 2]
        partition = self.partitions[position]
        if self.local.hints.add(
            owner, partition, key, record, turn.now_ms, counted=False, age_ms=age_ms, by_key=self.route.is_owner
        ):
            turn.counters.hints_stored += 1
        else:
            turn.counters.hints_refused += 1
            self.local.store.dirty.add(partition)

    def _finished(self) -> bool:
        if self.waiting:
            return False
        self.overdue()
        return True


def _unconfirmed(refusals: dict[NodeId, int], counted: int, needed: int) -> UncertainError:
    """Return the error for a write that all replicas answered and too few accepted."""
    reasons = [
        f"{node}: {_UNCOUNTED.get(code) or type(error_from_code(code, '')).__name__}"
        for node, code in sorted(refusals.items())
    ]
    text = (
        f"{counted} of {needed} replicas stored the write, which is not rolled back; not counted: {', '.join(reasons)}"
    )
    return ReplicasFull(f"out of memory: {text}") if OutOfMemory.code in refusals.values() else Unconfirmed(text)


def _connection(link: Link, bulk: bool) -> ConnectionId:
    return link.bulk_connection if bulk and link.bulk_connection else link.connection
