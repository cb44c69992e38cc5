"""Gauges of the nodes during a run, and snapshots at its end.

Reading them changes neither the node nor the trace. They do not use the node's own reports, which could share its
bugs. A recount visits every entry, so it is done only occasionally.
"""

from collections.abc import Iterable
from itertools import chain

from dynacache.common.namespaces.names import namespace_of, with_factor, without_factor
from dynacache.common.namespaces.settings import NamespaceSettings
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.layout import decode
from dynacache.core.coordinator.push.key_events import SUBSCRIPTIONS_LIMIT
from dynacache.core.datatypes.reading import read
from dynacache.core.metadata.catalogue import ENTRIES_LIMIT
from dynacache.core.metadata.namespaces import SETTINGS_KIND
from dynacache.core.node import Node
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.memory.accounting import stored_bytes
from dynacache.core.storage.records import is_tombstone
from dynacache.core.storage.statistics import StorageStatistics

from ..recording.evidence import Gauge, NodeSnapshot
from ..recording.ledger import is_spent
from .machine import Machine

__all__ = ["gauge", "inside_of", "refused", "snapshot"]


def gauge(machine: Machine, node: Node, at_s: float, *, recount: bool) -> Gauge:
    """Return the sizes of one node now."""
    engine, hints, config = node.engine, node.hints, machine.config
    statistics, shares = engine.statistics(), _shares(node)
    return Gauge(
        at_s=at_s,
        node_id=machine.name,
        used_bytes=statistics.usage.total_bytes,
        limit_bytes=statistics.limit_bytes,
        recounted_bytes=engine.store.recount().total_bytes if recount else None,
        miscounted_keys=_miscounted_keys(engine) if recount else None,
        tombstone_bytes=_deleted_bytes(engine, statistics),
        # Where nothing is evicted, a delete that frees more than it takes is never refused: the store's limit counts.
        tombstone_limit_bytes=0 if engine.settings.eviction == "noeviction" else statistics.tombstone_limit_bytes,
        hint_bytes=hints.total_bytes,
        hint_limit_bytes=config.hints.limit_bytes,
        hint_bytes_by_target=dict(hints._bytes_by_target),
        hint_target_limit_bytes=config.hints.target_limit_bytes,
        hint_count_by_target=hints.counts(),
        hint_target_limit_count=config.hints.target_limit_count,
        hint_recounted_bytes=hints.recount_bytes() if recount else None,
        pending=len(node.in_flight.pending),
        pending_limit=config.coordination.pending_limit,
        operation_ids=len(node.operations),
        operation_id_limit=config.coordination.operation_id_limit,
        ghosts=statistics.ghosts,
        catalogue=len(node.catalogue.entries),
        catalogue_limit=2 * ENTRIES_LIMIT,
        trees=sum(map(len, engine.store.partitions)),
        trees_right=sum(map(engine.replica.check_trees, chain(*engine.store.partitions))) if recount else None,
        largest_entry_bytes=_largest_bytes(engine) if statistics.usage.total_bytes > statistics.limit_bytes else 0,
        queues=_queues(node),
        group_bytes=_group_bytes(node, shares),
        group_limit_bytes=_group_limits(node, shares, statistics),
    )


def _queues(node: Node) -> dict[str, tuple[int, int]]:
    """Return the size and limit of the subscribers' queues."""
    events = node.sampling.key_events
    subscriptions = events.subscriptions.values()
    waiting = max((len(each._queue) for each in subscriptions), default=0)
    return {
        "subscriptions": (len(subscriptions), SUBSCRIPTIONS_LIMIT),
        "events for a subscriber": (waiting, events.queue_limit_count),
    }


def _shares(node: Node) -> dict[str, float]:
    """Return the namespaces that have a share of the memory of their own, by the node's own catalogue."""
    found = {}
    for name, (_, value) in _settings(node).items():
        share = NamespaceSettings.from_value(value).memory_share
        if share:
            found[name[1:].decode()] = share
    return found


def _group_bytes(node: Node, shares: Iterable[str]) -> dict[str, int]:
    """Count the bytes of keys and values in each namespace that has a memory share."""
    sizes = dict.fromkeys(shares, 0)
    if not sizes:
        return sizes
    engine = node.engine
    for partition in chain(*engine.store.partitions):
        for key, record in engine.store.items(partition):
            name = namespace_of(key) if not key[0] else ""
            if name in sizes and not is_tombstone(record):
                sizes[name] += stored_bytes(key, record)
    return sizes


def _group_limits(node: Node, shares: dict[str, float], statistics: StorageStatistics) -> dict[str, int]:
    """Return the byte limits of those namespaces."""
    entries_bytes = max(0, statistics.limit_bytes - statistics.usage.total_bytes + node.engine.store.held()[1])
    return {name: int(share * entries_bytes) for name, share in shares.items()}


def _settings(node: Node) -> dict[bytes, tuple[int, bytes]]:
    entries = node.catalogue.entries
    return {name: entry for name, entry in entries.items() if name[:1] == SETTINGS_KIND}


def _deleted_bytes(engine: Engine, statistics: StorageStatistics) -> int:
    """Return the bytes of tombstones from deletes. Those of expired values may exceed their share."""
    total_bytes = statistics.usage.tombstones_bytes
    if total_bytes <= statistics.tombstone_limit_bytes:
        return total_bytes
    return sum(
        stored_bytes(key, record)
        for partition in chain(*engine.store.partitions)
        for key, record in engine.store.tombstones.items(partition)
        if not any(is_spent(version) for version in decode(record).dots.values())
    )


def _miscounted_keys(engine: Engine) -> int:
    store = engine.store
    items = (item for shard in chain(*store.partitions) for item in store.live.items(shard))
    return sum(key not in store.hidden and not read(record, now_ms=0).found for key, record in items)


def _largest_bytes(engine: Engine) -> int:
    """Return the size of the largest entry, by which a store may exceed its limit."""
    sizes = (
        stored_bytes(key, record)
        for partition in chain(*engine.store.partitions)
        for key, record in engine.store.items(partition)
    )
    return max(sizes, default=0)


def snapshot(machine: Machine, node: Node, left_out: Iterable[bytes] = ()) -> NodeSnapshot:
    """Return a node's contents, what it remembers of the keys ``left_out`` somewhere, and which of those it refused."""
    engine, members = node.engine, node.members
    items = (item for partition in chain(*engine.store.partitions) for item in engine.store.items(partition))
    records = {without_factor(key): record for key, record in items}
    return NodeSnapshot(
        node_id=machine.name,
        incarnation=node.local.issuer.incarnation,
        hybrid_ms=node.turn.now_ms,
        records=records,
        complete=not len(engine.warming),
        warming_partitions=tuple(engine.warming),
        hints=tuple((target, without_factor(key), hint.record) for target, key, hint in node.hints.items()),
        pending=len(node.in_flight.pending),
        used_bytes=engine.store.usage().total_bytes,
        promised_bytes=engine.admission.promised_bytes,
        recounted_bytes=engine.store.recount().total_bytes,
        evicted=engine.evicted,
        table_digest=members.table.digest,
        catalogue_digest=node.catalogue.digest,
        settings=_settings(node),
        member_states=members.states(),
        counters=_counters(node),
        refused=refused(machine) | _witnessed(machine, node, left_out),
        remembered=_remembered(node, left_out),
    )


def inside_of(node: Node, key: bytes) -> bytes:
    """Return a client's key as a node knows it."""
    layout = 0 if key[0] else node.namespaces.layout(namespace_of(key))
    return with_factor(key, layout) if layout else key


def _remembered(node: Node, keys: Iterable[bytes]) -> dict[bytes, int]:
    """Return the timestamp of the known eviction of each absent key, even if that version has since expired."""
    shift = node.members.placement.shift
    inside = {key: inside_of(node, key) for key in keys}
    times = {
        key: node.engine.absence.superseded_before(partition_of_key(each, shift), each) for key, each in inside.items()
    }
    return {key: time for key, time in times.items() if time}


def refused(machine: Machine) -> frozenset[bytes]:
    """Return the keys whose latest merge a machine's store refused."""
    observer = machine.process.observer if machine.process is not None else None
    return frozenset() if observer is None else frozenset(map(without_factor, observer.refused))


def _witnessed(machine: Machine, node: Node, keys: Iterable[bytes]) -> frozenset[bytes]:
    """Return which of these keys repair asked a full store to remember, which it still does without holding them."""
    observer = machine.process.observer if machine.process is not None else None
    if observer is None or not observer.witnessed:
        return frozenset()
    shift, engine = node.members.placement.shift, node.engine
    inside = {key: inside_of(node, key) for key in keys}
    places = [(partition_of_key(each, shift), each, key) for key, each in inside.items()]
    asked = [place for place in places if engine.store.fingerprint(place[1]) in observer.witnessed]
    return frozenset(key for partition, each, key in asked if engine.absence.missing(partition, each))


def _counters(node: Node) -> dict[str, int]:
    """Return what a node has counted since its start, of requests, of repair and of its store."""
    statistics = node.engine.statistics()
    stored = {f"storage_{name}": getattr(statistics, name) for name in ("reaped_early", "witnessed", "refused")}
    repair = {name: value for name, value in node.background.statistics().items() if type(value) is int}
    return node.counters.snapshot() | repair | stored
