"""Checks, without changing anything, whether a cluster has converged.

A converged cluster has one member table and one catalogue, and no ring change, hint or request in progress. No
partition is warming, stale or departing, no subtotals wait to be summed, every clock is trusted and every store is
swept. The owners' Merkle trees are equal, except where a full store explains the difference. Behind a watermark they
always differ, so there the entries are compared, and no write may be in doubt.

The checkers compare records, but evictions and forgotten deletes show only in the trees, and trees that differ
would keep anti-entropy busy forever.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import combinations, permutations

from pyroaring import BitMap

from dynacache.common.features import SUMS_RETIRED_ACTORS
from dynacache.common.namespaces.names import without_factor
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.placement.table import MemberState
from dynacache.common.versioning.hybrid_clock import milliseconds, timestamp_at
from dynacache.common.wire.marker_names import MARKER_PREFIX, TAG
from dynacache.core.node import Node
from dynacache.core.placement.ring_rules import TRANSITIONS
from dynacache.core.repair.anti_entropy.differences import Entry
from dynacache.core.storage.merkle.listing import RESIDENT, Listing
from dynacache.core.storage.records import is_tombstone

from .gauges import inside_of

_CHANGING = TRANSITIONS | {MemberState.REMOVING}


def unfinished(nodes: Sequence[Node], refused: Mapping[str, Collection[bytes]], *, trees: bool = True) -> str:
    """Describe the running nodes' first unfinished work, if any. ``trees`` also compares their data.

    ``refused`` holds the keys that each full store could not merge. They do not count while it has no room.
    """
    full = {
        partition_of_key(inside_of(node, key), node.members.placement.shift)
        for node in nodes
        for key in refused.get(node.node_id, ())
    }
    waited_for = {node.node_id: (node.engine.admission.admits(), refused.get(node.node_id, ())) for node in nodes}
    for node in nodes:
        left = _own(node, waited_for, full)
        if left:
            return f"{node.node_id}: {left}"
    if len({node.members.table.digest for node in nodes}) > 1:
        return "there are different member tables"
    now_ms = max(node.turn.now_ms for node in nodes)
    if any(_shared_entries(node, nodes, now_ms) != _shared_entries(nodes[0], nodes, now_ms) for node in nodes):
        return "the nodes' catalogues differ"
    return differing(nodes, full) if trees else ""


def _own(node: Node, waited_for: Mapping[str, tuple[bool, Collection[bytes]]], full: set[int]) -> str:
    """Describe one node's unfinished work. ``waited_for`` holds whether each node has room, and what it refused."""
    engine, ring = node.engine, node.ring.progress()
    may_sum = node.cluster.version in SUMS_RETIRED_ACTORS
    counts = {
        "hints": sum(
            not _waits_for_room(without_factor(key), hint.record, *waited_for.get(target, (True, ())))
            for target, key, hint in node.hints.items()
        ),
        "requests under way": len(node.in_flight.pending),
        "invalidated tags to retire": max(0, _retirable_tags(node) - node.config.coordination.tag_epochs_limit),
        "partitions with writes in doubt": len(_in_doubt(node) - full),
        "failed disk": int(node.turn.state.disk_failed),
        "partitions to be filled": len(engine.warming),
        "stale partitions": len(engine.stale - BitMap(full)),
        "departing partitions": len(node.anti_entropy.departing),
        "keys with subtotals to sum": 0 if node.cluster.has_lost_peer or not may_sum else len(node.local.split_keys),
    }
    for name, count in counts.items():
        if count:
            return f"{count} {name}"
    if node.turn.state.is_ending:
        return "it is stopping"
    if node.reporters.is_resuming:
        return "it leaves expiries to its peers"
    if not engine.invalidation.is_swept:
        return "it has not been swept since the last invalidation"
    if not node.turn.state.clock_safe:
        return "its clock is in doubt"
    if ring["wants"]:
        return f"it wants to be {ring['wants']}, and waits for {ring['waiting_for']}"
    for entry in node.members.table.entries.values():
        if entry.state in _CHANGING or entry.removal in (1, 2):
            return f"{entry.node_id} is {entry.state.name.lower()} (removal {entry.removal}); {ring['waiting_for']}"
    return ""


def _in_doubt(node: Node) -> set[int]:
    """Return the partitions that have writes in doubt, and whose trees need not show them."""
    context = node.anti_entropy.context
    return {
        partition
        for view in context.peers.values()
        if view.doubts and context.port.is_up(view.node_id)
        for partition in context.patrolled(view)
        if view.doubts.any_between(*context.forest.ids_of_partition(partition))
    }


def _waits_for_room(key: bytes, record: bytes, admits: bool, refused: Collection[bytes]) -> bool:
    """Return whether a hint is waiting for room at its target.

    A target with room gets what it refused after the replay pause. Tombstones have their own share, which may be
    full.
    """
    return key in refused and (not admits or is_tombstone(record))


def lasting_entries(node: Node, now_ms: int) -> dict[bytes, tuple[int, bytes]]:
    """Return a node's catalogue without expired invalidation markers, which each node drops at its own pace."""
    least = now_ms - node.markers.retention_ms
    entries = node.catalogue.entries
    return {
        name: entry for name, entry in entries.items() if name[:1] != MARKER_PREFIX or milliseconds(entry[0]) >= least
    }


def _shared_entries(node: Node, nodes: Sequence[Node], now_ms: int) -> dict[bytes, tuple[int, bytes]]:
    """Return the entries that all nodes must hold. Each node retires invalidation markers by itself."""
    return {
        name: entry
        for name, entry in lasting_entries(node, now_ms).items()
        if name[:1] != MARKER_PREFIX
        or entry[0] > max(max(each.marker_log.watermarks.values(), default=0) for each in nodes)
    }


def _retirable_tags(node: Node) -> int:
    entries, log = node.catalogue.entries, node.marker_log
    values = [value for name, (_, value) in entries.items() if name[:2] == MARKER_PREFIX + bytes((TAG,))]
    return sum(log.is_numbered(value) and log.may_retire(value) for value in values)


def differing(nodes: Iterable[Node], full: Collection[int] = ()) -> str:
    """Return two owners whose trees of a partition differ for no settled reason, and not for want of room."""
    by_name = {node.node_id: node for node in nodes}
    settled = {name: settled_partitions(node) for name, node in by_name.items()}
    placement = next(iter(by_name.values())).members.placement
    for partition, owners in enumerate(placement.owners_by_partition):
        present = [name for name in owners if name in by_name]
        roots = {name: by_name[name].engine.replica.root(partition) for name in present}
        for first, name in combinations(present, 2):
            known = (first, name, partition) in settled[first] or (name, first, partition) in settled[name]
            if roots[name] == roots[first] or partition in full:
                continue
            pair = (by_name[first], by_name[name])
            if any(node.engine.absence.watermark(partition) for node in pair):
                for ours, theirs in permutations(pair):
                    if _has_unexplained_entry(ours, theirs, partition, is_settled=known):
                        return f"the entries of {first} and {name} differ in partition {partition}"
            elif not known:
                return f"the trees of {first} and {name} differ in partition {partition}"
    return ""


def _has_unexplained_entry(node: Node, other: Node, partition: int, *, is_settled: bool) -> bool:
    """Return whether a node has an entry that another neither has nor may have forgotten.

    Repair may have settled such a difference, unless it is an evictable value of which the other knows a successor.
    """
    others = {entry.fingerprint: entry for entry, _ in _entries(other, partition)}
    for entry, key in _entries(node, partition):
        theirs = others.get(entry.fingerprint)
        is_value = entry.kind == RESIDENT
        is_evictable = not is_value or node.engine.store.may_evict(partition, key or b"")
        if theirs is None:
            is_forgotten = is_evictable and timestamp_at(entry.time_ms) < other.engine.absence.watermark(partition)
            if entry.is_held and not (is_forgotten or is_settled):
                return True
        elif theirs.version_hash != entry.version_hash:
            is_outdated = is_value and is_evictable and entry.time_ms < theirs.time_ms
            if is_outdated or (entry.is_held and not is_settled):
                return True
    return False


def _entries(node: Node, partition: int) -> list[tuple[Entry, bytes | None]]:
    """Return a replica's entries, each with its key unless it is a ghost."""
    store = node.engine.store
    listing = Listing(store.trees, store.index.hash_seed, store.reaper.grace_s, 0, node.turn.now_ms)
    listing.records(store.versions(partition))
    listing.ghosts(store.ghosts.between(partition))
    return [(Entry.of(listed), listed[-1]) for listed in listing.sorted()]


def settled_partitions(node: Node) -> set[tuple[str, str, int]]:
    """Return (node, peer, partition) of every partition in which the node has settled a difference with a peer."""
    views = node.anti_entropy.context.peers
    return {(node.node_id, name, partition) for name, view in views.items() for partition in view.settled._trees}
