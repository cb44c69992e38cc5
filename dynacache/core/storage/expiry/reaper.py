"""Decides when tombstones are reaped.

A tombstone is reaped at ``deleted_s + grace_s``, the same second on every replica. It may go earlier once it is older
than ``grace_min_ms`` and every owner is confirmed to hold it. Nothing is reaped in a *held* (warming or stale)
partition.

The reaper keeps two times per shard and scans the shards that are due. Tombstones are long-lived, so a short delay does
not matter, and they need no timers.
"""

from array import array
from collections.abc import Callable, Iterator
from typing import Final

import attrs
from pyroaring import BitMap

from dynacache.core.storage.formats import ENTRY_KEY_AT
from dynacache.core.storage.records import deleted_ms, deleted_s
from dynacache.core.storage.segments import Entry
from dynacache.core.storage.tables import Table

SWEEP_INTERVAL_MS: Final = 10_000
"""Least time between the starts of two sweeps, unless the grace is so short that a sixteenth of it is less."""

HELD_RETRY_MS: Final = 60_000
"""After this long, or a quarter of the least grace if that is less, a tombstone that had to stay is looked at again."""

_LOOKS_PER_REST_MS: Final = 10
"""A long sweep is followed by a longer rest, so that reaping takes a few percent of a core at most."""

SHARD_REAPER_BYTES: Final = 16
"""What the reaper keeps of every shard."""

_NEVER: Final = 2**63


def never(shard: int, key: bytes) -> bool:
    """Confirm no tombstone."""
    return False


@attrs.define(eq=False)
class Reaper:
    """The state of the sweep. ``next_ms`` is the earliest instant at which there may be work, None without any."""

    grace_min_ms: int
    grace_max_ms: int
    next_ms: int | None = None
    _looks_ms: "array[int]" = attrs.field(factory=lambda: array("Q"))
    _departures_s: "array[int]" = attrs.field(factory=lambda: array("Q"))
    _first_departure_s: int = _NEVER
    """No tombstone leaves by the clock before; the earliest may leave later."""
    _left: list[int] = attrs.field(factory=list)
    _looked: int = 0
    _passes: dict[int, Iterator[list[Entry]]] = attrs.field(factory=dict)
    """The shards that are partly examined. Their two times cover only that part."""

    @property
    def grace_s(self) -> int:
        """Whole seconds for which a tombstone is kept at most."""
        return -(-self.grace_max_ms // 1000)

    @property
    def interval_ms(self) -> int:
        """Least time between two sweeps."""
        return max(1, min(SWEEP_INTERVAL_MS, self.grace_min_ms // 16))

    @property
    def retry_ms(self) -> int:
        """Time after which a tombstone that had to stay is looked at again."""
        return max(1, min(HELD_RETRY_MS, self.grace_min_ms // 4))

    @property
    def is_sweeping(self) -> bool:
        """Whether a sweep is running."""
        return bool(self._left)

    def extend(self, shards: int) -> None:
        """Make room for ``shards`` more shards."""
        self._looks_ms.extend([_NEVER] * shards)
        self._departures_s.extend([_NEVER] * shards)

    def note(self, shard: int, record: bytes) -> None:
        """Take account of a tombstone that was stored."""
        departure_s = deleted_s(record) + self.grace_s
        look_ms = min(departure_s * 1000, deleted_ms(record) + self.grace_min_ms)
        self._plan(shard, look_ms, departure_s)
        if self.next_ms is None or look_ms < self.next_ms:
            self.next_ms = look_ms

    def _plan(self, shard: int, look_ms: int, departure_s: int) -> None:
        if departure_s < self._departures_s[shard]:
            self._departures_s[shard] = departure_s
            self._first_departure_s = min(self._first_departure_s, departure_s)
        if look_ms < self._looks_ms[shard]:
            self._looks_ms[shard] = look_ms

    def is_due(self, shard: int, now_s: int) -> bool:
        """Tell whether a tombstone of a shard may have to leave by the clock."""
        return self._departures_s[shard] <= now_s or shard in self._passes

    def due_shards(self, now_s: int) -> list[int]:
        """Return the shards in which a tombstone may have to leave by the clock."""
        if now_s >= self._first_departure_s:
            self._first_departure_s = min(self._departures_s)
        if now_s < self._first_departure_s:
            return list(self._passes)
        due = [shard for shard, departure_s in enumerate(self._departures_s) if departure_s <= now_s]
        return [*self._passes, *due]

    def sweep(
        self,
        tombstones: Table,
        now_ms: int,
        count: int,
        held: tuple[BitMap, ...],
        confirmed: Callable[[int, bytes], bool] = never,
    ) -> tuple[list[tuple[int, bytes, bool]], int]:
        """Look at about ``count`` tombstones; return (those to drop now as (shard, key, whether early), how many were
        looked at). ``confirmed`` takes shard and key."""
        if not self._left:
            if self.next_ms is None or now_ms < self.next_ms:
                return [], 0
            self._left = [shard for shard, look_ms in enumerate(self._looks_ms) if look_ms <= now_ms]
            self._left = [*(shard for shard in reversed(self._left) if shard not in self._passes), *self._passes]
        dropped: list[tuple[int, bytes, bool]] = []
        looked = 0
        while self._left and looked < count:
            shard = self._left[-1]
            found, more = self.examine(tombstones, shard, now_ms, count - looked, held, confirmed)
            dropped += found
            looked += more
            if shard not in self._passes:
                self._left.pop()
        self._looked += looked
        if self._left or self._passes:
            self.next_ms = now_ms
        else:
            earliest_ms = min(self._looks_ms)
            rest_ms = max(self.interval_ms, self._looked // _LOOKS_PER_REST_MS)
            self.next_ms = None if earliest_ms == _NEVER else max(earliest_ms, now_ms + rest_ms)
            self._looked = 0
        return dropped, looked

    def examine(
        self,
        tombstones: Table,
        shard: int,
        now_ms: int,
        count: int,
        held: tuple[BitMap, ...],
        confirmed: Callable[[int, bytes], bool] = never,
    ) -> tuple[list[tuple[int, bytes, bool]], int]:
        """As ``sweep``, for the next tombstones of one shard. Plan when to look again at those that stay."""
        if shard not in self._passes:
            self._passes[shard] = tombstones.batches(shard)
            self._looks_ms[shard] = self._departures_s[shard] = _NEVER
        is_held = any(shard in partitions for partitions in held)
        now_s = now_ms // 1000
        retry_ms = now_ms + self.retry_ms
        looked = 0
        dropped: list[tuple[int, bytes, bool]] = []
        for entries in self._passes[shard]:
            for entry in entries:
                record = tombstones.record(entry)
                departure_s = deleted_s(record) + self.grace_s
                look_ms = min(departure_s * 1000, deleted_ms(record) + self.grace_min_ms)
                if look_ms <= now_ms:
                    is_late = departure_s <= now_s
                    if not is_held and (is_late or confirmed(shard, entry[ENTRY_KEY_AT])):
                        dropped.append((shard, entry[ENTRY_KEY_AT], not is_late))
                        continue
                    look_ms = retry_ms if is_late else min(retry_ms, departure_s * 1000)
                self._plan(shard, look_ms, departure_s)
            looked += len(entries)
            if looked >= count:
                return dropped, looked
        del self._passes[shard]
        return dropped, looked
