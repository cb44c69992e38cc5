"""Measures pauses: the CPU time between the starts of two turns, including garbage collection and other tasks.

CPU time leaves out what other processes take. Reading it costs as much as a key lookup, so it is read at most every
``RESOLUTION_S``. A pause may be overstated by that much, but is never understated.
"""

import math
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.entropy import processor_now

RESOLUTION_S: Final = 0.0005
LONG_S: Final = 0.01
RECENT_S: Final = 5.0
"""`recent_s` covers at least this period, and at most twice that."""


@attrs.define(eq=False)
class PauseWatch:
    """The calling thread's pauses. Call ``look`` at the start of a turn once the monotonic ``due_s`` has passed."""

    processor: Callable[[], float] = processor_now
    due_s: float = attrs.field(default=0.0, init=False)
    long: int = attrs.field(default=0, init=False)
    """Pauses of more than ``LONG_S`` since the start."""
    _seen_s: float = attrs.field(default=math.inf, init=False)
    """The CPU time at the last look."""
    _longest_s: float = attrs.field(default=0.0, init=False)
    """In the current period of ``RECENT_S``."""
    _longest_before_s: float = attrs.field(default=0.0, init=False)
    """In the previous period."""
    _period_ends_s: float = attrs.field(default=0.0, init=False)

    def look(self, now_s: float) -> None:
        """Count the CPU time since the last look as one pause."""
        seen_s = self.processor()
        pause_s = seen_s - self._seen_s
        self._seen_s = seen_s
        self.due_s = now_s + RESOLUTION_S
        if now_s >= self._period_ends_s:
            self._forget(now_s)
        if pause_s > self._longest_s:
            self._longest_s = pause_s
        if pause_s > LONG_S:
            self.long += 1

    def recent_s(self, now_s: float) -> float:
        """Return the longest recent pause."""
        self._forget(now_s)
        return max(self._longest_s, self._longest_before_s)

    def _forget(self, now_s: float) -> None:
        if now_s < self._period_ends_s:
            return
        lately = now_s < self._period_ends_s + RECENT_S
        self._longest_before_s = self._longest_s if lately else 0.0
        self._longest_s = 0.0
        self._period_ends_s = now_s + RECENT_S
