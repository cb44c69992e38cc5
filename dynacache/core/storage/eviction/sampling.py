"""The policies ``lru``, ``ttl`` and ``random``, which evict the best of some entries drawn at random.

``lru`` and ``ttl`` keep their best candidates in a pool from one victim to the next, as Redis does.

Scattered victims free no segment until the cleaner has copied the entries between them. So a search for many victims
also takes those *neighbors* of a drawn victim, in its segment, that rank no higher.

Under ``lru``, a cell holds the 8-bit *tick* of the last use. The tick advances each time a sixty-fourth of the entries'
bytes has been inserted. It wraps after four times the cache's size, when an unused entry has long been evicted if
memory was short.
"""

from bisect import insort
from operator import itemgetter
from random import Random
from typing import Final

from dynacache.core.storage.eviction.policy import EvictionPolicy
from dynacache.core.storage.formats import ENTRY_KEY_AT, ENTRY_SEGMENT_AT, ENTRY_SHARD_AT
from dynacache.core.storage.primitives import key_hash, read_expiry
from dynacache.core.storage.segments import Entry, Queue, Segment
from dynacache.core.storage.tables import Table

DRAW_COUNT: Final = 7
"""Entries drawn for one victim; more while the pool is nearly empty."""

POOL_COUNT: Final = 16

_SCATTERED_COUNT: Final = 8
"""Victims that a search draws before it takes neighbors."""

_TRIES_COUNT: Final = 32
_TICK_MASK: Final = 255
_TICKS_IN_TURNOVER_LOG: Final = 6
_STEPS: Final = [bytes([tick]) * 256 for tick in range(256)]
_SPAN_LOG: Final = 4
"""The first read in each span of ``2**_SPAN_LOG`` ticks, a quarter of a turnover, is reported to other replicas."""

_NEWS: Final = [bytes([tick >> _SPAN_LOG != span for tick in range(256)]) for span in range(256 >> _SPAN_LOG)]
_RECENT: Final = bytes([-tick & _TICK_MASK < 1 << _SPAN_LOG for tick in range(256)])
"""By cell value, whether it is less than a span old at tick 0."""

_rank_of = itemgetter(0)


class Drawn(EvictionPolicy):
    """The policy ``random``."""

    evicts = True

    def __init__(self, table: Table, random: Random, limit_bytes: int = 0) -> None:
        super().__init__(table, limit_bytes, sampled=True)
        self._random = random
        self._drawn_count = 0
        self._segment: Segment | None = None
        """The segment from which this search takes neighbors."""
        self._highest_rank = 0
        """The rank of the victim that was drawn there."""

    def begin_search(self) -> None:
        """Draw the next victims."""
        self._drawn_count = 0
        self._segment = None

    def victim(self, spared: bytes | None) -> "Entry | None":
        """Return a neighbor of the last victim, or draw a new one."""
        if self._segment is not None and (neighbor := self._neighbor(self._segment, spared)):
            return neighbor
        entry = self._choose(spared)
        self._drawn_count += 1
        if entry is not None and self._drawn_count > _SCATTERED_COUNT:
            self._segment = entry[ENTRY_SEGMENT_AT]
            self._highest_rank = self._rank(entry)
        return entry

    def _neighbor(self, segment: Segment, spared: bytes | None) -> "Entry | None":
        if self.table.log.segments[segment.number] is not segment:  # it has been freed
            return None
        for _ in range(DRAW_COUNT):
            entry: Entry = segment.next_entry()
            if self._rank(entry) <= self._highest_rank and entry[ENTRY_KEY_AT] != spared:
                return entry
        return None

    def _rank(self, entry: Entry) -> int:
        return 0

    def _choose(self, spared: bytes | None) -> "Entry | None":
        """Return any entry."""
        if not self.main.count:
            return None
        entry = self._draw()
        for _ in range(2):
            if entry[ENTRY_KEY_AT] != spared:
                return entry
            self.table.move(entry, self.main)
            entry = self.main.segments[0].first()
        return None

    def _draw(self) -> Entry:
        segments = self.main.segments
        random = self._random.random
        for _ in range(_TRIES_COUNT):
            segment = segments[int(random() * len(segments))]
            offsets = segment.offsets
            at = int(random() * len(offsets))
            if entry := segment.entry(offsets[at]):
                return entry
            offsets[at] = offsets[-1]  # A dead entry is drawn only once.
            offsets.pop()
        return segment.first()


class SoonestExpiry(Drawn):
    """The policy ``ttl``."""

    def __init__(self, table: Table, random: Random, limit_bytes: int = 0) -> None:
        super().__init__(table, random, limit_bytes)
        self._pool: list[tuple[int, int, bytes]] = []
        """(rank, shard, key), lowest rank first."""

    def _choose(self, spared: bytes | None) -> "Entry | None":
        """Return the candidate of the lowest rank."""
        pool = self._pool
        for _ in range(max(DRAW_COUNT, POOL_COUNT - len(pool)) if self.main.count else 0):
            entry = self._draw()
            rank = self._rank(entry)
            candidate = rank, entry[ENTRY_SHARD_AT], entry[ENTRY_KEY_AT]
            if (len(pool) < POOL_COUNT or rank < pool[-1][0]) and candidate not in pool:
                insort(pool, candidate, key=_rank_of)
                del pool[POOL_COUNT:]
        while pool:
            rank, shard, key = pool.pop(0)
            found = None if key == spared else self.table.find(shard, key)
            if found and found[ENTRY_SEGMENT_AT].queue is self.main and self._rank(found) <= rank:
                return found
        return super()._choose(spared)

    def _rank(self, entry: Entry) -> int:
        expire_ms: int = read_expiry(self.table.versions(entry))[0]
        return expire_ms or 1 << 64


class LeastRecentlyUsed(SoonestExpiry):
    """The policy ``lru``: the same pool, ranked by the tick of the last use."""

    def __init__(self, table: Table, random: Random, limit_bytes: int) -> None:
        super().__init__(table, random, limit_bytes)
        self._ticks = 1 << _TICKS_IN_TURNOVER_LOG  # so that a cell that was never used is old
        self.steps = _STEPS[self._ticks]
        self.news = _NEWS[self._ticks >> _SPAN_LOG]
        self.newcomer_share = 1.0
        self._bytes_until_tick = 1

    def admit(self, hashed: int, size: int, returned: bool) -> Queue:
        """Count a use of a new entry."""
        if self.is_restoring:
            return self.main
        self.count_turnover(size)
        self._bytes_until_tick -= size
        if self._bytes_until_tick <= 0:
            self._ticks += 1
            tick = self._ticks & _TICK_MASK
            self.steps = _STEPS[tick]
            self.news = _NEWS[tick >> _SPAN_LOG]
            self._bytes_until_tick = self.main.size_bytes >> _TICKS_IN_TURNOVER_LOG
        self.cells[hashed & self.mask] = self.steps[0]
        return self.main

    def uses_by_cell(self) -> bytes:
        """Return 1 for a use within the last quarter of a turnover."""
        start = -self._ticks & _TICK_MASK
        return _RECENT[start:] + _RECENT[:start]

    def _rank(self, entry: Entry) -> int:
        return self._ticks - (self._ticks - self.cells[key_hash(entry[ENTRY_KEY_AT]) & self.mask] & _TICK_MASK)
