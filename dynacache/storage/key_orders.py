"""Sorted iteration over a partition's keys, for scans, in bounded steps.

A small partition is sorted on demand. A large one gets an *order* while it is being scanned: sorted runs of its keys,
built one run per call and merged as they are read. The store adds each new key to the order, so it serves any cursor.
It may still contain keys that were removed.

Only one order is built at a time, and none is dropped while its scan is waiting for it, so concurrent scans cannot
starve each other. A permanent sorted index would slow down every insert for the sake of a rare operation.
"""

import heapq
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterator
from itertools import chain, groupby, takewhile

import attrs

__all__ = ["IDLE_MS", "ORDERS_LIMIT_COUNT", "RUN_COUNT", "SMALL_COUNT", "KeyOrders"]

SMALL_COUNT = 4_096
"""Keys of a partition up to which no order is kept."""

RUN_COUNT = 4_096
"""Keys that one call sorts: a millisecond or two."""

ORDERS_LIMIT_COUNT = 16
"""Orders kept at a time, at 8 bytes a key; one more takes the place of the one unused for longest."""

IDLE_MS = 30_000
"""An order that nobody has asked for so long is let go."""

_AWAITED_MS = 1_000
"""So long after it was asked for, an order that has not been read yet keeps its place."""

_RELEASED_RUNS = 4
"""Runs of dropped orders that one call frees: all at once would be a pause."""

_ESCAPED, _UNESCAPED = b"\0\0", b"\1"
"""Where the keys of the default namespace begin; those of all others lie between the two (``namespaces.names``)."""


@attrs.define(eq=False)
class _Order:
    """The keys of one large partition."""

    unsorted: list[bytes]
    room: int
    """Keys that may still arrive. Beyond that a new order is cheaper than this one, full of keys that have gone."""
    asked_ms: int
    was_read: bool = False
    runs: list[tuple[bytes, ...]] = attrs.field(factory=list)

    @property
    def is_ready(self) -> bool:
        """Whether the call that reads it can sort what is left."""
        return len(self.unsorted) < RUN_COUNT

    def sort_run(self) -> None:
        """Sort some more keys."""
        self.runs.append(tuple(sorted(self.unsorted[-RUN_COUNT:])))
        del self.unsorted[-RUN_COUNT:]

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
        rests = [map(run.__getitem__, range(bisect_left(run, first), len(run))) for run in (*self.runs, self.unsorted)]
        for key, _ in groupby(heapq.merge(*rests)):
            yield key


@attrs.define(eq=False)
class KeyOrders:
    """The orders of one store. Whoever adds a key to a partition in ``kept`` calls ``arrived``."""

    _keys_of: Callable[[int], Collection[bytes]]
    kept: dict[int, _Order] = attrs.field(factory=dict)
    """By partition, the one unused for longest first."""
    _dropped: list[tuple[bytes, ...]] = attrs.field(factory=list)

    def behind(self, partition: int, prefix: bytes, after: bytes, now_ms: int) -> tuple[Iterator[bytes], int] | None:
        """Return those of a partition's keys that have a prefix and follow ``after``, in order, perhaps among some
        that have gone, and how many keys were looked at to begin. They are to be read before the store changes. An
        empty prefix means the default namespace.

        None if the order is not ready: this call has worked on it, so ask again.
        """
        keys = self._keys_of(partition)
        if len(keys) <= SMALL_COUNT:
            return iter(_sorted_behind(keys, prefix, after)), len(keys)
        order = self.kept.pop(partition, None)
        if order is None:
            self._begin(partition, keys, now_ms)
            return None
        self.kept[partition], order.asked_ms = order, now_ms
        if order.is_ready:
            order.was_read = True
            return order.behind(prefix, after), len(order.runs)
        self._sort_run(order)
        return None

    def arrived(self, partition: int, key: bytes) -> None:
        """Take note of a key that is new in a partition whose order is kept."""
        order = self.kept[partition]
        order.unsorted.append(key)
        order.room -= 1
        if order.room < 0:
            self._drop(partition)

    def tend(self, now_ms: int) -> None:
        """Let go of what nobody scans any more, a little at a time."""
        del self._dropped[-_RELEASED_RUNS:]
        for partition, order in self.kept.items():
            if now_ms - order.asked_ms >= IDLE_MS:
                self._drop(partition)
                return

    def _begin(self, partition: int, keys: Collection[bytes], now_ms: int) -> None:
        """Begin an order, or help to finish the one that is in its way."""
        for other in self.kept.values():
            if not other.is_ready:
                self._sort_run(other)
                return
        if len(self.kept) >= ORDERS_LIMIT_COUNT:
            spare = [each for each, old in self.kept.items() if old.was_read or now_ms - old.asked_ms >= _AWAITED_MS]
            if not spare:
                return
            self._drop(spare[0])
        self.kept[partition] = _Order(list(keys), len(keys), now_ms)

    def _sort_run(self, order: _Order) -> None:
        del self._dropped[-_RELEASED_RUNS:]  # so that runs go faster than they come
        order.sort_run()

    def _drop(self, partition: int) -> None:
        self._dropped += self.kept.pop(partition).runs


def _sorted_behind(keys: Collection[bytes], prefix: bytes, after: bytes) -> list[bytes]:
    if prefix:
        return sorted([key for key in keys if key.startswith(prefix) and key > after])
    return sorted([key for key in keys if key > after and (key[0] or key.startswith(_ESCAPED))])
