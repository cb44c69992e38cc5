"""The patrol: a slow comparison of the partitions that rounds leave out, for differences that no node noticed.

It takes a few partitions at a time, those first that have waited longest, and then rests so that it uses about
``CPU_SHARE`` of a core. A store that is too large for a timely pass at that share gets more. Partitions that are *owed*
are compared without rest. Each visit is a short session of its own, so that a round, which may end a lag, never waits
for a pass over the store.

A routine visit uses short messages (``session``). Its rest counts from its start, and so covers their round trips.

A partition whose root differs by the same amount at two visits is settled as a whole. An idle cache thus falls silent.

A partition is owed after a start from disk or ``dynacache repair start``, if a lagging node has lost the peer that knew
what it missed, if the replica is halfway to becoming stale, or if tombstones of ``noeviction`` keys need room.
"""

import math
from functools import partial
from typing import Final

import attrs
from pyroaring import BitMap

from dynacache.core.repair.anti_entropy.context import AntiEntropyContext
from dynacache.core.repair.anti_entropy.leaf_repair import repair_leaves
from dynacache.core.repair.anti_entropy.peer import PeerView
from dynacache.core.repair.anti_entropy.scheduler import Runner, Steps
from dynacache.core.repair.anti_entropy.session import Session

CPU_SHARE: Final = 0.0075
"""Requests wait for the patrol's steps. At 1 % of the time, those would be the 99th percentile of the latency.

Waiting for a CPU counts too, so nodes that saturate one core divide this among them.
"""

MOST_CPU_SHARE: Final = 0.03

PASS_SHARE: Final = 0.4
"""A pass should take at most this share of the time in which a replica becomes stale. At half, partitions are owed."""

SEARCH_LEAVES: Final = 256
"""A visit repairs about so many differing leaves at a time, however large its trees are."""

SLICE_ENTRIES: Final = 1_024
"""A slice ends with the partition that brings it to so many entries."""

_COST_FACTOR: Final = 2.0
"""Answering the peers' patrols costs a node about as much as its own."""

_LEAST_REST_S: Final = 0.1
_SHORT_LIMIT_S: Final = 3.0
"""A visit uses short messages for as long as the last rest, but no longer than this, because a round waits for it."""

_OWED_VISIT_S: Final = 2.0
"""How long one session goes on with owed partitions."""


@attrs.define(eq=False)
class Patrol:
    """Works off the ``backlog`` of each peer."""

    context: AntiEntropyContext
    runner: Runner
    due_s: float = 0.0
    """When the next routine visit may start."""
    _rest_s: float = attrs.field(init=False, default=_LEAST_REST_S)
    """The last rest."""

    def tick(self) -> None:
        """Start the visits that are due."""
        for view in self._waiting():
            if view.owed.intersect(view.backlog) and self.runner.has_room:
                session = self._session(view)
                self.runner.start(view.node_id, _visit_owed(session), partial(self._ended, session))
        now_s = self.context.port.now_s
        if now_s >= self.due_s and (views := self._waiting()):
            view = min(views, key=lambda each: min(map(each.compared_ms.__getitem__, each.backlog)))
            session = self._session(view)
            session.short_until_s = now_s + min(self._rest_s, _SHORT_LIMIT_S)
            self.due_s = math.inf
            ended = partial(self._rest, session, now_s, self.context.pace.meter.spent_s)
            self.runner.start(view.node_id, _compare_slice(session, view.backlog), ended)

    def next_due_s(self) -> float:
        return self.due_s if self._waiting() else math.inf

    def _waiting(self) -> list[PeerView]:
        """Return the peers with a backlog for which a session could start now."""
        if not self.runner.has_room:
            return []
        views = [view for view in self.context.peers.values() if view.backlog and self.context.port.is_up(view.node_id)]
        return [view for view in views if not self.runner.is_running(view.node_id)]

    def _session(self, view: PeerView) -> Session:
        return Session(self.context, view, self.context.port.now_ms)

    def _ended(self, session: Session, finished: bool) -> None:
        if not finished:
            session.view.backlog.clear()  # The next round finds out what can still be compared.

    def _rest(self, session: Session, began_s: float, spent_before_s: float, finished: bool) -> None:
        self._ended(session, finished)
        meter = self.context.pace.meter
        cost_s = _COST_FACTOR * (meter.spent_s - spent_before_s) * meter.slowdown
        self._rest_s = max(_LEAST_REST_S, cost_s / MOST_CPU_SHARE, min(cost_s / CPU_SHARE, self._allotted_s(session)))
        self.due_s = began_s + self._rest_s

    def _allotted_s(self, session: Session) -> float:
        """Return a visit's part of the longest pass."""
        pass_s = PASS_SHARE * self.context.sync.limit_ms / 1000
        visit_count = sum(len(view.left_out) for view in self.context.peers.values())
        return pass_s * len(session.comparable) / max(1, visit_count)


def _visit_owed(session: Session) -> Steps[None]:
    """Compare owed partitions, until the time is up or a round is due."""
    port = session.context.port
    view = session.view
    end_s = port.now_s + _OWED_VISIT_S
    while owed := view.owed & view.backlog:
        yield from _compare_slice(Session(session.context, view, port.now_ms), owed)
        if port.now_s >= min(end_s, view.due_s):
            return


def _next_slice(session: Session, candidates: BitMap) -> BitMap:
    partitions = BitMap()
    entries = 0
    for partition in sorted(candidates, key=session.view.compared_ms.__getitem__):
        partitions.add(partition)
        entries += max(1, session.context.engine.store.count_of(partition))
        if entries >= SLICE_ENTRIES:
            break
    return partitions


def _compare_slice(session: Session, candidates: BitMap) -> Steps[None]:
    """Compare and repair the first few of some partitions."""
    context = session.context
    view = session.view
    forest = context.forest
    partitions = _next_slice(session, candidates)
    view.backlog -= partitions
    session.comparable = partitions = partitions - context.excluded(view)
    view.settled.forget_all(partitions)
    frontier = [forest.node(partition, 0, 0) for partition in partitions]
    unfinished = BitMap()
    root_differences: dict[int, int] = {}
    while frontier:
        differing, frontier = yield from session.search(frontier, SEARCH_LEAVES)
        context.counters.leaves_differing += len(differing)
        later = yield from repair_leaves(session, sorted(differing))
        if session.result.more:
            return
        context.absorb()
        view.clear([leaf for leaf in differing if leaf not in later], partitions, asked=True)
        unfinished.update(map(forest.partition, later))
        for leaf, difference in differing.items():
            partition = forest.partition(leaf)
            root_differences[partition] = root_differences.get(partition, 0) ^ difference
    for partition, difference in root_differences.items():
        if partition not in unfinished:
            view.settle(forest.node(partition, 0, 0), difference)
    session.record_compared(partitions, unfinished)
    context.counters.patrolled_partitions += len(partitions)
