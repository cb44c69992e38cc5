"""Decides whether a node is busy, and whether it would be with more work.

A node is busy when it is nearly always running or waiting for a CPU. Its CPU time alone would miss a node that shares a
core or has a quota. But such a node stops waiting as soon as its load is a little lower, so only CPU time shows how
much room it has. That is compared with its *capacity*: the share of a core that it could get when it was last busy.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

import attrs

WINDOW_S: Final = 0.5
_BUSY_SHARE: Final = 0.8
"""One caller that waits for each reply occupies a node for up to two thirds of the time."""
RELAXED_SHARE: Final = 0.5
"""A node has room for up to this share of the work that makes it busy."""
RECOVERY_S: Final = 600.0
"""The capacity doubles in this time, up to a whole core, because what competed for the CPU may be gone."""


class _Reading(NamedTuple):
    at_s: float
    cpu_s: float
    waited_s: float


@attrs.define(eq=False)
class CpuLoad:
    """The load in the latest window. Both functions return totals."""

    cpu_s: Callable[[], float]
    cpu_wait_s: Callable[[], float]
    is_busy: bool = attrs.field(default=False, init=False)
    _cpu_share: float = attrs.field(default=0.0, init=False)
    _capacity: float = attrs.field(default=1.0, init=False)
    _last: _Reading | None = attrs.field(default=None, init=False)

    def tick(self, now_s: float) -> None:
        """End the window when it is time."""
        last = self._last
        if last is not None and now_s - last.at_s < WINDOW_S:
            return
        self._last = reading = _Reading(now_s, self.cpu_s(), self.cpu_wait_s())
        if last is None:
            return
        elapsed_s = now_s - last.at_s
        self._cpu_share = (reading.cpu_s - last.cpu_s) / elapsed_s
        runnable_share = self._cpu_share + (reading.waited_s - last.waited_s) / elapsed_s
        self.is_busy = runnable_share >= _BUSY_SHARE
        if self.is_busy:
            self._capacity = self._cpu_share / runnable_share
        else:
            recovered = self._capacity * 2 ** min(elapsed_s / RECOVERY_S, 1.0)
            self._capacity = min(max(recovered, self._cpu_share), 1.0)

    def has_room_for(self, growth: float) -> bool:
        """Return whether the node would be far from busy with ``growth`` times its work."""
        return self._cpu_share * growth < RELAXED_SHARE * self._capacity
