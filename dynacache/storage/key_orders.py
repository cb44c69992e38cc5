"""Sorted iteration over a partition's keys, for scans, in bounded steps.

A small partition is sorted on demand. A large one gets an *order* while it is being scanned: sorted runs of its keys,
built one run per call and merged as they are read. The store adds each new key to the order, so it serves any cursor.
It may still contain keys that were removed.

Only one order is built at a time, and none is dropped while its scan is waiting for it, so concurrent scans cannot
starve each other. A permanent sorted index would slow down every insert for the sake of a rare operation.
"""

import heapq
from array import array
from bisect import bisect_left
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from itertools import accumulate, chain, groupby, islice, takewhile
from typing import Final

from dynacache.storage.tables import Table

SMALL_COUNT = 2_048
"""Keys of a partition up to which no order is kept."""

RUN_COUNT = 2_048
"""Keys that one call reads and sorts: two or three milliseconds."""

ORDERS_LIMIT_COUNT: Final = 16
"""Orders kept at a time, each with a copy of its keys; one more takes the place of the one unused for longest."""

IDLE_MS: Final = 30_000
"""An order that nobody has asked for so long is let go."""

_AWAITED_MS: Final = 1_000
"""So long after it was asked for, an order that has not been read yet keeps its place."""

_ESCAPED, _UNESCAPED = b"\0\0", b"\1"
"""Where the keys of the default namespace begin; those of all others lie between the two (``namespaces.names``)."""


@dataclass(frozen=True, slots=True)
class _Run:
    """Sorted keys, joined into one string."""

    _keys: bytes
    _starts: "array[int]"

    def __len__(self) -> int:
        return len(self._starts) - 1

    def __getitem__(self, number: int) -> bytes:
        return self._keys[self._starts[number] : self._starts[number + 1]]


@dataclass(eq=False, slots=True)
class _Order:
    """The keys of one large partition."""

    unread: Iterator[bytes] | None
    """The rest of the walk through the partition."""
    room: int
    """Keys that may still arrive. Beyond that a new order is cheaper than this one, full of keys that have gone."""
    asked_ms: int
    was_read: bool = False
    runs: list[_Run] = field(default_factory=list)
    unsorted: list[bytes] = field(default_factory=list)

    @property
    def is_ready(self) -> bool:
        """Whether the call that reads it can sort what is left."""
        return self.unread is None and len(self.unsorted) < RUN_COUNT

    def sort_run(self) -> None:
        """Sort some more keys."""
        if self.unread is None:
            keys = self.unsorted[-RUN_COUNT:]
            del self.unsorted[-RUN_COUNT:]
        elif len(keys := list(islice(self.unread, RUN_COUNT))) < RUN_COUNT:
            self.unread = None
        keys.sort()
        self.runs.append(_Run(b"".join(keys), array("I", accumulate(map(len, keys), initial=0))))

    def behind(self, prefix: bytes, after: bytes) -> Iterator[bytes]:
        """Return the keys with a prefix behind a key; one that went and came again is in several runs, and here
        once."""
        self.unsorted.sort()
        if prefix:
            return self._with_prefix(prefix, after)
        return chain(self._with_prefix(_ESCAPED, after), self._from(max(_UNESCAPED, after + b"\0")))

    def _with_prefix(self, prefix: bytes, after: bytes) -> Iterator[bytes]:
        return takewhile(lambda key: key.startswith(prefix), self._from(max(prefix, after + b"\0")))

    def _from(self, first: bytes) -> Iterator[bytes]:
        runs: list[_Run | list[bytes]] = [*self.runs, self.unsorted]
        rests = [map(run.__getitem__, range(bisect_left(run, first), len(run))) for run in runs]
        for key, _ in groupby(heapq.merge(*rests)):
            yield key


@dataclass(eq=False, slots=True)
class KeyOrders:
    """The orders of one store. Whoever adds a key to a partition in ``kept`` calls ``arrived``."""

    _live: Table
    kept: dict[int, _Order] = field(default_factory=dict)
    """By partition, the one unused for longest first."""

    def behind(self, partition: int, prefix: bytes, after: bytes, now_ms: int) -> tuple[Iterator[bytes], int] | None:
        """Return those of a partition's keys that have a prefix and follow ``after``, in order, perhaps among some
        that have gone, and how many keys were looked at to begin. They are to be read before the store changes. An
        empty prefix means the default namespace.

        None if the order is not ready: this call has worked on it, so ask again.
        """
        if self._live.shards[partition].count <= SMALL_COUNT:
            keys = self._live.keys(partition)
            return iter(_sorted_behind(keys, prefix, after)), len(keys)
        order = self.kept.pop(partition, None)
        if order is None:
            self._begin(partition, now_ms)
            return None
        self.kept[partition], order.asked_ms = order, now_ms
        if order.is_ready:
            order.was_read = True
            return order.behind(prefix, after), len(order.runs)
        order.sort_run()
        return None

    def arrived(self, partition: int, key: bytes) -> None:
        """Take note of a key that is new in a partition whose order is kept."""
        order = self.kept[partition]
        order.unsorted.append(key)
        order.room -= 1
        if order.room < 0:
            del self.kept[partition]

    def tend(self, now_ms: int) -> None:
        """Let go of what nobody scans any more, a little at a time."""
        for partition, order in self.kept.items():
            if now_ms - order.asked_ms >= IDLE_MS:
                del self.kept[partition]
                return

    def _begin(self, partition: int, now_ms: int) -> None:
        """Begin an order, or help to finish the one that is in its way."""
        for other in self.kept.values():
            if not other.is_ready:
                other.sort_run()
                return
        if len(self.kept) >= ORDERS_LIMIT_COUNT:
            spare = [each for each, old in self.kept.items() if old.was_read or now_ms - old.asked_ms >= _AWAITED_MS]
            if not spare:
                return
            del self.kept[spare[0]]
        self.kept[partition] = _Order(self._live.walk(partition), self._live.shards[partition].count, now_ms)


def _sorted_behind(keys: Collection[bytes], prefix: bytes, after: bytes) -> list[bytes]:
    if prefix:
        return sorted([key for key in keys if key.startswith(prefix) and key > after])
    return sorted([key for key in keys if key > after and (key[0] or key.startswith(_ESCAPED))])
