"""Timers of the records that have a TTL.

Each segment keeps the timers of its own entries, as a sorted array of ``due second << OFFSET_BITS | offset``. A timer
takes eight bytes and is freed with its segment, so removing an entry needs no search, and rewriting a TTL leaves
nothing behind. Once a second, the wheel looks for the segments whose first timer is due.

Reads never rely on the wheel: they check the record to the millisecond.
"""

from array import array
from bisect import bisect_left
from typing import Final

from dynacache.core.storage import primitives
from dynacache.core.storage.formats import ENTRY_KEY_AT, ENTRY_LENGTH_AT
from dynacache.core.storage.segments import OFFSET_BITS, WORK_BYTES_LOG, Entry, Log, Segment

_OFFSET_MASK: Final = (1 << OFFSET_BITS) - 1
_NEVER_S: Final = 0xFFFF_FFFF_FFFF_FFFF >> OFFSET_BITS


def _timer(offset: int, expire_ms: int) -> int:
    """Return an entry's timer. Its second is that of ``records.due_of``, as far as a timer can hold it."""
    due_s = (expire_ms - 1) // 1000 + 1
    if due_s > _NEVER_S:
        return _NEVER_S << OFFSET_BITS | offset
    return due_s << OFFSET_BITS | offset


class ExpiryWheel:
    """Finds the entries that are due. ``count`` is the number of live entries with a TTL."""

    _log: Log
    count: int
    _firsts: list[int]
    """By segment number, a second before which none of its timers is due."""

    _ready: list[int]
    """The numbers of segments that have due timers."""

    _backlog: int
    _next_s: int
    """No other timer is due before this second."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self.count = 0
        self._firsts = []
        self._ready = []
        self._backlog = 0
        self._next_s = _NEVER_S

    def add(self, segment: Segment, offset: int, expire_ms: int) -> None:
        """Set the timer of an entry with a TTL."""
        timers = segment.timers
        timer = _timer(offset, expire_ms)
        self.count += 1
        count = len(timers)
        if count and timer > primitives.number_at(timers, count - 1):
            timers.append(timer)
            return
        at = primitives.count_below(timers, timer)
        timers.insert(at, timer)
        if at == 0:
            due_s = timer >> OFFSET_BITS
            self._firsts += [_NEVER_S] * (segment.number + 1 - len(self._firsts))
            self._firsts[segment.number] = due_s
            self._next_s = min(due_s, self._next_s)

    def add_many(self, segment: Segment, expiries: list[tuple[int, int]]) -> None:
        """As ``add`` for one or more (expiry, offset), with a single change to the segment's array."""
        first_ms, first_offset = min(expiries)
        self.add(segment, first_offset, first_ms)
        others = [_timer(offset, expire_ms) for expire_ms, offset in expiries if offset != first_offset]
        if others:
            timers = segment.timers
            at = primitives.count_below(timers, min(others))
            timers[at:] = array(timers.typecode, sorted([*timers[at:], *others]))
            self.count += len(others)

    def move(self, segment: Segment, offset: int, before_ms: int, after_ms: int) -> None:
        """Reset the timer of an entry that was overwritten in place. An expiry of 0 means none."""
        if before_ms:
            if after_ms and (before_ms - 1) // 1000 == (after_ms - 1) // 1000:
                return
            self.count -= 1
            timers = segment.timers
            timer = _timer(offset, before_ms)
            at = primitives.count_below(timers, timer)
            if at < len(timers) and primitives.number_at(timers, at) == timer:  # unless it was just taken
                del timers[at]
        if after_ms:
            self.add(segment, offset, after_ms)

    def take(self, now_ms: int, budget: int, spared: bytes | None = None) -> tuple[list[Entry], int]:
        """Return some entries that are due, and the work of removing them.

        Less than the budget means all of them, or all that come before the key ``spared``.
        """
        if not self.due_count(now_ms):
            return [], 0
        taken: list[Entry] = []
        ready = self._ready
        bound = now_ms // 1000 + 1 << OFFSET_BITS
        done = 0
        while ready and done < budget:
            segment = self._log.segments[ready[-1]]
            timers = segment.timers if segment else []
            at = 0
            due_count = bisect_left(timers, bound)
            while at < due_count and done < budget:
                if entry := segment.entry(timers[at] & _OFFSET_MASK):
                    if entry[ENTRY_KEY_AT] == spared:
                        budget = 0
                        break
                    taken.append(entry)
                    done += entry[ENTRY_LENGTH_AT] >> WORK_BYTES_LOG
                at = at + 1
                done = done + 1
            del timers[:at]
            self._backlog -= at
            if at == due_count:
                self._firsts[ready.pop()] = timers[0] >> OFFSET_BITS if timers else _NEVER_S
        if not ready:
            self._backlog = 0
            self._next_s = min(self._firsts)
        return taken, done

    def due_by(self, now_ms: int, limit_count: int) -> list[Entry] | None:
        """Return all entries that have expired, with the others of the current second. None if there may be more."""
        due_s = (now_ms - 1) // 1000 + 1
        due: list[tuple[Segment, int]] = []
        for number, first_s in enumerate(self._firsts):
            if first_s <= due_s and (segment := self._log.segments[number]):
                count = bisect_left(segment.timers, due_s + 1 << OFFSET_BITS)
                if len(due) + count > limit_count:
                    return None
                due += [(segment, timer & _OFFSET_MASK) for timer in segment.timers[:count]]
        return [entry for segment, offset in due if (entry := segment.entry(offset))]

    def due_count(self, now_ms: int) -> int:
        """Return about how many timers are due; 0 only if none is."""
        now_s = now_ms // 1000
        if self._next_s <= now_s:
            self._ready = [number for number, first_s in enumerate(self._firsts) if first_s <= now_s]
            segments = [segment for number in self._ready if (segment := self._log.segments[number])]
            self._backlog = sum([bisect_left(segment.timers, now_s + 1 << OFFSET_BITS) for segment in segments])
            self._next_s = now_s + 1 if self._ready else min(self._firsts)
        return max(1, self._backlog) if self._ready else 0

    def next_due_ms(self) -> int | None:
        """Return the earliest time at which a timer may be due, or None."""
        if self._ready:
            return (self._next_s - 1) * 1000
        return self._next_s * 1000 if self.count else None
