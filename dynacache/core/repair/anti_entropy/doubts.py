"""Writes in doubt: the tree positions at which a peer may have missed a write.

Full replicas forget different entries, so their trees cannot point at a missed write. But a node knows when one may
have been missed. A coordinator names each write that was not acknowledged. Because a coordinator can fail, every owner
also keeps the positions that changed in the last few seconds. These are in doubt for a peer that is unreachable or
slow, and for all peers when one fails, whose last writes may have reached only some owners.
"""

import sys
from collections import deque
from typing import Final, NamedTuple

import attrs
from pyroaring import BitMap

RECENT_SECONDS: Final = 6
"""A failed peer is noticed within this time. Seconds in which this node is paused do not count."""

_NEVER_MS: Final = sys.maxsize


class _Second(NamedTuple):
    start_ms: int
    ids: BitMap


@attrs.define(eq=False)
class RecentWrites:
    """The ids that changed in the current second and in the ``RECENT_SECONDS`` before it."""

    _seconds: deque[_Second] = attrs.field(factory=lambda: deque(maxlen=RECENT_SECONDS + 1))

    def is_due(self, now_ms: int) -> bool:
        """Return whether the current second is over."""
        return not self._seconds or not 0 <= now_ms - self._seconds[-1].start_ms < 1000

    def advance(self, now_ms: int) -> None:
        """Start a second, and forget the oldest."""
        self._seconds.append(_Second(now_ms, BitMap()))

    def add(self, ids: BitMap) -> None:
        """Note changes. Those before the first second were loaded from disk, and are not writes."""
        if self._seconds:
            self._seconds[-1].ids.update(ids)

    def remove_range(self, first: int, end: int) -> None:
        for second in self._seconds:
            second.ids.remove_range(first, end)

    def ids(self) -> BitMap:
        return BitMap.union(BitMap(), *(second.ids for second in self._seconds))

    @property
    def since_ms(self) -> int:
        """The start of the oldest second."""
        return min((second.start_ms for second in self._seconds), default=_NEVER_MS)


@attrs.define(eq=False)
class Doubts:
    """The ids in doubt for one peer. A round can resolve only those from before its start."""

    taken: BitMap = attrs.field(factory=BitMap)
    """The ids that a round has taken on. It removes each when it has repaired it, so a failed round loses none."""

    _new: BitMap = attrs.field(factory=BitMap)
    _taken_since_ms: int = _NEVER_MS
    _new_since_ms: int = _NEVER_MS

    def __len__(self) -> int:
        return self.taken.union_cardinality(self._new)

    def __contains__(self, id_: int) -> bool:
        return id_ in self.taken or id_ in self._new

    def any_between(self, first: int, end: int) -> bool:
        return bool(self.taken.range_cardinality(first, end) or self._new.range_cardinality(first, end))

    @property
    def since_ms(self) -> int:
        """No write in doubt is older than this."""
        return min(self._new_since_ms, self._taken_since_ms) if self.taken else self._new_since_ms

    def add(self, id_: int, written_ms: int) -> None:
        self._new.add(id_)
        self._new_since_ms = min(self._new_since_ms, written_ms)

    def add_all(self, ids: BitMap, since_ms: int) -> None:
        if ids:
            self._new |= ids
            self._new_since_ms = min(self._new_since_ms, since_ms)

    def take(self) -> None:
        """Start a round."""
        self._taken_since_ms = self.since_ms
        self.taken |= self._new
        self._new = BitMap()
        self._new_since_ms = _NEVER_MS

    def keep_only(self, ids: BitMap) -> None:
        self.taken &= ids
        self._new &= ids
