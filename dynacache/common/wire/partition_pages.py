"""Reads the reply to a scan of a list of partitions, as one page for each of them.

The reply's cursor belongs to the last partition that the node has reached. All earlier ones are complete.
"""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from dynacache.common.wire.cursors import pack_cursor, unpack_cursor
from dynacache.common.wire.positions import SCANNED_COUNTS_AT, SCANNED_CURSOR_AT, SCANNED_KEYS_AT
from dynacache.errors import ProtocolError

PARTITIONS_LIMIT: Final = 1_024
"""The most partitions in one list."""


class PartitionPage(NamedTuple):
    """What a scan of one partition returns."""

    cursor: bytes
    keys: Sequence[bytes]
    key_count: int
    """The number of keys, also of those that ``FLAG_COUNT`` has left out."""


def has_counts(reply: Sequence[Any]) -> bool:
    """Return whether a node has followed the list. A strong namespace ignores it."""
    return len(reply) > SCANNED_COUNTS_AT


def reached_count(reply: Sequence[Any]) -> int:
    """Return how many of the listed partitions a node has reached."""
    return len(reply[SCANNED_COUNTS_AT]) if has_counts(reply) else 1


def key_count(reply: Sequence[Any]) -> int:
    """Return how many keys a reply lists or counts."""
    return sum(filter(None, reply[SCANNED_COUNTS_AT])) if has_counts(reply) else len(reply[SCANNED_KEYS_AT])


def stops_in(partition: int, cursor: bytes) -> bool:
    """Return whether the cursor after a partition's page leads to no later partition."""
    next_partition, _ = unpack_cursor(cursor)
    return not cursor or next_partition == partition


def partition_pages(listed: Sequence[int], reply: Sequence[Any]) -> dict[int, PartitionPage]:
    """Return the pages of the partitions that a node has reached and could answer for. Raises ``ProtocolError``."""
    keys = reply[SCANNED_KEYS_AT]
    counts = reply[SCANNED_COUNTS_AT] if has_counts(reply) else [len(keys)]
    if not isinstance(counts, list | tuple) or len(counts) > len(listed):
        raise ProtocolError("the reply to a scan does not fit its list of partitions")
    pages = {}
    start = 0
    for position, count in enumerate(counts):
        if count is None:
            continue
        partition = listed[position]
        is_last = position == len(counts) - 1
        cursor = reply[SCANNED_CURSOR_AT] if is_last else pack_cursor(partition + 1)
        pages[partition] = PartitionPage(cursor, keys[start : start + count], count)
        start += count
    return pages
