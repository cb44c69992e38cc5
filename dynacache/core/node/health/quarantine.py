"""Stops a node whose clock is wrong from serving, and cleans up when the clock is right again.

While ``NodeState.clock_safe`` is false the node does not coordinate, acknowledge, answer reads, expire or reap, and its
hybrid clock stops following the wall clock. Membership continues. A clock that jumped or was behind leaves no trace.

A clock that ran ahead unnoticed has dated versions in the future and expired entries early. Before serving again:

1. Pending writes fail as uncertain, and their retries are applied anew.
2. Records, hints and catalogue entries dated in the future are removed. Peers refused them, so only writes that this
   node alone acknowledged are lost. The rest of the store stays: it may hold the last replica of a write.
3. The hybrid clock is set back. Dots stay unique, because they consist of actors and counters. Invalidations are made
   again, with their true dates (``redating``).
4. All partitions become warming until a state transfer has refilled them.

The same check runs when the first peer answers after a jump forward that no peer could confirm, or after the clock
that the node started with was set back. A TTL that was extended while the clock was ahead cannot be corrected.
"""

from collections.abc import Callable, Iterator
from typing import Final

import attrs

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.hybrid_clock import COUNTER_BITS, milliseconds
from dynacache.common.versioning.layout import KIND_AT, decode
from dynacache.common.wire.peers import Clock, Clocked
from dynacache.common.wire.rows import build
from dynacache.core.events import Message
from dynacache.core.node.health.clock_watch import ClockWatch, Difference, Trust
from dynacache.core.repair.hints.store import HintStore
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.runtime.links import Link
from dynacache.core.runtime.machines import MachineId
from dynacache.core.runtime.turn import Turn
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.primitives import read_times
from dynacache.core.storage.records import deleted_ms, is_tombstone
from dynacache.core.storage.walks import advance
from dynacache.core.versioning.records import packed
from dynacache.types import Instant, NodeId

_ASSESS_AT_ONCE_MS: Final = 50
"""A larger move of the wall clock is evaluated at once, and a smaller one with the next answers."""

_CLEANUP_PER_TICK: Final = 4_000
"""Records examined in one slice of the clean-up."""

_REMOVAL_COST: Final = 8


def is_dated_after(record: bytes, limit_ms: int) -> bool:
    """Return whether a version of a record was written, or found to be expired, after ``limit_ms``."""
    if record[KIND_AT] == packed.MANY:
        latest_ms = max((milliseconds(version.time) for version in decode(record).dots.values()), default=0)
    else:
        time, _ = read_times(record)
        latest_ms = milliseconds(time)
    if latest_ms > limit_ms:
        return True
    return is_tombstone(record) and deleted_ms(record) > limit_ms


@attrs.define(eq=False)
class Quarantine:
    """Acts on the verdicts of a ``ClockWatch``.

    ``begin_warming`` starts a state transfer, ``redate_catalogue`` corrects the entries after a timestamp, and
    ``give_up_writes`` fails the pending writes.
    """

    turn: Turn
    cluster: ClusterView
    issuer: ActorIssuer
    engine: Engine
    hints: HintStore
    watch: ClockWatch
    begin_warming: Callable[[str], None]
    redate_catalogue: Callable[[int], None]
    give_up_writes: Callable[[], None]
    is_only_member: Callable[[], bool]
    quarantines: int = 0
    """How often the node has quarantined itself."""
    _ran_ahead: bool = False
    _cleanup: Iterator[int] | None = None
    """The walk through the records and hints. None outside a clean-up."""
    _logged_skewed: set[NodeId] = attrs.field(factory=set)

    def check_clock(self, now: Instant) -> bool:
        """Check the wall clock before anything is dated by it. Return whether it jumped."""
        before = self.watch.offset_ms
        jumped = self.watch.detect_jump(now)
        if jumped:
            self.turn.note("clock.moved", "warning", wall_ms=now.wall_ms)
        if jumped or abs(self.watch.offset_ms - before) > _ASSESS_AT_ONCE_MS:
            self._assess(now)
        return jumped

    def tick(self, now: Instant) -> None:
        """Ask peers for their time, update the verdict, and continue the clean-up."""
        self.check_clock(now)
        has_asked = now.monotonic_s >= self.watch.next_round_s and self._ask_for_times(now)
        if has_asked or self.watch.trust is not Trust.SAFE:
            self._assess(now)
        if self._cleanup is not None and self.watch.trust is Trust.SAFE:
            work_done = advance(self._cleanup, _CLEANUP_PER_TICK)
            if work_done < _CLEANUP_PER_TICK:
                self._resume(now)

    def _ask_for_times(self, now: Instant) -> bool:
        """Ask the most responsive worker of each machine that is due. Return whether there was one."""
        workers = self._workers()
        requests = self.watch.due_requests(now, sorted(workers))
        for machine, sequence in requests:
            link = min(workers[machine], key=lambda each: (not each.usable(), each.health.is_late))
            self.turn.effects.send(link.connection, build(Clock, number=sequence))
            link.distance.asked(self.turn.now_s, sequence)
        return bool(requests)

    def next_due_s(self) -> float:
        """Return when ``tick`` is due."""
        return self.watch.next_round_s if self.turn.state.clock_safe else self.turn.now_s

    def reply_to(self, request: Clock) -> Message:
        """Return the answer to a peer's request for this machine's wall clock."""
        return build(Clocked, number=request.number, wall_ms=self.turn.wall_ms)

    def handle_reply(self, node_id: NodeId, reply: Clocked, now: Instant) -> None:
        """Handle a peer's time."""
        if type(reply.number) is not int or type(reply.wall_ms) is not int:
            raise TypeError("a peer's time must be an integer")
        if reply.number:  # a ping has none
            self.watch.answered(self.cluster.routes.machines.of(node_id), reply.number, reply.wall_ms, now)
            self._assess(now)

    def report(self) -> dict[str, object]:
        """Return the verdict on this clock, and how many ms each peer's clock is ahead of it."""
        now = Instant(self.turn.now_s, self.turn.wall_ms)
        differences = self._differences_by_peer(now)
        return {
            "trust": self.watch.trust.value if self._cleanup is None else "cleaning",
            "quarantines": self.quarantines,
            "peers_ahead_ms": {node_id: round(ahead) for node_id, (ahead, _) in differences.items()},
            "peers_skewed": self.watch.skewed(differences),
        }

    def _workers(self) -> dict[MachineId, list[Link]]:
        """Return the connected workers of each other machine. They share a clock, which has one vote."""
        machines = self.cluster.routes.machines
        workers: dict[MachineId, list[Link]] = {}
        for peer, link in self.cluster.links.by_node.items():
            if link.connection:
                workers.setdefault(machines.of(peer), []).append(link)
        workers.pop(machines.of(self.cluster.node_id), None)
        return workers

    def _differences_by_peer(self, now: Instant) -> dict[NodeId, Difference]:
        machines = self.cluster.routes.machines
        known = self.watch.differences_ms(now, list(self._workers()))
        known[machines.of(self.cluster.node_id)] = Difference(ahead_ms=0.0, error_ms=0.0)
        peers = sorted(peer for peer, link in self.cluster.links.by_node.items() if link.connection)
        return {peer: known[machines.of(peer)] for peer in peers if machines.of(peer) in known}

    def _assess(self, now: Instant) -> None:
        """Update the verdict on the clock, and stop or resume serving accordingly."""
        linked = sorted(self._workers())
        was_unsafe = self.watch.trust is Trust.UNSAFE
        if was_unsafe and not self._has_peer_to_ask(linked):
            self.watch.trust = Trust.UNSURE
        trust = self.watch.assess(now, linked)
        is_in_doubt = trust is Trust.UNSAFE or self.watch.doubtful
        agreed_ms = self.watch.agreed_ms(now, linked) if is_in_doubt else None
        if agreed_ms is not None:
            self._check_ran_ahead(trust, agreed_ms)

        if trust is not Trust.UNSAFE:
            self._log_skewed(now, linked)
        elif not was_unsafe:
            self.quarantines += 1
            ahead_ms = None if agreed_ms is None else round(now.wall_ms - agreed_ms)
            self.turn.note("clock.unsafe", "error", ahead_of_peers_ms=ahead_ms, peers=len(linked))

        needs_cleanup = self._ran_ahead and self._cleanup is None
        if trust is Trust.SAFE and needs_cleanup:
            self._cleanup = self._remove_future_data()
            self.give_up_writes()
        self._set_clock_safe(trust is Trust.SAFE and self._cleanup is None)

    def _has_peer_to_ask(self, linked: list[MachineId]) -> bool:
        return bool(linked) or not self.is_only_member()

    def _check_ran_ahead(self, trust: Trust, agreed_ms: float) -> None:
        """Find out whether a wrong or unconfirmed wall clock has moved the hybrid clock beyond the peers' time."""
        is_unconfirmed = trust is Trust.SAFE and self.watch.doubtful
        if trust is Trust.UNSAFE or is_unconfirmed:
            self.watch.doubtful = False
            if milliseconds(self.turn.clock.last) > agreed_ms + self.turn.clock.max_skew_ms:
                self._ran_ahead = True

    def _log_skewed(self, now: Instant, linked: list[MachineId]) -> None:
        """Log once that a peer's clock is skewed. The peer quarantines itself."""
        has_skewed = self.watch.skewed(self.watch.differences_ms(now, linked))
        skewed = set(self.watch.skewed(self._differences_by_peer(now))) if has_skewed else set()
        for node_id in sorted(skewed - self._logged_skewed):
            self.turn.note("clock.peer_skewed", "warning", peer=node_id)
        self._logged_skewed = skewed

    def _set_clock_safe(self, safe: bool) -> None:
        if safe == self.turn.state.clock_safe:
            return
        self.turn.state.clock_safe = safe
        self.turn.note("clock.safe" if safe else "clock.doubted", "info")

    def _remove_future_data(self) -> Iterator[int]:
        """Return a walk that removes the records and hints dated in the future."""
        yield from self._remove_future_records()
        yield from self._remove_future_hints()

    def _remove_future_records(self) -> Iterator[int]:
        store = self.engine.store
        for partition in range(store.shard_count):
            for items in store.batches(partition):
                future = [key for key, record in items if is_dated_after(record, self._limit_ms)]
                for key in future:
                    store.remove(partition, key)
                yield len(items) + _REMOVAL_COST * len(future)

    def _remove_future_hints(self) -> Iterator[int]:
        for target, key in self.hints.walk():
            self._remove_hint_if_future(target, key)
            yield _REMOVAL_COST

    def _remove_hint_if_future(self, target: NodeId, key: bytes) -> None:
        hint = self.hints.get(target, key)
        if hint is None or not hint.record:
            return
        if is_dated_after(hint.record, self._limit_ms):
            self.hints.remove(target, key)
            if hint.counted:
                self.turn.counters.hints_lost += 1
                self.turn.note("hint.lost", "warning", target=target, partition=hint.partition, reason="clock")

    @property
    def _limit_ms(self) -> int:
        """The latest time that a correct clock can show now."""
        return self.turn.wall_ms + self.turn.clock.max_skew_ms

    def _resume(self, now: Instant) -> None:
        """Set the hybrid clock back after the clean-up, and serve again."""
        turn = self.turn
        limit_ms = self._limit_ms
        turn.clock.set_back(now.wall_ms)
        self.issuer.set_back((limit_ms + 1) << COUNTER_BITS)
        self._cleanup = None
        self._ran_ahead = False
        self.begin_warming("clock")
        self._set_clock_safe(True)
        latest_marker_ms = limit_ms + turn.clock.max_skew_ms  # a marker may lie in the future by the skew
        self.redate_catalogue(latest_marker_ms << COUNTER_BITS)
