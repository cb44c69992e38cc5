"""Sorted iteration over a partition's keys, for scans, in bounded steps.

A small partition is sorted on demand. A large one gets an *order* while it is being scanned: its keys in small packed
blocks, each for one range of keys. A block is unsorted until it is read, and splits when it is full. The store adds
each new key to the order, so it serves any cursor. It may still contain keys that were removed.

Only one order is built at a time, and none is dropped while its scan is waiting for it, so concurrent scans cannot
starve each other. A permanent sorted index would slow down every insert for the sake of a rare operation.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate, chain, takewhile
from typing import Final

import attrs
import msgpack

from dynacache.core.storage.formats import ENTRY_KEY_AT
from dynacache.core.storage.heap_memory import HeapMemory
from dynacache.core.storage.segments import Entry, Log, Memory
from dynacache.core.storage.tables import BATCH_COUNT, Table
from dynacache.core.storage.walks import advance

SMALL_COUNT = 2_048
"""Keys of a partition up to which no order is kept."""

_SORTS_LIMIT: Final = 4
"""Sorting a partition for more pages than this costs more than an order."""
_LEAST_PAGE_COUNT: Final = 16

RUN_COUNT = 1_024
"""One call adds half as many keys to an order: a few milliseconds. A block has up to eight times as many bytes."""

ORDERS_LIMIT_COUNT: Final = 16
ORDERS_SHARE: Final = 1 / 128
"""A new order replaces the least recently used one if there are this many, and they take this share of the store."""

IDLE_MS: Final = 30_000
"""A sorted order is dropped if no scan has used it for this long."""

FREED_COUNT: Final = 256
"""Blocks that one call of ``tend`` frees."""

_BLOCK_BYTES: Final = 8 * RUN_COUNT
"""A block is a mapping of its own, because the heap would return them all to the system in one pause."""

_AWAITED_MS: Final = 1_000
"""So long after it was asked for, an order that has not been read yet keeps its place."""

_ESCAPED, _UNESCAPED = b"\0\0", b"\1"
"""Where the keys of the default namespace begin; those of all others lie between the two (``namespaces.names``)."""

_pack = msgpack.Packer().pack

_Since = Callable[[bytes], Iterable[bytes]]
"""Returns the keys from one on, in order."""


@attrs.define(eq=False)
class _Order:
    """The keys of one large partition."""

    log: Log
    unread: Iterator[list[Entry]] | None
    """The rest of the walk through the partition."""
    room: int
    """Keys that may still arrive. Beyond that a new order is cheaper than this one, full of keys that have gone."""
    asked_ms: int
    was_read: bool = False
    blocks: list[Memory] = attrs.field(factory=list)
    """Each ends at its ``tell()``."""
    bounds: list[bytes] = attrs.field(factory=list)
    """The least key of each block but the first."""
    made: list[Memory] = attrs.field(factory=list)
    """The blocks, oldest first. The system joins neighboring mappings, so they are freed from one end."""

    def __attrs_post_init__(self) -> None:
        self._open(0)

    def _open(self, at: int) -> None:
        self.made.append(self.log.map(_BLOCK_BYTES) or HeapMemory(_BLOCK_BYTES))
        self.blocks.insert(at, self.made[-1])

    def add(self, key: bytes) -> int:
        """Add a key; return the work done."""
        at = bisect_right(self.bounds, key)
        item = _pack(key)
        block = self.blocks[at]
        if block.tell() + len(item) <= 8 * RUN_COUNT:
            block.write(item)
            return 1
        keys = self._sorted(at, key)
        items = list(map(_pack, keys))
        ends = list(accumulate(map(len, items)))
        cut = bisect_right(ends, ends[-1] >> 1) or 1
        block.seek(0)
        block.write(b"".join(items[:cut]))
        if cut < len(keys):
            self._open(at + 1)
            self.blocks[at + 1].write(b"".join(items[cut:]))
            self.bounds.insert(at, keys[cut])
        return 1 + (len(keys) >> 1)

    def build(self) -> None:
        """Add some more of the partition's keys."""
        steps = (sum([self.add(entry[ENTRY_KEY_AT]) for entry in entries]) for entries in self.unread or ())
        if advance(steps, RUN_COUNT >> 1) < RUN_COUNT >> 1:
            self.unread = None

    def since(self, first: bytes) -> Iterator[bytes]:
        """Yield the keys from one on, in order."""
        for at in range(bisect_right(self.bounds, first), len(self.blocks)):
            keys = self._sorted(at)
            yield from keys[bisect_left(keys, first) :]

    def _sorted(self, at: int, *more: bytes) -> list[bytes]:
        """Return a block's keys and ``more``. One that went and came again was added twice."""
        unpacker = msgpack.Unpacker(read_size=8 * RUN_COUNT)
        unpacker.feed(self.blocks[at][: self.blocks[at].tell()])
        return sorted({*unpacker, *more})


@attrs.define(eq=False)
class SortedKeys:
    """The orders of one store. Code that adds a key to a partition in ``kept`` must call ``arrived``."""

    _live: Table
    _limit_bytes: int = 0
    kept: dict[int, _Order] = attrs.field(factory=dict)
    """By partition, the one unused for longest first."""

    dropped: list[_Order] = attrs.field(factory=list)
    """Orders that are being freed."""

    def behind(self, partition: int, prefix: bytes, after: bytes, now_ms: int) -> tuple[Iterator[bytes], int] | None:
        """Return those of a partition's keys that have a prefix and follow ``after``, in order, perhaps among some
        that have gone, and how many keys were looked at to begin. They are to be read before the store changes. An
        empty prefix means the default namespace.

        None if the order is not ready: this call has worked on it, so ask again.
        """
        reader = self._reader(partition, now_ms, SMALL_COUNT)
        if reader is None:
            return None
        since, examined = reader
        return _behind(since, prefix, after), examined

    def all_behind(
        self, partition: int, after: bytes, now_ms: int, page_bytes: int
    ) -> tuple[Iterator[bytes], int] | None:
        """As ``behind``, for all namespaces and a reader that takes ``page_bytes`` of entries at a time."""
        page_count = page_bytes * self._live.count // max(1, self._live.size_bytes)
        reader = self._reader(partition, now_ms, min(SMALL_COUNT, _SORTS_LIMIT * max(page_count, _LEAST_PAGE_COUNT)))
        if reader is None:
            return None
        since, examined = reader
        return iter(since(after + b"\0")), examined

    def _reader(self, partition: int, now_ms: int, small_count: int) -> tuple[_Since, int] | None:
        """Return a way to read a partition's keys and the work that it took, or None if its order is not ready."""
        if self._live.shards[partition].count <= small_count:
            keys = self._live.keys(partition)
            return _sorted_reader(keys), len(keys)
        order = self.kept.pop(partition, None)
        if order is None:
            self._begin(partition, now_ms)
            return None
        self.kept[partition] = order
        order.asked_ms = now_ms
        if order.unread is None:
            order.was_read = True
            return order.since, RUN_COUNT >> 1
        order.build()
        return None

    def arrived(self, partition: int, key: bytes) -> None:
        """Take note of a key that is new in a partition whose order is kept."""
        order = self.kept[partition]
        order.add(key)
        order.room -= 1
        if order.room < 0:
            self.dropped.append(self.kept.pop(partition))

    def tend(self, now_ms: int) -> None:
        """Drop the orders that no scan uses any more, a few at a time."""
        if self.dropped:
            last = self.dropped[-1]
            for block in last.made[-FREED_COUNT:]:
                block.close()
            del last.made[-FREED_COUNT:], last.blocks[-FREED_COUNT:], last.bounds[-FREED_COUNT:]
            self.dropped = [order for order in self.dropped if order.blocks]
        for partition, order in self.kept.items():
            if now_ms - order.asked_ms >= IDLE_MS:
                self.dropped.append(self.kept.pop(partition))
                return

    def _begin(self, partition: int, now_ms: int) -> None:
        """Begin an order, or help to finish the one that is in its way."""
        for other in self.kept.values():
            if other.unread is not None:
                other.build()
                return
        size_bytes = _BLOCK_BYTES * sum(len(order.blocks) for order in self.kept.values())
        if len(self.kept) >= ORDERS_LIMIT_COUNT and size_bytes >= self._limit_bytes:
            spare = [each for each, old in self.kept.items() if old.was_read or now_ms - old.asked_ms >= _AWAITED_MS]
            if not spare:
                return
            self.dropped.append(self.kept.pop(spare[0]))
        unread = self._live.batches(partition, min(RUN_COUNT, BATCH_COUNT))
        self.kept[partition] = _Order(self._live.log, unread, self._live.shards[partition].count, now_ms)


def keys_behind(keys: list[bytes], prefix: bytes, after: bytes) -> Iterator[bytes]:
    """Return those of some keys that have a prefix and follow ``after``, in order."""
    return _behind(_sorted_reader(keys), prefix, after)


def _sorted_reader(keys: list[bytes]) -> _Since:
    keys.sort()
    return lambda first: keys[bisect_left(keys, first) :]


def _behind(since: _Since, prefix: bytes, after: bytes) -> Iterator[bytes]:
    """Return the keys of a prefix that follow ``after``, given a way to read all keys from one on."""
    first = after + b"\0"
    start = prefix or _ESCAPED
    found = takewhile(lambda key: key.startswith(start), since(max(start, first)))
    return found if prefix else chain(found, since(max(_UNESCAPED, first)))
