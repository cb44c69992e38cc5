"""Measures how busy a node is with other work than one background job.

The load is the share of its time that the node has lately used for anything else. That includes waiting for a CPU,
because a node that shares a core can be saturated with little CPU time.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

import attrs

_WINDOW_S: Final = 1.0


class _Totals(NamedTuple):
    cpu_s: float = 0.0
    waited_s: float = 0.0
    spent_s: float = 0.0


@attrs.define(eq=False)
class LoadMeter:
    """The meter of one job. Times are monotonic seconds."""

    cpu_s: Callable[[], float] = lambda: 0.0
    """Returns the CPU time that the node has used so far."""

    cpu_wait_s: Callable[[], float] = lambda: 0.0
    """Returns the time for which it has waited for a CPU."""

    spent_s: float = 0.0
    """The CPU time of the job."""

    slowdown: float = 1.0
    """How long it has lately taken to get a second of CPU time."""

    load: float = 0.0
    _measured_s: float = -math.inf
    _totals: _Totals = attrs.field(factory=_Totals)

    def measure(self, now_s: float) -> None:
        """Update ``load`` if that is due."""
        elapsed_s = now_s - self._measured_s
        if elapsed_s >= _WINDOW_S:
            before = self._totals
            self._totals = after = _Totals(self.cpu_s(), self.cpu_wait_s(), self.spent_s)
            cpu_s = after.cpu_s - before.cpu_s
            other_cpu_s = cpu_s - (after.spent_s - before.spent_s)
            self.slowdown = 1 + (after.waited_s - before.waited_s) / cpu_s if cpu_s else 1.0
            self.load = other_cpu_s * self.slowdown / elapsed_s
            self._measured_s = now_s

    @contextmanager
    def working(self) -> Iterator[None]:
        """Count the CPU time of a step of the job."""
        before_s = self.cpu_s()
        try:
            yield
        finally:
            self.spent_s += self.cpu_s() - before_s
