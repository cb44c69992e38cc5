"""The three kinds of anti-entropy: between complete replicas, catching up a stale one, and handing over.

A stale replica that meets a complete one first discards its differing entries older than ``STALE_SHARE`` of the grace
limit. It keeps equal ones, because a full store would decline to take them back. It must be the initiator, because only
it knows that it has discarded. It becomes complete once all leaves are equal or settled, and its node has the peer's
invalidations.

Two stale replicas discard nothing, and both become complete when their digests match. A cluster that was partitioned or
suspended as a whole thus loses nothing. But one that was already stale when the other last synchronized gives way, as
it would have then.
"""

from pyroaring import BitMap

from dynacache.repair.anti_entropy.leaf_repair import repair_leaves
from dynacache.repair.anti_entropy.scheduler import Delay, Steps
from dynacache.repair.anti_entropy.session import SUSPECT_LIMIT, Session
from dynacache.repair.anti_entropy.tree_nodes import PREFIX_BITS

CATCH_UP_LIMIT = 512
"""The maximum number of stale partitions caught up in one session."""

HAND_OVER_LEAVES = 1 << PREFIX_BITS
"""The maximum number of leaves handed over in one session."""

_HAND_OVER_ROUNDS = 10


def exchange(session: Session) -> Steps[None]:
    """Run one session: repair the complete replicas, then catch up the stale ones."""
    context = session.context
    view = session.view
    result = session.result
    now_s = context.port.now_s
    if view.settled.count and now_s >= view.reopen_due_s and context.engine.admission.admits():
        view.reopen()
        view.reopen_due_s = now_s + context.settings.walk_interval_s
    opened = yield from session.open()
    unfinished = BitMap()
    if not opened.unequal:
        result.is_equal = True
    else:
        frontier = session.frontier(opened.dirty)
        result.is_explained = result.was_walk
        if frontier:
            unfinished = yield from _repair_below(session, frontier)
    if not result.more:
        resolved = session.comparable - unfinished
        context.sync.synced_all(resolved, session.started_ms)
        view.requested -= resolved
        view.repaired_ms = session.started_ms
        context.visited(resolved)
        if result.is_explained and not result.refused:
            view.replicated = session.comparable - context.excluded(view)
            view.replicated_ms = session.started_ms - context.settings.young_ms
    yield from _catch_up(session)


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
    before = yield from session.differing(nodes)
    nodes = sorted(before)
    if not nodes:
        return BitMap()
    counters.leaves_differing += len(nodes)
    later = yield from repair_leaves(session, nodes)
    left = yield from session.differing(nodes)
    beyond_repair = session.with_forgotten - session.with_others
    for node, difference in left.items():
        is_final = node in beyond_repair and before.get(node) == difference
        if session.leaf_above(node) not in later and view.settle(node, difference, is_final=is_final):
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
