"""The policies ``s3fifo`` and ``lfu``: S3-FIFO (Yang et al., SOSP 2023), measured in bytes.

A new entry joins the *small* queue. At its front, an entry that was used moves to the *main* queue, and any other is
evicted. At the front of the main queue, an entry is requeued with one use fewer, or evicted if it has none. A key that
returns while its ghost exists goes straight to the main queue.

An entry with a recent use is requeued whatever its count (``use_cells``). Time is measured in *periods*. One ends when
a twentieth of the entries' bytes has been inserted, or all of them have been requeued.

Until the store is full for the first time, and whenever the small queue overflows, entries enter the main queue without
a use. A loop longer than the cache then keeps its first part instead of nothing.

Requeueing copies an entry, so a search may requeue only a limited number. If the front is then still in use, the victim
comes from a *probe*, which looks for an unused entry along both queues and moves nothing. It examines large entries
separately, because a few of them can hold most of the memory.

The small queue always has room for 1 % of the memory, so that a new entry has time for its first read. A probe does not
shrink it further. A store that is still filling offers that room from the start, or the first writes after a restart
would lead the main queue, ahead of all the older entries that are restored.

``lfu`` is the same algorithm with a 1 % small queue instead of 10 %, and up to 15 uses instead of 3. On the recorded
traces, plain LFU with aging was never more than a point better.
"""

from collections.abc import Callable
from math import inf
from typing import Final

import attrs

from dynacache.core.storage import primitives
from dynacache.core.storage.eviction.policy import EvictionPolicy
from dynacache.core.storage.eviction.use_cells import cell_tables
from dynacache.core.storage.formats import ENTRY_KEY_AT, ENTRY_LENGTH_AT, ENTRY_SEGMENT_AT
from dynacache.core.storage.memory.accounting import ENTRY_BYTES
from dynacache.core.storage.segments import Entry, Queue
from dynacache.core.storage.tables import Table

S3FIFO, LFU = (0.1, 3), (0.01, 15)
"""The small queue's share of the bytes, and the most uses that are counted."""

PATIENCE_COUNT: Final = 256
PATIENCE_PER_VICTIM: Final = 4
"""Entries that a search may requeue: at its start, and for each victim."""

_PROBE_COUNT: Final = 512
"""The evenly spaced positions at which a probe examines each queue."""

_PROBE_RETREAT: Final = 2
"""A probe starts this many positions before the last one's find, so that old entries go first."""

_LEAST_SMALL_SHARE: Final = 0.01
_PERIOD_SHARE: Final = 0.05
_SLACK: Final = 1.25
_PATIENCE_BYTES_LOG: Final = 15
"""Moving ``2**_PATIENCE_BYTES_LOG`` bytes takes as much patience as examining an entry."""


@attrs.define(eq=False)
class _Probe:
    """Looks for victims along one queue, during one search."""

    queue: Queue
    start: int = 0
    least_rank: float = 0
    """The lowest rank that it can expect to find."""

    def find(self, rank_of: "Callable[[Entry], float]") -> "Entry | None":
        """Return an entry of the expected rank. If there is none, expect the lowest that was seen from now on."""
        segments = self.queue.segments
        lowest = inf
        for step in range(_PROBE_COUNT if segments else 0):
            position = (self.start + step) % _PROBE_COUNT
            segment = segments[position * len(segments) // _PROBE_COUNT]
            large = segment.next_listed() if segment.offsets else None
            for entry in filter(None, (large, segment.next_entry())):
                rank = rank_of(entry)
                if rank <= self.least_rank:
                    self.start = max(0, position - _PROBE_RETREAT)
                    return entry
                lowest = min(lowest, rank)
        self.least_rank = lowest
        return None


class S3Fifo(EvictionPolicy):
    """S3-FIFO with one of the tunings above."""

    evicts = True

    def __init__(self, table: Table, limit_bytes: int, small_share: float, most_uses: int) -> None:
        super().__init__(table, limit_bytes)
        self.newcomer_share = small_share
        self._most_uses = most_uses
        self._was_full = False
        self._first_small_bytes = limit_bytes * _LEAST_SMALL_SHARE
        self._patience = PATIENCE_COUNT
        self._probes: list[_Probe] = []
        self._begin_period(1)

    def _begin_period(self, period: int) -> None:
        self._tables = cell_tables(self._most_uses, period)
        self.steps = self._tables.used
        self.news = self._tables.news
        self._reset = self._tables.reset
        self._ranks = self._tables.ranks
        self._period_bytes = 0.0
        self._fruitful: Queue | None = None
        """The queue in which a probe last found a victim during this period."""

    def begin_search(self) -> None:
        """Renew the budget for requeueing."""
        self._patience = PATIENCE_COUNT
        self._probes = []

    def admit(self, hashed: int, size: int, returned: bool) -> Queue:
        """Return the queue for a new entry."""
        if self.is_restoring:
            return self.main
        slot = hashed & self.mask
        self.cells[slot] = self._reset[self.cells[slot]]
        small = self.small
        total_bytes = small.size_bytes + self.main.size_bytes + size
        self.count_turnover(size)
        self._period_bytes += size
        if self._period_bytes > total_bytes * _PERIOD_SHARE:
            self._begin_period(self._tables.next_period)
        share_bytes = total_bytes * self.newcomer_share
        if not self._was_full:
            share_bytes = max(share_bytes, self._first_small_bytes)
        if returned or (not self._was_full and small.size_bytes > share_bytes):
            return self.main
        if small.size_bytes > share_bytes * _SLACK + size:
            self.table.move(small.segments[0].first(), self.main)
        return small

    def uses_by_cell(self) -> bytes:
        """Return the use counts, up to 3."""
        return self._tables.uses

    def victim(self, spared: bytes | None) -> "Entry | None":
        """Return the first entry without a use."""
        self._was_full = True
        small = self.small
        main = self.main
        closed = None
        share_bytes = (small.size_bytes + main.size_bytes) * self.newcomer_share
        self._patience += PATIENCE_PER_VICTIM
        while True:
            queue = small if small.size_bytes >= share_bytes or not main.count else main
            if queue is closed:
                queue = main if queue is small else small
            if not queue.count:
                return None
            front = queue.segments[0]
            entry = front.first()
            if entry[ENTRY_KEY_AT] == spared:
                if queue.count == 1:
                    closed = queue
                else:
                    self.table.move(entry, queue)
                continue
            slot = primitives.key_hash(entry[ENTRY_KEY_AT]) & self.mask
            cell = self.cells[slot]
            if not self._ranks[cell]:
                self.cells[slot] = 0
                return entry
            if self._patience <= 0:
                return self._probe(entry, self._ranks[cell], spared)
            self._patience -= 1 + (min(entry[ENTRY_LENGTH_AT], self.table.log.large_bytes) >> _PATIENCE_BYTES_LOG)
            self.cells[slot] = self._reset[cell] if queue is small else self._tables.lowered[cell]
            self._period_bytes += (len(entry[ENTRY_KEY_AT]) + entry[ENTRY_LENGTH_AT] + ENTRY_BYTES) * _PERIOD_SHARE
            self.table.move(entry, main)
            closed = None

    def _probe(self, front: Entry, front_rank: int, spared: bytes | None) -> Entry:
        """Return an entry of the lowest rank that the probes find, or else ``front``.

        The queue of ``front`` comes first, so new entries stay while their queue is short and older ones are unused.
        If only the other has victims, that comes first for the rest of the period.
        """

        def rank_of(entry: Entry) -> float:
            _, _, _, key, length = entry
            ranks = self._tables.ranks if length < self.main.listed_bytes else self._tables.large_ranks
            return inf if key == spared else ranks[self.cells[primitives.key_hash(key) & self.mask]]

        self._probes = self._probes or [_Probe(self.small), _Probe(self.main)]
        preferred = self._fruitful or front[ENTRY_SEGMENT_AT].queue
        small, main = self._probes
        first, second = (small, main) if preferred is self.small else (main, small)
        if front[ENTRY_SEGMENT_AT].queue is self.main and self.small.size_bytes < self.entry_bytes * _LEAST_SMALL_SHARE:
            first = second = main
        while True:
            probe = first if first.least_rank <= second.least_rank else second
            if probe.least_rank >= front_rank:
                return front
            if entry := probe.find(rank_of):
                self._fruitful = probe.queue
                return entry
