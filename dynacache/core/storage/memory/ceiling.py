"""Lowers the store's limit while the system refuses memory: ``RLIMIT_AS``, strict overcommit, ``vm.max_map_count``.

The store survives a refused mapping, but Python does not survive a refused heap. So the store asks first: as it grows,
it maps and at once unmaps the *headroom* that the heap may need. A refusal of that, or of any other mapping, puts a
ceiling on the limit at the store's present size. Writes then evict or are refused, as in any full store.

The system can also run out between two probes, and even an eviction needs the heap, for a copy of its victim. The
store therefore holds a *reserve*, which a refusal releases and the next successful probe takes again.

While refusals go on, the ceiling sinks in steps, but never by more than half of the entries: something else is then
using the memory. It is lifted after ``LIFT_MS`` without a refusal, if twice the headroom is free.
"""

from collections.abc import Sequence
from typing import Final

import attrs

from dynacache.core.storage.memory.accounting import UNLIMITED
from dynacache.core.storage.segments import Budget, hold
from dynacache.core.storage.tables import Table

HEADROOM_BYTES: Final = (8 * 1024 * 1024, 128 * 1024 * 1024)
"""The least and the most headroom. Between them it is a quarter of the store."""

RESERVE_BYTES: Final = 17 * 1024 * 1024
"""More than the largest value."""

LIFT_MS: Final = 5_000

_HEADROOM_COUNT: Final = 4
_RESERVE_COUNT: Final = 64
"""The headroom and the reserve in mappings."""

_PROBE_BYTES: Final = 1024 * 1024
_PROBE_MS: Final = 100
"""The headroom is probed after so many bytes were mapped, and after so much time, because the heap grows too. A store
below that size has nothing to give back, and does not probe."""

_STEP_BYTES: Final = 256 * 1024
_STEP_LOG: Final = 6
"""A step is ``1 / 2**_STEP_LOG`` of a small store."""


@attrs.define(eq=False)
class Ceiling:
    """Keeps ``budget.limit_bytes`` at the lower of ``wanted_bytes`` and ``limit_bytes``."""

    _budget: Budget
    _live: Table
    wanted_bytes: int
    """The store's limit without a ceiling."""
    limit_bytes: int = attrs.field(init=False, default=UNLIMITED)
    refusals: int = attrs.field(init=False, default=0)
    is_sinking: bool = attrs.field(init=False, default=False)
    _reserve: Sequence[object] = attrs.field(init=False, default=())
    _floor_bytes: int = attrs.field(init=False, default=0)
    _was_refused: bool = attrs.field(init=False, default=False)
    """Since the last call of ``tend``."""
    _unprobed_bytes: int = attrs.field(init=False, default=0)
    _probed_ms: int = attrs.field(init=False, default=0)
    _refused_ms: int = attrs.field(init=False, default=0)

    @property
    def is_set(self) -> bool:
        """Whether there is a ceiling."""
        return self.limit_bytes < UNLIMITED

    def apply(self) -> None:
        """Put the limit in force."""
        self._budget.limit_bytes = min(self.wanted_bytes, self.limit_bytes)

    def mapped(self, size: int) -> None:
        """Count a new mapping."""
        self._unprobed_bytes += size
        if self._unprobed_bytes >= _PROBE_BYTES:
            self.probe()

    def probe(self) -> None:
        """Count a refusal unless the reserve is held and the headroom is free."""
        self._unprobed_bytes = 0
        if self._live.size_bytes < _PROBE_BYTES:
            return
        headroom = hold(self._headroom_bytes(), _HEADROOM_COUNT)
        if headroom and not self._reserve:
            self._reserve = hold(RESERVE_BYTES, _RESERVE_COUNT)
        if not (headroom and self._reserve):
            self.refused()

    def refused(self) -> None:
        """Stop the store's growth. It may be in the middle of a change, so nothing is evicted here."""
        self._reserve = ()
        self.refusals += 1
        self._was_refused = True
        if self.is_set:
            return
        self.limit_bytes = self._budget.used_bytes
        self._floor_bytes = self.limit_bytes - self._live.size_bytes // 2
        if self._budget.limit_bytes < UNLIMITED:  # otherwise a batch is being stored, and its end applies the ceiling
            self.apply()

    def tend(self, now_ms: int, can_evict: bool) -> None:
        """Probe if that is due, and then lower the ceiling by a step or lift it."""
        is_due = abs(now_ms - self._probed_ms) >= _PROBE_MS
        if is_due or self.is_sinking:
            self._probed_ms = now_ms
            self.probe()
        self.is_sinking = self._was_refused and can_evict and self.limit_bytes > self._floor_bytes
        if self._was_refused:
            self._was_refused = False
            self._refused_ms = now_ms
        if self.is_sinking:
            self._sink()
        elif is_due and self.is_set and abs(now_ms - self._refused_ms) >= LIFT_MS:
            self._lift()

    def _sink(self) -> None:
        """Take a step once the last is evicted. The next write would otherwise evict for all of them at once."""
        used_bytes = self._budget.used_bytes
        if used_bytes <= self.limit_bytes:
            self.limit_bytes = max(self._floor_bytes, used_bytes - min(_STEP_BYTES, used_bytes >> _STEP_LOG))
            self.apply()

    def _lift(self) -> None:
        if hold(2 * self._headroom_bytes(), _RESERVE_COUNT):
            self.limit_bytes = UNLIMITED
            self.apply()

    def _headroom_bytes(self) -> int:
        least_bytes, most_bytes = HEADROOM_BYTES
        return min(max(least_bytes, self._budget.used_bytes >> 2), most_bytes)
