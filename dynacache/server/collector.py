"""Keeps the garbage collector from stalling the data loop.

Startup objects are frozen, and only young collections start automatically. With `YOUNG_THRESHOLD` objects one takes
well under a millisecond (10,000 took 4 to 9 ms on a cold CPU cache). CPython's default of 700 would run several times
per large turn for nothing, since reference counting frees messages.

A full collection does not visit the data (`versioning.untracked`). It runs between turns, at most every
`FULL_INTERVAL_S` and for at most `FULL_SHARE` of the time.
"""

import gc
from collections.abc import Callable
from typing import Final

import attrs

from dynacache.common.entropy import monotonic_now
from dynacache.core.events import Note

YOUNG_THRESHOLD: Final = 2_000
MIDDLE_THRESHOLD: Final = 20
FULL_NEVER: Final = 1_000_000
FULL_INTERVAL_S: Final = 60.0
FULL_SHARE: Final = 1 / 2000
PAUSE_NOTICE_S: Final = 0.005


def calm() -> None:
    """Freeze all existing objects and disable automatic full collections. Call it after startup."""
    gc.unfreeze()  # a node that rejoined has left its predecessor behind
    gc.collect()
    gc.freeze()
    gc.set_threshold(YOUNG_THRESHOLD, MIDDLE_THRESHOLD, FULL_NEVER)


@attrs.define(eq=False)
class FullCollections:
    """Schedules and measures full collections."""

    note: Callable[[Note], None]
    pause_s_max: float = attrs.field(default=0.0, init=False)
    _due_s: float = attrs.field(factory=lambda: monotonic_now() + FULL_INTERVAL_S, init=False)

    def collect(self) -> None:
        """Run a full collection if one is due, or else a young one. Call it about once a second."""
        began_s = monotonic_now()
        if began_s < self._due_s:
            gc.collect(0)  # Overwrites free as many tuples as they create, so these pile up below the threshold.
            return
        found = gc.collect()
        ended_s = monotonic_now()
        pause_s = ended_s - began_s
        self.pause_s_max = max(self.pause_s_max, pause_s)
        self._due_s = ended_s + max(FULL_INTERVAL_S, pause_s / FULL_SHARE)
        if pause_s > PAUSE_NOTICE_S:
            self.note(Note("collector.pause", {"seconds": round(pause_s, 4), "found": found}, "warning"))
