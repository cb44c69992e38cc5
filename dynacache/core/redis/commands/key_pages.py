"""Reads the keys of the selected namespace page by page: all of them, or on the cluster port those of some partitions.

Cluster clients scan every node and join the results, so each node covers only the partitions of its own slots.

A cursor finishes the slots that its node had when the scan began, even if the map changes. If the node no longer knows
those slots, as after a restart with another map, the scan covers all remaining slots and can repeat keys.
"""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import takewhile
from typing import Final, NamedTuple

import attrs

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.cursors import PAGE_LIMIT_COUNT, pack_cursor, unpack_cursor
from dynacache.common.wire.messages import FLAG_COUNT, SCAN, USER_KEY_LIMIT_BYTES
from dynacache.common.wire.partition_pages import PARTITIONS_LIMIT, PartitionPage, key_count, partition_pages
from dynacache.common.wire.patterns import literal_prefix
from dynacache.common.wire.positions import SCANNED_CURSOR_AT, SCANNED_KEYS_AT
from dynacache.common.wire.requests import build
from dynacache.core.redis.client import Client
from dynacache.core.redis.plans import Ask, Steps


class Page(NamedTuple):
    """Qualified keys, and the native cursor after them, which is empty at the end."""

    cursor: bytes
    keys: list[bytes]


_LAST_CURSOR: Final = b""


def covered_partitions(client: Client) -> Sequence[int]:
    """Return the partitions that a command on the whole database covers, in order."""
    host = client.shared.host
    return host.slot_map().own_partitions if client.is_cluster else host.partitions(client.namespace)


def partition_at(cursor: bytes) -> int:
    """Return the partition into which a native cursor points."""
    partition, _key = unpack_cursor(cursor)
    return partition


@attrs.frozen
class KeyPages:
    """The keys of some partitions that match a pattern."""

    client: Client
    partitions: Sequence[int]
    """In rising order. Outside the cluster port, these are all partitions of the namespace."""
    pattern: bytes | None = None

    def read(self, cursor: bytes, count: int) -> Steps[Page]:
        """Read the page at a native cursor, or with an empty one the first page."""
        if self.pattern == b"":  # matches only the empty key, which cannot exist
            return Page(_LAST_CURSOR, [])
        if not self.client.is_cluster:
            return (yield from self._read_anywhere(cursor, count))
        cursor = self.align(cursor)
        if not cursor:
            return Page(_LAST_CURSOR, [])
        page = yield from self._read_locally(cursor, count)
        if page is None:
            page = yield from self._read_anywhere(cursor, count)
            covered = set(self.partitions)
            partition_of = self.client.shared.host.partition_of
            page = Page(page.cursor, [key for key in page.keys if partition_of(key) in covered])
        return Page(page.cursor and self.align(page.cursor), page.keys)

    def count(self) -> Steps[int]:
        """Return the number of keys. The nodes list them only where they cannot count them."""
        if not self.partitions:
            return 0
        cursor = self.align(b"") if self.client.is_cluster else b""
        total = 0
        while True:
            cursor, count = yield from self._count_page(cursor)
            total += count
            if not cursor:
                return total

    def _count_page(self, cursor: bytes) -> Steps[tuple[bytes, int]]:
        """Return the next cursor, and the number of keys before it."""
        if not self.client.is_cluster:
            reply = yield self._ask(cursor, PAGE_LIMIT_COUNT, listed=None, flags=FLAG_COUNT)
            return reply[SCANNED_CURSOR_AT], key_count(reply)
        pages = yield from self._local_pages(cursor, PAGE_LIMIT_COUNT, FLAG_COUNT)
        if not pages:
            page = yield from self.read(cursor, PAGE_LIMIT_COUNT)
            return page.cursor, len(page.keys)
        cursor = pages[-1].cursor
        return cursor and self.align(cursor), sum(each.key_count for each in pages)

    def align(self, cursor: bytes) -> bytes:
        """Advance a cursor until it points into one of the partitions. Return an empty one if none is left."""
        at = bisect_left(self.partitions, partition_at(cursor))
        if at == len(self.partitions):
            return _LAST_CURSOR
        is_inside = bool(cursor) and self.partitions[at] == partition_at(cursor)
        return cursor if is_inside else pack_cursor(self.partitions[at])

    def _read_anywhere(self, cursor: bytes, count: int) -> Steps[Page]:
        """Read consecutive partitions, whichever nodes have them."""
        reply = yield self._ask(cursor, count, listed=None)
        return Page(reply[SCANNED_CURSOR_AT], list(reply[SCANNED_KEYS_AT]))

    def _read_locally(self, cursor: bytes, count: int) -> Steps[Page | None]:
        """Read from this node's replicas. Return None if it has no up-to-date replica of the cursor's partition."""
        pages = yield from self._local_pages(cursor, count)
        if not pages:
            return None
        return Page(pages[-1].cursor, [key for page in pages for key in page.keys])

    def _local_pages(self, cursor: bytes, count: int, flags: int = 0) -> Steps[list[PartitionPage]]:
        """Return the pages from a cursor on, as far as this node has up-to-date replicas."""
        at = bisect_left(self.partitions, partition_at(cursor))
        listed = list(self.partitions[at : at + PARTITIONS_LIMIT])
        by_partition = partition_pages(listed, (yield self._ask(cursor, count, listed, flags)))
        return [by_partition[partition] for partition in takewhile(by_partition.__contains__, listed)]

    def _ask(self, cursor: bytes, count: int, listed: list[int] | None, flags: int = 0) -> Ask:
        literal = literal_prefix(self.pattern or b"")
        prefix = qualify(self.client.namespace, literal[:USER_KEY_LIMIT_BYTES])
        pattern = None if self.pattern == b"*" else self.pattern
        request = build(
            SCAN, cursor=cursor, prefix=prefix, pattern=pattern, count=count, flags=flags, partitions=listed
        )
        return Ask([request], lambda reply: reply)
