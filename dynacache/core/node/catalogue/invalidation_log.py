"""The latest invalidations that this node has coordinated.

A marker hides every earlier one of its name. A client that repeats its own invalidation, and then stores a value again,
learns here whether another caller has invalidated that value too (``caching.transactions.later_sets``).
Operators learn here which tags and patterns cause misses.
"""

from collections import Counter, deque
from itertools import islice
from typing import Any, Final, NamedTuple

import attrs

from dynacache.common.wire.marker_names import TAG
from dynacache.core.observability.removals import COVERED_S, REPORTED_LIMIT, SCOPES
from dynacache.errors import InvalidRequest

LIMIT_ENTRIES: Final = 2_048


class _Entry(NamedTuple):
    kind: int
    namespace: bytes
    argument: bytes


@attrs.define(eq=False)
class InvalidationLog:
    """Each invalidation has a position, from 0 in the order in which they began."""

    count: int = 0
    _entries: deque[_Entry] = attrs.field(factory=lambda: deque(maxlen=LIMIT_ENTRIES))
    _times_s: deque[float] = attrs.field(factory=lambda: deque(maxlen=LIMIT_ENTRIES))
    """When each entry began."""
    _running: set[int] = attrs.field(factory=set)

    def begin(self, kind: int, namespace: bytes, argument: bytes, now_s: float) -> int:
        """Add an invalidation, and return its position for `finish`."""
        position = self.count
        self.count += 1
        self._entries.append(_Entry(kind, namespace, argument))
        self._times_s.append(now_s)
        self._running.add(position)
        return position

    def finish(self, position: int) -> None:
        """Note that an invalidation has been answered."""
        self._running.discard(position)

    def report(self, argument: object) -> dict[str, Any]:
        """Return the position before which all have finished, and those of some namespaces since an earlier one."""
        match argument:
            case [[*namespaces], int() | None as since] if all(type(each) is bytes for each in namespaces):
                position = min(self._running, default=self.count)
                return {"position": position, "invalidations": self._since(since, set(namespaces))}
        raise InvalidRequest(f"invalidations: got {argument!r:.80}, expected [[namespace, ...], a position or nil]")

    def most_frequent(self, now_s: float) -> list[dict[str, Any]]:
        """Return what has recently been invalidated most often. Among equals, tags come last."""
        counts: Counter[_Entry] = Counter()
        ages_s: dict[_Entry, float] = {}
        for entry, time_s in zip(self._entries, self._times_s, strict=True):
            if now_s - time_s <= COVERED_S:
                counts[entry] += 1
                ages_s[entry] = now_s - time_s
        ordered = sorted(counts, key=lambda entry: (-counts[entry], entry.kind == TAG, ages_s[entry]))
        return [
            {
                "scope": SCOPES[entry.kind],
                "namespace": entry.namespace.decode(),
                "name": entry.argument,
                "count": counts[entry],
                "last_age_s": round(ages_s[entry], 1),
            }
            for entry in ordered[:REPORTED_LIMIT]
        ]

    def _since(self, position: int | None, namespaces: set[object]) -> list[list[Any]] | None:
        """Return None unless all of them are still known."""
        if position is None or not 0 <= self.count - position <= len(self._entries):
            return None
        newest = islice(reversed(self._entries), self.count - position)
        return [list(each) for each in newest if each.namespace in namespaces]
