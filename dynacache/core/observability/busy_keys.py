"""Decides which keys are hot enough for clients to spread their reads (``client.routing.spreading``).

Sampled reads are counted per second, so a key is found within a fraction of one. Spreading divides its rate at this
node by the number of replicas, so a much lower rate keeps it on the list.

A spread read costs its client more, so by default only a busy node lists a key. Spreading then relieves the node, which
must not end it. The list is emptied only when the node has had room for all reads of its keys for `KEPT_S`.
"""

from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.placement.partitions import key_hash
from dynacache.core.observability.cpu_load import RELAXED_SHARE, CpuLoad

DEFAULT_READS_PER_S: Final = 250
"""The rate from which a busy node lists a key."""

BUSY_LIMIT: Final = 256
"""Keys on the list."""

KEPT_S: Final = 30.0
"""How long a key stays on the list after it or its node has cooled down."""

_WINDOW_S: Final = 1.0
_SHARE: Final = 10
"""A hot key has at least one in this many of the node's reads. Spreading fewer would not relieve it."""
_HYSTERESIS: Final = 8


@attrs.define(eq=False)
class BusyKeys:
    """``threshold`` is in samples per second. ``announce`` gets the hashes of the keys, at most twice a second."""

    threshold: float
    replicas_of: Callable[[bytes], int]
    """Returns over how many nodes a key's reads would be spread, or 0 if they must not be."""
    announce: Callable[[list[int]], None]
    load: CpuLoad | None = None
    """With None, keys are listed however idle the node is."""
    keys: dict[int, bytes] = attrs.field(factory=dict)
    """The busy keys, by hash."""
    _counts: dict[int, int] = attrs.field(factory=dict)
    _total: int = 0
    _began_s: float = 0.0
    _until_s: dict[int, float] = attrs.field(factory=dict)
    _needed_until_s: float = 0.0
    _total_when_busy: int = 0
    """The sampled reads of the latest second in which the node was busy."""
    _announced: list[int] = attrs.field(factory=list)
    _has_announced: bool = False

    def add(self, key: bytes) -> None:
        """Count a sampled read."""
        hashed = key_hash(key)
        self._counts[hashed] = count = self._counts.get(hashed, 0) + 1
        self._total += 1
        is_listed = hashed in self._until_s
        weight = count * _HYSTERESIS if is_listed else count
        if weight < self.threshold or weight * _SHARE < self._total:
            return
        if is_listed or self._may_list(key):
            self._until_s[hashed] = self._began_s + KEPT_S
            self.keys[hashed] = key
            if not is_listed and not self._has_announced:
                self._has_announced = True
                self._announce()

    def tick(self, now_s: float) -> None:
        """Start a new second when it is time."""
        if self.load is not None:
            self.load.tick(now_s)
            if self.load.is_busy:
                self._needed_until_s = now_s + KEPT_S
        if now_s - self._began_s >= _WINDOW_S:
            self._drop_unless_needed(now_s)
            self._counts = {}
            self._total = 0
            self._began_s = now_s
            self._has_announced = False
            self._until_s = {hashed: until_s for hashed, until_s in self._until_s.items() if until_s > now_s}
            self.keys = {hashed: self.keys[hashed] for hashed in self._until_s}
            self._announce()

    def _may_list(self, key: bytes) -> bool:
        is_needed = self.load is None or self.load.is_busy
        return is_needed and len(self._until_s) < BUSY_LIMIT and self.replicas_of(key) > 0

    def _drop_unless_needed(self, now_s: float) -> None:
        if self.load is None:
            return
        if self.load.is_busy:
            self._total_when_busy = self._total
        if not self._has_room(self.load):
            self._needed_until_s = now_s + KEPT_S
        elif now_s >= self._needed_until_s:
            self._until_s.clear()

    def _has_room(self, load: CpuLoad) -> bool:
        """Return whether the node could also have served this second's spread reads at the other replicas.

        Either measure alone can miss that. Other work may have made the node busy at a low rate of reads, and its CPU
        time includes work that does not grow with them.
        """
        elsewhere = sum(self._counts.get(hashed, 0) * (self.replicas_of(key) - 1) for hashed, key in self.keys.items())
        unspread = self._total + elsewhere
        return unspread < RELAXED_SHARE * self._total_when_busy or load.has_room_for(unspread / max(self._total, 1))

    def _announce(self) -> None:
        if self._announced != list(self._until_s):
            self._announced = list(self._until_s)
            self.announce(self._announced)
