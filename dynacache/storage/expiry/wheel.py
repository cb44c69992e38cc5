"""A hierarchical timing wheel of the keys that have a TTL.

Keys due within about an hour are in one-second buckets, later ones in wider buckets (``_LEVELS``). ``take`` returns
keys that are due, and ``divide`` moves keys from a wide bucket into narrower ones well before it is due. Both do a
bounded amount of work. Adding and removing are O(1), and a key is moved at most three times.

Every live record with a TTL is in exactly one bucket, which follows from its due second (``records.due_of``), so the
clock may jump in either direction. Reads never rely on the wheel: they check the record to the millisecond.

A bucket is a list of small dictionaries from key to shard. Unlike lists, they allow removal and are ignored by the
garbage collector. Each is filled to the point where it would resize, so an entry costs 27 to 34 bytes.
"""

import sys
from collections.abc import Callable, Iterable, Sequence
from heapq import heappop, heappush

import attrs

from dynacache.storage.memory.accounting import capacity, dictionary_bytes

__all__ = ["BUCKET_BYTES", "ExpiryWheel"]

BUCKET_BYTES = 272
"""Bytes of a bucket beside its chunks: a slot, a list, a number, a place in the heap."""

_LEVELS = ((0, 0), (6, 3_660), (12, 2**17), (18, 2**23))
"""Of each level the width of its buckets, as a power of two seconds, and how many seconds before it begins a bucket is
divided. The first wide ones: an hour and a minute, so that lives of an hour go to their second at once."""

_PART_COUNT = 64
"""Keys that are moved before it is asked again whether a slice is over."""

_BYTES_A_LOOK = 128
"""Growth that counts as one more key looked at: in a full store something is evicted for it."""

_CHUNK_ROOMS = (170, 341, 682, 1_365, 2_730, 5_461, 10_922, 21_845, 43_690)
_CHUNK_ROOM = [0, 85, 85, 85, 85, *(room for room in _CHUNK_ROOMS for _ in range(2))]
"""Keys that the last of so many chunks of a bucket may hold: as many as a dictionary takes in between two sizes, so
that full ones waste nothing. A few small ones first, as most buckets are small; never more than the last, as a larger
one would take longer than a millisecond to grow."""

_CHUNK_STEPS = len(_CHUNK_ROOM) - 1
_SPARSE = 4
"""A chunk is rebuilt when it has fewer keys than its room divided by this."""

_NEVER_S = 2**63

_Bucket = list[dict[bytes, int]]
_NO_BUCKET: _Bucket = []


@attrs.define(eq=False)
class _Level:
    """Buckets of ``2**log_s`` seconds. They are numbered by their first second divided by that; ``order`` is a heap of
    the numbers."""

    log_s: int
    lead_s: int
    buckets: dict[int, _Bucket] = attrs.field(factory=dict)
    order: list[int] = attrs.field(factory=list)

    def next_s(self) -> int:
        """Return the second from which the first bucket is to be divided, or emptied if it is of one second."""
        return (self.order[0] << self.log_s) - self.lead_s if self.order else _NEVER_S

    def has_begun(self, now_s: int) -> bool:
        """Tell whether there is a bucket whose first second has come."""
        return bool(self.order) and self.order[0] <= now_s >> self.log_s

    def begun_count(self, now_s: int) -> int:
        """Return how many keys are in such buckets: a walk over the top of the heap, as far as they go."""
        order, buckets, total, limit = self.order, self.buckets, 0, now_s >> self.log_s
        places = [0] if order else []
        for place in places:
            number = order[place]
            if number <= limit:
                total += sum(map(len, buckets[number]))
                places += [child for child in (2 * place + 1, 2 * place + 2) if child < len(order)]
        return total


@attrs.define(eq=False)
class ExpiryWheel:
    """The buckets. ``count`` is the number of keys, ``size_bytes`` what the wheel occupies, without keys.

    ``dues_of`` returns the due seconds of some (key, shard) that are in the wheel.
    """

    dues_of: Callable[[Sequence[tuple[bytes, int]]], Iterable[int]]
    count: int = 0
    size_bytes: int = 0
    _levels: list[_Level] = attrs.field(factory=lambda: [_Level(*level) for level in _LEVELS])
    _seconds: _Level = attrs.field(init=False)
    """The first of them."""

    _now_s: int = 0
    _near_s: int = 0
    """What is due before this second goes to the bucket of its second."""

    _divide_s: int = _NEVER_S
    """From this second on there is a wide bucket to divide."""

    _shards: list[int] = attrs.field(factory=list)
    """One number object for each shard, which all entries share."""

    def __attrs_post_init__(self) -> None:
        self._seconds = self._levels[0]

    def extend(self, shards: int) -> None:
        """Make room for ``shards`` more shards."""
        self._shards.extend(range(len(self._shards), len(self._shards) + shards))

    def add(self, shard: int, key: bytes, due: int) -> int:
        """Put a key that is not in the wheel and is due at second ``due`` into it; return the growth in bytes."""
        level, number = self._seconds, due
        if due >= self._near_s:
            level = self._level_of(due)
            number = due >> level.log_s
        bucket = level.buckets.get(number)
        growth = 0
        if bucket is None:
            bucket = level.buckets[number] = []
            heappush(level.order, number)
            if level is not self._seconds:
                self._divide_s = min(self._divide_s, level.next_s())
            growth = BUCKET_BYTES
        chunks = len(bucket)
        room = _CHUNK_ROOM[chunks] if chunks < _CHUNK_STEPS else _CHUNK_ROOMS[-1]
        if not chunks or len(bucket[-1]) >= room:
            bucket.append({})
            growth += dictionary_bytes(bucket[-1])
        chunk = bucket[-1]
        before = dictionary_bytes(chunk)
        chunk[key] = self._shards[shard]
        growth += dictionary_bytes(chunk) - before
        self.count += 1
        self.size_bytes += growth
        return growth

    def remove(self, shard: int, key: bytes, due: int) -> int:
        """Take a key out that was put in for second ``due``; return the growth in bytes (negative)."""
        bucket = self._seconds.buckets.get(due, _NO_BUCKET)
        place = len(bucket) - 1
        while place >= 0 and key not in bucket[place]:
            place -= 1
        if place < 0:
            bucket, place = self._find_wide(key, due)
        chunk = bucket[place]
        del chunk[key]
        size = dictionary_bytes(chunk)
        growth = 0
        if not chunk:
            del bucket[place]
            growth = -size
        elif len(chunk) * _SPARSE < capacity(size):
            bucket[place] = chunk = dict(chunk)
            growth = dictionary_bytes(chunk) - size
        self.count -= 1
        self.size_bytes += growth
        return growth

    def take(self, now_ms: int, count: int) -> list[tuple[bytes, int]]:
        """Take up to ``count`` (key, shard) that are due, earliest second first; ``divide`` what is late before."""
        taken: list[tuple[bytes, int]] = []
        while len(taken) < count and self._seconds.has_begun(now_ms // 1000):
            taken += self._draw(self._seconds, count - len(taken))
        return taken

    def divide(self, now_ms: int, count: int, late: bool = False) -> int:
        """Move keys out of wide buckets that have come near into narrower ones; return the looks that it took. Fewer
        than ``count``: all is done. ``late``: only out of buckets that have begun."""
        self._pass_to(now_ms // 1000)
        if self._now_s < self._divide_s:
            return 0
        looked = 0
        while looked < count and (level := self._next_to_divide(late)) is not None:
            before = self.size_bytes
            drawn = self._draw(level, min(_PART_COUNT, count - looked))
            for (key, shard), due in zip(drawn, self.dues_of(drawn), strict=True):
                self.add(shard, key, due)
            looked += 1 + len(drawn) + max(0, self.size_bytes - before) // _BYTES_A_LOOK
        self._divide_s = min(level.next_s() for level in self._levels[1:])
        return looked

    def due_count(self, now_ms: int) -> int:
        """Return how many keys are due, or in wide buckets that have begun and may be."""
        now_s = now_ms // 1000
        if now_s < self._divide_s:
            return self._seconds.begun_count(now_s)
        return sum(level.begun_count(now_s) for level in self._levels)

    def next_due_ms(self) -> int | None:
        """Return the instant at which there is something to take or to divide, None without any."""
        next_s = min(self._seconds.next_s(), self._divide_s)
        return None if next_s == _NEVER_S else next_s * 1000

    def recount_bytes(self) -> int:
        """Return ``size_bytes`` by visiting every chunk."""
        buckets = [bucket for level in self._levels for bucket in level.buckets.values()]
        return len(buckets) * BUCKET_BYTES + sum(sys.getsizeof(chunk) for bucket in buckets for chunk in bucket)

    def contents(self) -> dict[tuple[int, bytes], int]:
        """Return the due second of every (shard, key), for checkers; each is in a bucket of that second."""
        found: dict[tuple[int, bytes], int] = {}
        for level in self._levels:
            for number, bucket in level.buckets.items():
                entries = [entry for chunk in bucket for entry in chunk.items()]
                for (key, shard), due in zip(entries, self.dues_of(entries), strict=True):
                    assert due >> level.log_s == number, "a key is where it is looked for"
                    found[shard, key] = due
        return found

    def _pass_to(self, now_s: int) -> None:
        if now_s != self._now_s:
            first = self._levels[1]
            self._now_s = now_s
            self._near_s = (now_s + first.lead_s >> first.log_s) + 1 << first.log_s

    def _level_of(self, due: int) -> _Level:
        """Return the widest level at which the bucket of a second need not be divided yet. As long as nobody has told
        the time, the first key is taken to be due now: a wrong guess costs nothing but buckets."""
        if not self._now_s:
            self._pass_to(due)
        for level in reversed(self._levels):
            if due >> level.log_s > self._now_s + level.lead_s >> level.log_s:
                return level
        return self._seconds

    def _next_to_divide(self, late: bool) -> _Level | None:
        """Return the narrowest level of which a bucket is to be divided, the first."""
        for level in self._levels[1:]:
            if level.has_begun(self._now_s if late else self._now_s + level.lead_s):
                return level
        return None

    def _find_wide(self, key: bytes, due: int) -> tuple[_Bucket, int]:
        """Return the bucket in which a key is that is not in that of its second, and the place of its chunk."""
        for level in self._levels[1:]:
            bucket = level.buckets.get(due >> level.log_s, _NO_BUCKET)
            for place in reversed(range(len(bucket))):
                if key in bucket[place]:
                    return bucket, place
        raise AssertionError("a key is in a bucket of its due second")

    def _draw(self, level: _Level, count: int) -> list[tuple[bytes, int]]:
        """Take up to ``count`` (key, shard) out of the first bucket of a level, which goes when it is empty."""
        drawn: list[tuple[bytes, int]] = []
        bucket = level.buckets[level.order[0]]
        while bucket and len(drawn) < count:
            chunk = bucket[-1]
            pop = chunk.popitem
            drawn += [pop() for _ in range(min(len(chunk), count - len(drawn)))]
            if not chunk:
                self.size_bytes -= dictionary_bytes(bucket.pop())
        if not bucket:
            del level.buckets[heappop(level.order)]
            self.size_bytes -= BUCKET_BYTES
        self.count -= len(drawn)
        return drawn
