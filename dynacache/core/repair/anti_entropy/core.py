"""Anti-entropy: owners compare their Merkle trees in the background, and repair the keys that differ.

This finds what hinted handoff and read repair have missed. In a *session*, one node (the *initiator*) compares hashes
with a peer, descends to the leaves that differ, and exchanges the differing records. The trees are in
``dynacache.core.storage.merkle.trees``.

This core schedules the sessions. It also hands over partitions that this node no longer owns, marks replicas as stale,
and reports which tombstones every owner has. A difference between two connected owners is repaired within two
intervals, unless it is left to the slower ``patrol``. Equal replicas cost one round trip per session.

Peers take turns as initiator. Both learn of equality from either's request, so asking twice as often would find nothing
more. Each must still ask sometimes, because only the initiator repairs and settles leaves.

Read ``session.py`` next for the descent, ``leaf_repair.py`` for the repair, and ``responder.py`` for the peer's side.
"""

from collections.abc import Callable, Mapping
from functools import partial

import attrs
from pyroaring import BitMap

from dynacache.common.placement.placement import Placement
from dynacache.config.repair import RepairConfig
from dynacache.core.events import ConnectionId
from dynacache.core.placement.ring_rules import witnesses
from dynacache.core.repair.anti_entropy.context import AntiEntropyContext, Fresh, Reconcile
from dynacache.core.repair.anti_entropy.doubt_watch import DoubtWatch
from dynacache.core.repair.anti_entropy.pace import Pace
from dynacache.core.repair.anti_entropy.patrol import Patrol
from dynacache.core.repair.anti_entropy.peer import PeerView
from dynacache.core.repair.anti_entropy.responder import Responder
from dynacache.core.repair.anti_entropy.rounds import exchange, hand_over, hand_over_batch
from dynacache.core.repair.anti_entropy.scheduler import Runner
from dynacache.core.repair.anti_entropy.session import SHORT_S, Session
from dynacache.core.repair.anti_entropy.sync_times import SyncTimes
from dynacache.core.repair.anti_entropy.tree_nodes import Forest
from dynacache.core.repair.load_meter import LoadMeter
from dynacache.core.repair.ports import Handler, RepairPort
from dynacache.core.storage.engine import Engine
from dynacache.types import NodeId

REFUSAL_DOUBLINGS = 6
"""How often the interval may double while more records are refused than accepted."""

STALE_REFUSAL_DOUBLINGS = 2
"""The same limit while a replica shared with the peer is stale here."""

_CLOCK_BACK_MS = 1_000
"""The hybrid clock only goes back when a node leaves quarantine after its clock ran ahead."""

_UNREACHABLE_RETRY_S = 1.0
_FAILED_RETRY_S = 2.0
_MORE_S = 0.1
_URGENT_SHARE = 0.2

DROPS_PER_TICK = 64
"""The most partitions that one tick drops. The store frees their memory afterwards, in its own slices."""


@attrs.define(eq=False)
class AntiEntropy:
    """One node's anti-entropy. ``grace_ms`` is the age at which every complete replica drops a tombstone."""

    port: RepairPort
    settings: RepairConfig
    engine: Engine
    fresh: Fresh
    grace_ms: int
    reconcile: Reconcile | None = None
    verify: Callable[[bytes], bool] | None = None
    has_heard: Callable[[NodeId, int], bool] = lambda node_id, since_ms: True
    is_in_transaction: Callable[[bytes], bool] = lambda key: False
    """See ``AntiEntropyContext`` for these four."""
    connection_to: Callable[[NodeId], ConnectionId] = lambda node_id: 0
    cpu_wait_s: Callable[[], float] = lambda: 0.0
    cpu_s: Callable[[], float] = lambda: 0.0
    """Returns the CPU time that the node has used so far."""
    context: AntiEntropyContext = attrs.field(init=False)
    runner: Runner = attrs.field(init=False)
    answers: Responder = attrs.field(init=False)
    doubt_watch: DoubtWatch = attrs.field(init=False)
    patrol: Patrol = attrs.field(init=False)
    _handed_over: dict[int, list[NodeId]] = attrs.field(init=False, factory=dict)
    """For each departing partition, the current owners that have received it."""
    _has_more_to_drop: bool = attrs.field(init=False, default=False)

    _seen_ms: int = attrs.field(init=False, default=0)
    _requests: int = attrs.field(init=False, default=0)
    _strays_due_s: float = attrs.field(init=False, default=0.0)

    def __attrs_post_init__(self) -> None:
        port = self.port
        settings = self.settings
        placement = port.placement
        meter = LoadMeter(self.cpu_s, self.cpu_wait_s)
        pace = Pace(settings.repair_bytes_per_s, settings.pause_load, settings.busy_pause_s, meter)
        sync = SyncTimes.since(port.now_ms, placement.numbers_end, self.grace_ms)
        forest = Forest.of(placement)
        self.context = AntiEntropyContext(
            port, settings, self.engine, self.fresh, forest, sync, pace, self.reconcile, self.verify, self.has_heard
        )
        self.context.is_in_transaction = self.is_in_transaction
        self.runner = Runner(self.context)
        self.answers = Responder(self.context)
        self.doubt_watch = DoubtWatch(self.context, self.connection_to)
        self.patrol = Patrol(self.context, self.runner)
        self.context.follow(placement)

    # The ``Core`` interface

    @property
    def handlers(self) -> Mapping[int, Handler]:
        return self.answers.handlers

    def tick(self) -> None:
        """Continue running sessions, and start those that are due."""
        now_ms = self.port.now_ms
        if now_ms < self._seen_ms - _CLOCK_BACK_MS:
            self._set_back(now_ms)
        self._seen_ms = now_ms
        if now_ms >= self.stale_due_ms:
            self.mark_stale()
        if self.engine.stale:
            self._clear_stale_sole_replicas()
            self.context.pace.hurry(self.port.now_s)
        self.context.pace.meter.measure(self.port.now_s)
        self.doubt_watch.tick()
        self._expedite_priority()
        self.runner.tick()
        self.answers.tick()
        if self.port.now_s >= self._strays_due_s:
            self._find_strays()
        self._has_more_to_drop = False
        if self.context.departing:
            self._hand_over()
        if self.runner.has_room:
            self._begin()
        self.patrol.tick()

    def _set_back(self, now_ms: int) -> None:
        self.context.sync.set_back(now_ms)
        for view in self.context.peers.values():
            view.compared_ms = {partition: min(at_ms, now_ms) for partition, at_ms in view.compared_ms.items()}

    def next_due_s(self) -> float:
        if self._has_more_to_drop:
            return self.port.now_s
        due_s = min(self.runner.next_due_s(), self.answers.next_due_s(), self.patrol.next_due_s())
        if self.runner.has_room:
            due_s = min(due_s, *(view.due_s for view in self._idle_peers()), float("inf"))
        return due_s

    def table_changed(self, before: Placement, after: Placement) -> None:
        """Adopt a new placement: stop all sessions, and schedule the handover of lost partitions."""
        me = self.port.node_id
        context = self.context
        self.runner.stop_all()
        # A sole owner has missed nothing so far.
        context.sync.synced_all(context.owned - context.shared, self.port.now_ms)
        context.follow(after)
        lost = before.owned_by(me) - context.owned
        for partition in context.departing & context.owned:
            self._handed_over.pop(partition, None)
        context.departing = (context.departing | lost) - context.owned
        for partition in lost:
            self._handed_over[partition] = []
        self.engine.dirty &= context.owned

    def statistics(self) -> Mapping[str, object]:
        context = self.context
        return {
            **attrs.asdict(context.counters, recurse=False),
            "pauses": context.pace.pauses,
            "running": len(self.runner.running),
            "settled": sum(view.settled.count for view in context.peers.values()),
            "positions_in_doubt": sum(len(view.doubts) for view in context.peers.values()),
            "owed_partitions": sum(len(view.owed & view.left_out) for view in context.peers.values()),
            "oldest_comparison_s": self._oldest_comparison_ms_ago() / 1000,
            "cpu_s": context.pace.meter.spent_s,
            "departing_partitions": len(context.departing),
            "stale_partitions": len(self.engine.stale & context.owned),
        }

    def _oldest_comparison_ms_ago(self) -> int:
        now_ms = self.port.now_ms
        return now_ms - min([now_ms, *(min(view.compared_ms.values()) for view in self.context.peers.values())])

    # Queries and commands

    @property
    def departing(self) -> BitMap:
        """Partitions that this node no longer owns and has not yet handed over."""
        return self.context.departing

    @property
    def stale_due_ms(self) -> int:
        """The hybrid millisecond from which ``mark_stale`` must run before anything is served or reaped."""
        return self.context.sync.next_due_ms

    def mark_stale(self) -> None:
        """Mark replicas that have not synchronized for too long as stale.

        This includes departing ones, whose new owners may forget deletes that this node never saw.
        """
        context = self.context
        engine = self.engine
        overdue = context.sync.overdue(
            context.shared | context.departing, engine.warming | engine.stale, self.port.now_ms
        )
        if overdue:
            engine.stale |= overdue
            context.counters.became_stale += len(overdue)
            self.port.note("copy.stale", "warning", partitions=len(overdue))
            for view in context.peers.values():
                view.due_s = min(view.due_s, self.port.now_s)

    def _clear_stale_sole_replicas(self) -> None:
        """A sole owner cannot be stale."""
        engine = self.engine
        context = self.context
        for partition in (engine.stale & context.owned) - context.shared - engine.warming:
            engine.stale.discard(partition)
            context.sync.completed(partition, self.port.now_ms)

    def synced(self, partition: int, since_ms: int) -> None:
        """Record that state transfer made a replica complete as of a hybrid millisecond, unless it is stale."""
        self.doubt_watch.transferred(partition)
        if partition not in self.engine.stale:
            self.context.sync.completed(partition, since_ms)

    def last_sync_ms(self, partition: int) -> int:
        """Return the hybrid millisecond at which a replica last agreed with a complete one."""
        sync = self.context.sync
        return sync.last_syncs_ms.get(partition, sync.times_ms[partition])

    def is_repaired(self, peer: NodeId, written_ms: int) -> bool:
        """Return whether a round has given a peer our writes up to a time; if not, bring one forward."""
        view = self.context.peers.get(peer)
        from_ms = written_ms + self.settings.young_ms
        if view is None or view.repaired_ms > from_ms:
            return True
        self._expedite(view, from_ms)
        return False

    def is_compared(self, peer: NodeId, written_ms: int) -> bool:
        """As ``is_repaired``, with nothing left out. That covers the peer's writes, which we cannot have in doubt."""
        if not self.is_repaired(peer, written_ms):
            return False
        view = self.context.peers.get(peer)
        if view is None:
            return True
        from_ms = written_ms + self.settings.young_ms
        awaited = BitMap([partition for partition in view.left_out if view.compared_ms[partition] <= from_ms])
        if not awaited:
            return True
        view.owed |= awaited
        self.context.pace.hurry(self.port.now_s)
        if awaited.isdisjoint(view.backlog):  # a visit may have failed
            self._expedite(view, from_ms)
        return False

    def _expedite(self, view: PeerView, from_ms: int) -> None:
        """Bring a round forward, once it would start after ``from_ms``."""
        if self.port.now_ms > from_ms:
            pause_s = _FAILED_RETRY_S if view.finished_ms > from_ms else 0.0
            view.due_s = min(view.due_s, self.port.now_s + pause_s)
            self.context.pace.hurry(self.port.now_s)

    def is_clean(self, partition: int, prefix: int) -> bool:
        """Return whether every other owner is known to have seen the contents of a prefix's leaf."""
        context = self.context
        engine = self.engine
        if partition in engine.warming or partition in engine.stale or partition not in context.owned:
            return False
        context.absorb()
        level = engine.trees.level(partition)
        return all(
            view.is_clean(partition, prefix, level) for view in context.peers.values() if partition in view.shared
        )

    def replicated_ms(self, partition: int) -> int:
        """Return the millisecond before which every other owner has received this replica's deletes.

        The store asks when ``noeviction`` tombstones need room, so the partition cannot wait for the patrol.
        """
        if partition in self.engine.warming or partition in self.engine.stale or partition not in self.context.owned:
            return 0
        others = self.context.other_owners(partition)
        for view in others:
            view.owed.add(partition)
        times = [view.replicated_ms.get(partition, 0) for view in others]
        return min(times, default=self.port.now_ms + 1)

    def repair_now(self, partitions: BitMap | None = None) -> None:
        """Start a session with every peer now, and compare all or some partitions in full."""
        self._requests += 1
        for view in self.context.peers.values():
            wanted = view.shared if partitions is None else view.shared & partitions
            if wanted:
                view.requested |= wanted
                view.walk |= partitions is None
                view.due_s = self.port.now_s

    def progress(self) -> dict[str, object]:
        """Return the state of repair with each peer, and what remains of the last ``repair_now``."""
        context = self.context
        context.absorb()
        now_ms = self.port.now_ms
        now_s = self.port.now_s
        rows = [
            {
                "node": view.node_id,
                "running": self.runner.is_running(view.node_id),
                "shared_partitions": len(view.shared),
                "dirty_partitions": len({id_ >> 14 for id_ in view.dirty.to_array()}) if len(view.dirty) < 4096 else -1,
                "settled_leaves": view.settled.count,
                "requested_partitions": len(view.requested),
                "last_ms_ago": now_ms - view.finished_ms if view.finished_ms else None,
                "due_in_ms": max(0, int((view.due_s - now_s) * 1000)),
            }
            for view in context.peers.values()
        ]
        oldest_ms = min((context.sync.times_ms[partition] for partition in context.owned), default=now_ms)
        return {
            "requests": self._requests,
            "requested_partitions": sum(len(view.requested) for view in context.peers.values()),
            "running": len(self.runner.running),
            "departing_partitions": len(context.departing),
            "stale_partitions": len(self.engine.stale & context.owned),
            "oldest_sync_ms_ago": now_ms - oldest_ms,
            "peers": rows,
        }

    # Schedule

    def _idle_peers(self) -> list[PeerView]:
        running = [each.node_id for each in self.runner.running]
        return [view for view in self.context.peers.values() if view.node_id not in running]

    def _expedite_priority(self) -> None:
        """Bring forward the sessions that can compare partitions on the store's priority list."""
        dirty = self.engine.dirty
        context = self.context
        if not dirty:
            return
        soon_s = self.port.now_s + self.settings.exchange_interval_s * _URGENT_SHARE
        for view in context.peers.values():
            if view.due_s > soon_s and not dirty.isdisjoint(view.shared - context.excluded(view)):
                view.due_s = soon_s

    def _begin(self) -> None:
        """Start the sessions that are due, longest overdue first."""
        port = self.port
        now_s = port.now_s
        due = sorted((view.due_s, view.node_id) for view in self._idle_peers() if view.due_s <= now_s)
        for _, node_id in due:
            view = self.context.peers[node_id]
            if not port.is_up(node_id):
                view.due_s = now_s + _UNREACHABLE_RETRY_S
                continue
            if not self.runner.has_room:
                return
            if not self.engine.cleanup.sweep(port.now_ms):
                return
            session = Session(self.context, view, port.now_ms, short_until_s=now_s + SHORT_S)
            self.context.counters.exchanges += 1
            self.runner.start(node_id, exchange(session), partial(self.ended, session))

    def ended(self, session: Session, finished: bool) -> None:
        """Schedule the next session with the peer."""
        port = self.port
        view = session.view
        result = session.result
        interval_s = self.settings.exchange_interval_s * (0.9 + 0.2 * port.random.random())
        if not finished:
            self.context.counters.exchanges_failed += 1
            view.due_s = port.now_s + min(_FAILED_RETRY_S, interval_s)
            return
        self.context.counters.exchanges_equal += result.is_equal
        view.finished_ms = port.now_ms
        view.unexplained = 0 if result.is_explained else view.unexplained + 1
        view.refusals = min(view.refusals + 1, REFUSAL_DOUBLINGS) if result.refused > result.gained else 0
        if (result.was_walk and not result.more) or result.is_equal:
            view.walk = False
            view.walk_due_s = port.now_s + self.settings.walk_interval_s
        # A stale replica cannot confirm a miss, so it retries sooner in case there is room now.
        most = REFUSAL_DOUBLINGS if self.engine.stale.isdisjoint(view.shared) else STALE_REFUSAL_DOUBLINGS
        doubled_s = 2 * interval_s * 2 ** min(view.refusals, most)
        pause_s = _MORE_S if result.more and result.gained else doubled_s
        view.due_s = port.now_s + pause_s

    # Departing

    def _find_strays(self) -> None:
        """Hand a partition over again if a record arrived after it was dropped."""
        self._strays_due_s = self.port.now_s + self.settings.exchange_interval_s
        if others := self.context.owned.flip(0, self.port.placement.numbers_end):
            roots = self.engine.trees.roots
            purging = self.engine.purges.running
            self.context.departing.update([each for each in others if roots[each] and each not in purging])

    def _hand_over(self) -> None:
        """Push departing partitions to their owners, and drop those that enough owners have."""
        context = self.context
        port = self.port
        placement = port.placement
        missing: dict[NodeId, list[int]] = {}
        received = []
        for partition in context.departing:
            owners = placement.new(partition)
            done = self._handed_over.setdefault(partition, [])
            # Enough new owners to overlap every past write quorum.
            needed = witnesses(placement.factor_of(partition), len(owners))
            if not owners or len([node_id for node_id in owners if node_id in done]) >= needed:
                received.append(partition)
                continue
            for node_id in owners:
                if node_id not in done and node_id != port.node_id:
                    missing.setdefault(node_id, []).append(partition)
        for partition in received[:DROPS_PER_TICK]:
            self._drop(partition)
        self._has_more_to_drop = len(received) > DROPS_PER_TICK
        for node_id in sorted(missing):
            if not self.runner.has_room:
                return
            if port.is_up(node_id) and not self.runner.is_running(node_id) and self.engine.cleanup.sweep(port.now_ms):
                self._push(node_id, BitMap(missing[node_id]))

    def _drop(self, partition: int) -> None:
        self.engine.replica.clear(partition)
        self.engine.stale.discard(partition)
        self.context.sync.last_syncs_ms.pop(partition, None)
        self.context.departing.discard(partition)
        del self._handed_over[partition]

    def _push(self, node_id: NodeId, partitions: BitMap) -> None:
        context = self.context
        session = Session(context, PeerView(node_id, context.forest), self.port.now_ms, one_way=True)
        batch = hand_over_batch(session, partitions)
        before_ms = self.port.now_ms - context.sync.limit_ms
        for partition in batch & self.engine.stale:
            self.engine.replica.discard_older(partition, before_ms)
            self.engine.stale.discard(partition)
        done = BitMap()

        def ended(finished: bool) -> None:
            for partition in done:
                self._handed_over.get(partition, []).append(node_id)

        self.runner.start(node_id, hand_over(session, batch, done), ended)
