"""Commands that walk a namespace, and the options that all ``SCAN`` commands share.

Redis clients expect a cursor to be a small integer, while a native cursor holds a key. So a page ends with a
partition, and the cursor is the number of the next one. Any node can continue from it.

Only a large partition, such as a colocated namespace, is split. The cursor's higher bits then name a native cursor that
this node remembers. A node that does not know it returns the whole partition, because a scan may repeat keys.

On the cluster port, those bits also name the partitions that the node had when the scan began, so that a change of
the slot map does not hide them. A node that does not know them covers all remaining partitions.
"""

from array import array
from collections.abc import Sequence
from typing import Final
from zlib import crc32

import attrs

from dynacache.common.namespaces.names import user_key
from dynacache.common.placement.partitions import MAX_PARTITION_COUNT, SLOT_COUNT, slot_of
from dynacache.common.wire.cursors import PAGE_LIMIT_COUNT, pack_cursor
from dynacache.core.redis import native
from dynacache.core.redis.arguments import integer, named_values, syntax_error
from dynacache.core.redis.client import Client
from dynacache.core.redis.commands.key_pages import KeyPages, Page, covered_partitions, partition_at
from dynacache.core.redis.commands.keys import type_name
from dynacache.core.redis.misescaped import listed_names
from dynacache.core.redis.plans import Steps, gather
from dynacache.core.redis.replies import CommandError, Reply
from dynacache.core.redis.table import NO_KEYS, READ, Group
from dynacache.core.runtime.costs import SCANNED_KEY_BYTES

command = Group("Keys", NO_KEYS)
cluster_command = Group("Cluster", NO_KEYS)

_SPLIT_BYTES: Final = 256 * 1024
"""A page of this size may end within a partition."""
_CURSORS_LIMIT: Final = 1_024
_PARTITION_LISTS_LIMIT: Final = 256
_SAVED_IDS: Final = 2**32
"""A cursor's id below this names a native cursor. A higher one names only the partitions that the scan covers."""
_OWN_SLOTS: Final = "On the cluster port, only the node's slots."
_SCANS_PARTITION: Final = "Scans the slot's partition. Any node answers for any slot."
_CURSOR_LIMIT_DIGITS: Final = 20
_LAST_CURSOR: Final = b"0"
"""The Redis cursor that ends a scan."""


@attrs.frozen(kw_only=True)
class ScanOptions:
    """The arguments of a ``SCAN`` command."""

    cursor: int
    pattern: bytes | None
    count: int
    type_name: bytes | None


def parse_options(cursor: bytes, rest: Sequence[bytes], *extra_names: bytes) -> ScanOptions:
    """Parse a cursor, ``MATCH``, ``COUNT`` and the options in ``extra_names``."""
    if not cursor.isdigit() or len(cursor) > _CURSOR_LIMIT_DIGITS:
        raise CommandError("ERR invalid cursor")
    given = named_values(rest, b"MATCH", b"COUNT", *extra_names)
    count = integer(given.get(b"COUNT", b"10"))
    if count < 1:
        raise syntax_error()
    return ScanOptions(
        cursor=int(cursor),
        pattern=given.get(b"MATCH"),
        count=count,
        type_name=given.get(b"TYPE"),
    )


def _read_pages(
    pages: KeyPages, cursor: bytes, *, count: int, stop_partition: int, may_split: bool = False
) -> Steps[Page]:
    """Join pages until the cursor has reached ``stop_partition``, or with ``may_split`` until they are large."""
    found: list[bytes] = []
    size_bytes = 0
    while True:
        cursor, keys = yield from pages.read(cursor, count)
        found += keys
        size_bytes += _listed_bytes(keys)
        if size_bytes > pages.client.shared.reply_limit_bytes:
            raise CommandError("ERR too many keys for one reply; use SCAN, or a narrower pattern")
        is_complete = not cursor or partition_at(cursor) >= stop_partition
        is_large = may_split and size_bytes >= _SPLIT_BYTES
        if is_complete or is_large:
            return Page(cursor, found)
        count = min(max(count, len(found)), PAGE_LIMIT_COUNT)  # pages grow, so a large partition takes few rounds


def _listed_bytes(keys: list[bytes]) -> int:
    return sum(map(len, keys)) + SCANNED_KEY_BYTES * len(keys)


@command(
    "SCAN",
    -2,
    READ,
    note=f"A page holds whole partitions, up to about 256 KiB of keys, so it can exceed `COUNT`. {_OWN_SLOTS}",
)
def _scan(client: Client, cursor: bytes, *rest: bytes) -> Steps[Reply]:
    options = parse_options(cursor, rest, b"TYPE")
    partitions = client.shared.host.partitions(client.namespace)
    saved_id, index = divmod(options.cursor, MAX_PARTITION_COUNT)
    pages = KeyPages(client, _scanned_partitions(client, options.cursor), options.pattern)
    start = pages.align(pack_cursor(partitions.start + index))
    if not start:
        return [_LAST_CURSOR, []]
    partition = partition_at(start)
    saved_cursor = client.shared.cursors.get((client.namespace, options.cursor))
    is_unknown = 0 < saved_id < _SAVED_IDS and saved_cursor is None
    native_cursor, keys = yield from _read_pages(
        pages,
        saved_cursor or start,
        # One more than asked for, because the keys of the last partition are left to the next page.
        count=min(options.count + 1, PAGE_LIMIT_COUNT),
        stop_partition=partition + 1,
        may_split=not is_unknown,
    )
    if not native_cursor:
        next_cursor = 0
    elif partition_at(native_cursor) == partition:
        next_cursor = _save_cursor(client, native_cursor, partition - partitions.start)
    else:
        next_partition = partition_at(native_cursor)
        next_id = _id_of(pages.partitions) if client.is_cluster else 0
        next_cursor = next_id * MAX_PARTITION_COUNT + next_partition - partitions.start
        while keys and client.shared.host.partition_of(keys[-1]) == next_partition:
            keys.pop()
    if next_cursor and client.is_cluster:
        _save_partitions(client, next_cursor, pages.partitions)
    if options.type_name is not None:
        keys = yield from keys_of_type(keys, options.type_name.lower())
    return [b"%d" % next_cursor, listed_names(client, keys)]


def _save_cursor(client: Client, native_cursor: bytes, partition_index: int) -> int:
    """Remember a native cursor that points into a partition, and return the Redis cursor that names it."""
    saved_id = client.shared.random.randrange(1, _SAVED_IDS)
    cursor = saved_id * MAX_PARTITION_COUNT + partition_index
    cursors = client.shared.cursors
    cursors[client.namespace, cursor] = native_cursor
    if len(cursors) > _CURSORS_LIMIT:
        oldest = next(iter(cursors))
        del cursors[oldest]
    return cursor


def _scanned_partitions(client: Client, cursor: int) -> Sequence[int]:
    """Return the partitions with which a scan began."""
    current = covered_partitions(client)
    saved_id = cursor // MAX_PARTITION_COUNT
    if not cursor or not client.is_cluster or saved_id == _id_of(current):
        return current
    return client.shared.scanned_partitions.get(saved_id) or client.shared.host.partitions(client.namespace)


def _id_of(partitions: Sequence[int]) -> int:
    """Return an id that stays the same when the node restarts."""
    return _SAVED_IDS + crc32(array("I", partitions))


def _save_partitions(client: Client, cursor: int, partitions: Sequence[int]) -> None:
    saved = client.shared.scanned_partitions
    saved_id = cursor // MAX_PARTITION_COUNT
    saved.pop(saved_id, None)  # makes it the newest
    saved[saved_id] = partitions
    if len(saved) > _PARTITION_LISTS_LIMIT:
        oldest = next(iter(saved))
        del saved[oldest]


def keys_of_type(keys: list[bytes], name: bytes) -> Steps[list[bytes]]:
    """Return the qualified keys for which ``TYPE`` gives this name."""
    entries = yield gather([native.fetch(key) for key in keys])
    return [key for key, entry in zip(keys, entries, strict=True) if type_name(entry).encode() == name]


@command("KEYS", 2, READ, note=_OWN_SLOTS)
def _keys(client: Client, pattern: bytes) -> Steps[list[bytes]]:
    pages = KeyPages(client, covered_partitions(client), pattern)
    stop_partition = client.shared.host.partitions(client.namespace).stop
    page = yield from _read_pages(pages, b"", count=PAGE_LIMIT_COUNT, stop_partition=stop_partition)
    return listed_names(client, page.keys)


@command("DBSIZE", 1, READ, note=f"Scans while invalidated keys are being removed. {_OWN_SLOTS}")
def _dbsize(client: Client) -> Steps[int]:
    return KeyPages(client, covered_partitions(client)).count()


@command("RANDOMKEY", 1, READ, note=f"Not uniform. {_OWN_SLOTS}")
def _randomkey(client: Client) -> Steps[bytes | None]:
    pages = KeyPages(client, covered_partitions(client))
    if not pages.partitions:
        return None
    keys = yield from _next_keys(pages, cursor=pack_cursor(client.random.choice(pages.partitions)))
    if not keys:  # wrap around
        keys = yield from _next_keys(pages, cursor=b"")
    if not keys:
        return None
    return client.random.choice(listed_names(client, keys))


def _next_keys(pages: KeyPages, cursor: bytes) -> Steps[list[bytes]]:
    """Return the keys of the first page after a cursor that has any."""
    while True:
        page = yield from pages.read(cursor, count=100)
        if page.keys or not page.cursor:
            return page.keys
        cursor = page.cursor


@cluster_command("CLUSTER|COUNTKEYSINSLOT", 3, f"{READ} cluster", note=_SCANS_PARTITION)
def _count_keys_in_slot(client: Client, argument: bytes) -> Steps[int]:
    slot = integer(argument)
    pages = _pages_of_slot(client, slot)
    cursor = b""
    total = 0
    while True:
        cursor, keys = yield from pages.read(cursor, PAGE_LIMIT_COUNT)
        total += len(_in_slot(keys, slot))
        if not cursor:
            return total


@cluster_command("CLUSTER|GETKEYSINSLOT", 4, f"{READ} cluster", note=_SCANS_PARTITION)
def _get_keys_in_slot(client: Client, *arguments: bytes) -> Steps[list[bytes]]:
    slot, count = map(integer, arguments)
    if count < 0:
        raise CommandError("ERR Invalid number of keys")
    pages = _pages_of_slot(client, slot)
    found: list[bytes] = []
    size_bytes = 0
    cursor = b""
    while True:
        cursor, keys = yield from pages.read(cursor, PAGE_LIMIT_COUNT)
        keys = _in_slot(keys, slot)[: count - len(found)]
        found += keys
        size_bytes += _listed_bytes(keys)
        if size_bytes > client.shared.reply_limit_bytes:
            raise CommandError("ERR too many keys for one reply; ask for fewer")
        if not cursor or len(found) == count:
            return found


def _pages_of_slot(client: Client, slot: int) -> KeyPages:
    if not 0 <= slot < SLOT_COUNT:
        raise CommandError("ERR Invalid slot")
    partitions = client.shared.host.partitions(client.namespace)
    return KeyPages(client, [partitions[slot * len(partitions) // SLOT_COUNT]])


def _in_slot(keys: list[bytes], slot: int) -> list[bytes]:
    """Return those of some qualified keys that are in a slot, unqualified."""
    return [key for key in map(user_key, keys) if slot_of(key) == slot]
