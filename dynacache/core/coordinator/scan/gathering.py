"""Plans and joins a page of a scan at level ``one`` whose partitions lie on several nodes.

The page covers a *window* of consecutive partitions, which is as wide as is likely to fill it. Each partition is read
at one owner, and each of those nodes gets one request. The page ends where the first of them has stopped or failed, so
its cursor means what any other does.
"""

from collections.abc import Iterator, Mapping
from itertools import chain, islice, takewhile
from typing import Final

import attrs

from dynacache.common.wire.cursors import pack_cursor
from dynacache.common.wire.partition_pages import PARTITIONS_LIMIT, PartitionPage, stops_in
from dynacache.core.coordinator.request.ask_once import is_responsive
from dynacache.core.events import ConnectionId
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.core.storage.namespace_keys import NamespaceKeys

_SAMPLE_COUNT: Final = 8
"""Local partitions from which the size of the others is estimated."""
_LEAST_PARTITIONS: Final = 3
"""A page without other nodes' partitions is about this wide anyway."""
_SPARE_KEYS: Final = 16


@attrs.frozen
class Window:
    """The partitions of one page, by the node that reads them."""

    partitions: range
    local: list[int]
    by_peer: dict[ConnectionId, list[int]]

    def share_of(self, count: int, listed: list[int]) -> int:
        """Return how many of a page's keys to ask of one node: about twice as many as it is expected to have."""
        return min(count, 2 * count * len(listed) // len(self.partitions) + _SPARE_KEYS)


def plan_window(
    cluster: ClusterView, namespace: NamespaceKeys, partitions: range, first: int, count: int | None
) -> Window | None:
    """Return a window from ``first``, or None if it is narrow or needs no other node.

    It has about ``count`` keys, or with None as many as possible.
    """
    from_first = chain(range(first, partitions.stop), range(partitions.start, first))
    width = PARTITIONS_LIMIT if count is None else _width(cluster, namespace, from_first, count)
    if width < _LEAST_PARTITIONS:
        return None
    local = []
    by_peer: dict[ConnectionId, list[int]] = {}
    stop = first
    for partition in range(first, min(first + width, partitions.stop)):
        route = cluster.routes.route(partition)
        if cluster.lists_alone(route):
            local.append(partition)
        elif chosen := [peer for peer in route.forward_to if peer in by_peer]:
            by_peer[chosen[0]].append(partition)
        elif route.forward_to and is_responsive(cluster, route.forward_to[0]):
            by_peer[route.forward_to[0]] = [partition]
        else:
            break
        stop = partition + 1
    return Window(range(first, stop), local, by_peer) if by_peer else None


def _width(cluster: ClusterView, namespace: NamespaceKeys, partitions: Iterator[int], count: int) -> int:
    """Return how many partitions hold about ``count`` keys, or 0 if this node has no keys to sample."""
    local = (partition for partition in partitions if cluster.routes.route(partition).complete)
    sizes = [namespace.most_in(partition) for partition in islice(local, _SAMPLE_COUNT)]
    if not sizes:
        return 0
    if not any(sizes):
        return PARTITIONS_LIMIT
    return min(PARTITIONS_LIMIT, count * len(sizes) // sum(sizes) + 1)


def join_pages(
    partitions: range, pages: Mapping[int, PartitionPage], cursor: bytes, count: int, limit_bytes: int
) -> PartitionPage:
    """Return the keys from ``cursor`` up to the first gap in ``pages``, as far as they fit in one page."""
    keys: list[bytes] = []
    size_bytes = 0
    for partition in partitions:
        page = pages.get(partition)
        if page is None or len(keys) == count:
            break
        size_bytes += sum(map(len, page.keys))
        if keys and size_bytes > limit_bytes:
            break
        if len(keys) + len(page.keys) > count:
            keys += page.keys[: count - len(keys)]
            return PartitionPage(pack_cursor(partition, keys[-1]), keys, len(keys))
        keys += page.keys
        cursor = page.cursor
        if stops_in(partition, cursor):
            break
    return PartitionPage(cursor, keys, len(keys))


def join_counts(partitions: range, pages: Mapping[int, PartitionPage], cursor: bytes) -> PartitionPage:
    """Return the number of keys from ``cursor`` up to the first gap in ``pages``."""
    total = 0
    for partition in takewhile(pages.__contains__, partitions):
        total += pages[partition].key_count
        cursor = pages[partition].cursor
        if stops_in(partition, cursor):
            break
    return PartitionPage(cursor, [], total)
