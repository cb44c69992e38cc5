"""The three kinds of anti-entropy: between complete replicas, catching up a stale one, and handing over.

Complete replicas that have forgotten entries always differ. In partitions with a watermark, a round therefore lists
only the positions that are in doubt (``doubts``), and leaves the rest to the ``patrol``.

A stale replica that meets a complete one first discards its differing entries older than ``STALE_SHARE`` of the grace
limit. It keeps equal ones, because a full store would decline to take them back. It must be the initiator, because only
it knows that it has discarded. It becomes complete once all leaves are equal or settled, and its node has the peer's
invalidations. It keeps a tombstone or a single value if the other replica still holds an older value of that key.

Two stale replicas discard nothing, and both become complete when their digests match. A cluster that was partitioned or
suspended as a whole thus loses nothing. But one that was already stale when the other last synchronized gives way, as
it would have then.
"""

import math
from collections.abc import Iterator
from itertools import islice

from pyroaring import BitMap

from dynacache.core.repair.anti_entropy.leaf_repair import repair_leaves
from dynacache.core.repair.anti_entropy.scheduler import Delay, Steps
from dynacache.core.repair.anti_entropy.session import SUSPECT_LIMIT, Session
from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS

CATCH_UP_LIMIT = 512
"""The maximum number of stale partitions caught up in one session."""

HAND_OVER_LEAVES = 1 << PREFIX_BITS
"""The maximum number of leaves handed over in one session."""

_HAND_OVER_ROUNDS = 10
_DOUBTS_BATCH = 1_024
_POSITION_COST = 4
"""Listing one position takes as long as listing so many entries in a row."""


def exchange(session: Session) -> Steps[None]:
    """Run one session: repair the complete replicas, then catch up the stale ones."""
    context = session.context
    view = session.view
    result = session.result
    now_s = context.port.now_s
    if view.settled.count and now_s >= view.reopen_due_s and context.engine.admission.admits():
        view.reopen()
        view.reopen_due_s = now_s + context.settings.walk_interval_s
    view.doubts.take()
    opened = yield from session.open()
    session.patrolled = context.patrolled(view) & session.comparable
    unfinished = BitMap()
    if not opened.unequal:
        result.is_equal = True
    else:
        frontier = session.frontier(opened.dirty)
        result.is_explained = result.was_walk
        if frontier:
            unfinished = yield from _repair_below(session, frontier)
    yield from _repair_doubts(session)
    _leave_to_patrol(session)
    if not result.more:
        session.record_compared(session.comparable - session.left_out, unfinished)
        if view.doubts.taken:
            view.doubts.taken -= context.forest.mask(session.comparable - session.patrolled - unfinished)
        view.repaired_ms = session.started_ms
        context.visited(session.comparable - unfinished)
    yield from _catch_up(session)


def _repair_doubts(session: Session) -> Steps[None]:
    """List and repair the positions in doubt. Digests would not show a write that we have since forgotten."""
    session.short_until_s = -math.inf  # the peer may serve old values until these are repaired
    nodes = _doubted_nodes(session)
    while batch := list(islice(nodes, _DOUBTS_BATCH)):
        later = yield from repair_leaves(session, batch)
        for node in batch:
            if node not in later:
                session.view.doubts.taken.remove_range(*session.context.forest.ids(node))


def _doubted_nodes(session: Session) -> Iterator[int]:
    """Yield a tree node for each position in doubt, or whole leaves where that is cheaper."""
    forest = session.context.forest
    engine = session.context.engine
    ids = session.view.doubts.taken

    def level_of(partition: int) -> int:
        count = ids.range_cardinality(*forest.ids_of_partition(partition))
        is_dense = _POSITION_COST * count > engine.store.count_of(partition)
        return engine.trees.level(partition) if is_dense else PREFIX_BITS

    if ids:
        yield from forest.leaves(ids, session.patrolled, level_of)


def _leave_to_patrol(session: Session) -> None:
    """Partitions that were requested, or will be half stale by the next round, cannot wait for their turn."""
    context = session.context
    view = session.view
    view.left_out = BitMap(session.left_out)
    view.backlog = BitMap(session.left_out)
    next_round_ms = context.port.now_ms + int(2000 * context.settings.exchange_interval_s)
    synced_by_ms = next_round_ms - context.sync.limit_ms // 2
    view.owed |= BitMap([each for each in view.backlog if context.sync.times_ms[each] < synced_by_ms])
    view.owed |= view.requested & view.backlog


def hand_over(session: Session, partitions: BitMap, done: BitMap) -> Steps[None]:
    """Push what an owner lacks of partitions that we no longer own. Finished ones are added to ``done``."""
    context = session.context
    frontier = [context.forest.node(partition, 0, 0) for partition in partitions]
    nodes = yield from session.narrow(frontier)
    for _ in range(_HAND_OVER_ROUNDS):
        if not nodes:
            break
        later = yield from repair_leaves(session, nodes)
        nodes = sorted(later)
        if nodes:
            yield Delay(context.settings.young_ms / 1000)
    left = BitMap([context.forest.partition(node) for node in nodes])
    done |= partitions - left
    context.counters.pushed_partitions += len(partitions - left)


def hand_over_batch(session: Session, partitions: BitMap) -> BitMap:
    """Return the first partitions that have at most HAND_OVER_LEAVES leaves together, and at least one."""
    batch = BitMap()
    leaves = 0
    for partition in partitions:
        leaves += 1 << session.context.engine.trees.level(partition)
        if batch and leaves > HAND_OVER_LEAVES:
            break
        batch.add(partition)
    return batch


def _repair_below(session: Session, frontier: list[int]) -> Steps[BitMap]:
    """Find, repair and settle the differences below ``frontier``, and return the unfinished partitions.

    It continues in rounds to the end of the tree. On a busy, full cache most leaves always differ, so restarting from
    the top would never reach the last partitions.
    """
    unfinished = BitMap()
    while frontier:
        nodes, frontier = yield from session.search(frontier, SUSPECT_LIMIT)
        unfinished |= yield from _repair_and_settle(session, sorted(nodes))
    return unfinished


def _repair_and_settle(session: Session, nodes: list[int]) -> Steps[BitMap]:
    context = session.context
    view = session.view
    result = session.result
    forest = context.forest
    counters = context.counters
    if not nodes:
        return BitMap()
    result.is_explained = True
    yield Delay(context.settings.confirm_s)
    nodes = yield from session.narrow(nodes)
    if not nodes:
        return BitMap()
    counters.leaves_differing += len(nodes)
    later = yield from repair_leaves(session, nodes)
    left = yield from session.differing(nodes)
    for node, difference in left.items():
        if session.leaf_above(node) not in later and view.settle(node, difference):
            counters.settled_leaves += 1
        else:
            counters.postponed_leaves += 1
    return BitMap([forest.partition(node) for node in left if session.leaf_above(node) in later])


def _catch_up(session: Session) -> Steps[None]:
    """Catch up our stale replicas from the peer's, unless those are warming."""
    context = session.context
    view = session.view
    engine = context.engine
    forest = context.forest
    stale = (engine.stale & view.shared) - engine.warming - view.warming
    ages = context.compare_ages(view, stale & view.stale)
    stale -= ages.outdated_there  # the peer discards first, in a session of its own
    stale = BitMap(stale[:CATCH_UP_LIMIT])
    if not stale:
        return
    session.keep_from_ms = context.port.now_ms - context.sync.limit_ms
    session.outdated = (stale - view.stale) | (stale & ages.outdated_here)
    roots = [forest.node(partition, 0, 0) for partition in stale]
    session.result.more = False
    session.patrolled = BitMap()
    unfinished = yield from _repair_below(session, roots)
    if session.result.more:
        return
    # A peer that is stale too learns from this that both are now equal.
    yield from session.differing(roots)
    if not context.is_informed(view):
        return
    caught_up = (stale - unfinished) & engine.stale
    engine.stale -= caught_up
    for partition in caught_up:
        context.sync.completed(partition, session.started_ms)
    if undated := caught_up & ages.unknown:
        context.port.note("copy.age_unknown", "warning", peer=view.node_id, partitions=len(undated))
    if caught_up:
        context.port.note("copy.caught_up", peer=view.node_id, partitions=len(caught_up))
