"""Pauses of a node: how long its own work kept it from its sockets.

What: the data loop tells `PauseWatch` when a turn begins; `recent_s` is the longest pause of the last seconds, `long`
counts those beyond ``LONG_S`` since the start. A pause is the processor time between two turns' beginnings, so it holds
the whole turn, the collector of Python, and every other task that ran in between.

Invariant: no pause is told shorter than it was, and none longer by more than ``RESOLUTION_S``.

Why processor time: by the clock a node would also be blamed for what other processes take from it. Why not at every
turn: reading that clock is a call of the operating system, and costs as much as a look-up of a key.
"""

import math
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.entropy import processor_now

__all__ = ["LONG_S", "RECENT_S", "RESOLUTION_S", "PauseWatch"]

RESOLUTION_S: Final = 0.0005
LONG_S: Final = 0.01
RECENT_S: Final = 5.0
"""`recent_s` covers the last so many seconds, and up to twice as many."""


@attrs.define(eq=False)
class PauseWatch:
    """Pauses of the thread that calls it. ``look`` at a turn's beginning, if ``due_s`` (monotonic) has come."""

    processor: Callable[[], float] = processor_now
    due_s: float = attrs.field(default=0.0, init=False)
    long: int = attrs.field(default=0, init=False)
    """Pauses of more than ``LONG_S`` since the start."""
    _seen_s: float = attrs.field(default=math.inf, init=False)
    """Processor time at the last look; at the first, nothing has been a pause yet."""
    _longest_s: float = attrs.field(default=0.0, init=False)
    """In this period of ``RECENT_S``."""
    _longest_before_s: float = attrs.field(default=0.0, init=False)
    """In the period before."""
    _period_ends_s: float = attrs.field(default=0.0, init=False)

    def look(self, now_s: float) -> None:
        """Take what was worked since the last look as one pause."""
        seen_s = self.processor()
        pause_s, self._seen_s = seen_s - self._seen_s, seen_s
        self.due_s = now_s + RESOLUTION_S
        if now_s >= self._period_ends_s:
            self._forget(now_s)
        if pause_s > self._longest_s:
            self._longest_s = pause_s
        if pause_s > LONG_S:
            self.long += 1

    def recent_s(self, now_s: float) -> float:
        """Return the longest pause of the last seconds."""
        self._forget(now_s)
        return max(self._longest_s, self._longest_before_s)

    def _forget(self, now_s: float) -> None:
        if now_s < self._period_ends_s:
            return
        lately = now_s < self._period_ends_s + RECENT_S
        self._longest_before_s = self._longest_s if lately else 0.0
        self._longest_s = 0.0
        self._period_ends_s = now_s + RECENT_S
