"""Estimates the keys that a node holds of a namespace, for Redis's ``INFO keyspace``.

The store counts a namespace's entries, but not how many have a TTL, or are expired or flushed and not yet removed. A
sample supplies those shares, so the figures are exact only while it covers all entries.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple

from dynacache.common.namespaces.names import namespace_of
from dynacache.common.placement.partitions import partitions_of
from dynacache.core.datatypes.reading import View, read
from dynacache.core.node.admin.namespaces import NamespaceAdmin

_EXAMINED_COUNT: Final = 1_024
"""Keys examined for each namespace."""
_SAMPLE_COUNT: Final = 128
_SAMPLE_BYTES: Final = 256 * 1024


class Keyspace(NamedTuple):
    """The live keys of a namespace on one node."""

    keys: int
    keys_with_ttl: int
    mean_ttl_ms: int


def estimate(admin: NamespaceAdmin, name: str, entries: int, now_ms: int) -> Keyspace:
    """Estimate the live keys of a namespace of which the store has ``entries`` entries."""
    sample, _ = _sample(admin, name, _partitions(admin, name), now_ms) if entries else ([], True)
    return _scaled(sample, entries, now_ms)


def keyspace_of_partitions(
    admin: NamespaceAdmin, name: str, partitions: Sequence[int], now_ms: int
) -> dict[str, object]:
    """Return ``INFO keyspace`` for the cluster port, whose database 0 is some partitions of a namespace."""
    usage = admin.held().get(name)
    if usage is None or not _partitions(admin, name):
        return {}
    sample, is_complete = _sample(admin, name, partitions, now_ms)
    entries = len(sample)
    if not is_complete:  # a partition's count includes other namespaces
        shards = admin.engine.store.live.shards
        own_count = sum(shards[partition].count for partition in partitions)
        entries = usage.entries * own_count // sum(shards[partition].count for partition in _partitions(admin, name))
    keys, expires, ttl_ms = _scaled(sample, entries, now_ms)
    return {"db0": f"keys={keys},expires={expires},avg_ttl={ttl_ms}"} if keys else {}


def _scaled(sample: list[View | None], entries: int, now_ms: int) -> Keyspace:
    if not sample:
        return Keyspace(keys=entries, keys_with_ttl=0, mean_ttl_ms=0)
    live = [view for view in sample if view is not None and view.found]
    ttls_ms = [view.expire_ms - now_ms for view in live if view.expire_ms]
    scale = entries / len(sample)
    return Keyspace(
        keys=round(scale * len(live)),
        keys_with_ttl=round(scale * len(ttls_ms)),
        mean_ttl_ms=sum(ttls_ms) // max(len(ttls_ms), 1),
    )


def _partitions(admin: NamespaceAdmin, name: str) -> Sequence[int]:
    """Return the partitions of a namespace, or none while the node does not have them."""
    partitions = partitions_of(admin.namespaces.head(name), admin.cluster.partition_shift)
    return partitions if admin.cluster.routes.placement.has(partitions.start) else ()


def _sample(admin: NamespaceAdmin, name: str, partitions: Sequence[int], now_ms: int) -> tuple[list[View | None], bool]:
    """Read some entries of a namespace, and return whether they are all. None stands for one that is gone."""
    engine = admin.engine
    sample: list[View | None] = []
    size_bytes = 0
    keys = _keys(admin, partitions)
    for partition, key in islice(keys, _EXAMINED_COUNT):
        if namespace_of(key) != name:
            continue
        record = engine.peek(partition, key)
        if record is not None:
            size_bytes += len(record)
            record = engine.invalidation.without_invalidated(key, record)
        sample.append(None if record is None else read(record, now_ms))
        if len(sample) >= _SAMPLE_COUNT or size_bytes >= _SAMPLE_BYTES:
            break
    return sample, next(keys, None) is None


def _keys(admin: NamespaceAdmin, partitions: Sequence[int]) -> Iterator[tuple[int, bytes]]:
    live = admin.engine.store.live
    for partition in partitions:
        if not live.shards[partition].count:
            continue
        for key in live.walk(partition):
            yield partition, key
