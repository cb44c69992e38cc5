"""The rate limits of anti-entropy: one for bytes, and one for CPU time while other work keeps the node busy.

The burst of bytes is one second's worth plus one message. Messages are never split, so the bucket can go into debt.

The load is the share of its time that the node has lately used for anything else. That includes waiting for a CPU,
because a node that shares a core can be saturated with little CPU time. Above ``pause_load``, sessions get
``BUSY_SHARE`` of the time, and at least one step every ``busy_pause_s``. Repair that a lagging or stale replica waits
for does not yield, because clients pay for that wait with quorum reads.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

import attrs

from dynacache.repair.token_bucket import TokenBucket

BUSY_SHARE: Final = 0.1

_BURST_S: Final = 1.0
"""The share of so long a time can be saved up. An ordinary round needs less, and never waits."""

_LOAD_WINDOW_S: Final = 1.0
_HURRY_S: Final = 3.0
"""A lagging node asks again well within this time."""


class _Totals(NamedTuple):
    cpu_s: float = 0.0
    waited_s: float = 0.0
    spent_s: float = 0.0


@attrs.define(eq=False)
class Pace:
    """One node's rate limiter. Times are monotonic seconds."""

    bytes_per_s: int
    pause_load: float
    busy_pause_s: float
    cpu_s: Callable[[], float] = lambda: 0.0
    """Returns the CPU time that the node has used so far."""

    cpu_wait_s: Callable[[], float] = lambda: 0.0
    """Returns the time for which it has waited for a CPU."""

    spent_s: float = 0.0
    """The CPU time of the sessions that this node started."""

    slowdown: float = 1.0
    """How long it has lately taken to get a second of CPU time."""

    load: float = 0.0
    moved_bytes: int = 0
    pauses: int = 0
    """The number of steps that had to wait."""

    _bucket: TokenBucket = attrs.field(init=False)
    _paid_s: float = -math.inf
    """When ``BUSY_SHARE`` will have covered the steps so far."""

    _hurried_until_s: float = -math.inf
    _measured_s: float = -math.inf
    _totals: _Totals = attrs.field(factory=_Totals)

    def __attrs_post_init__(self) -> None:
        self._bucket = TokenBucket(self.bytes_per_s, burst_s=1.0, least_bytes=0)

    def measure_load(self, now_s: float) -> None:
        """Update ``load`` if that is due."""
        elapsed_s = now_s - self._measured_s
        if elapsed_s >= _LOAD_WINDOW_S:
            before = self._totals
            self._totals = after = _Totals(self.cpu_s(), self.cpu_wait_s(), self.spent_s)
            cpu_s = after.cpu_s - before.cpu_s
            other_cpu_s = cpu_s - (after.spent_s - before.spent_s)
            self.slowdown = 1 + (after.waited_s - before.waited_s) / cpu_s if cpu_s else 1.0
            self.load = other_cpu_s * self.slowdown / elapsed_s
            self._measured_s = now_s

    def hurry(self, now_s: float) -> None:
        """Do not yield to clients for a few seconds."""
        self._hurried_until_s = now_s + _HURRY_S

    @contextmanager
    def working(self, now_s: float) -> Iterator[None]:
        """Count the CPU time of a session's step."""
        before_s = self.cpu_s()
        try:
            yield
        finally:
            cost_s = self.cpu_s() - before_s
            self.spent_s += cost_s
            if self._yields(now_s):
                paid_s = max(self._paid_s, now_s - _BURST_S) + cost_s * self.slowdown / BUSY_SHARE
                self._paid_s = min(paid_s, now_s + self.busy_pause_s)

    def _yields(self, now_s: float) -> bool:
        return self.load >= self.pause_load and now_s >= self._hurried_until_s

    def bytes_ready_s(self, now_s: float) -> float:
        """Return when the bytes moved so far are paid for."""
        self._bucket.refill(now_s)
        return now_s + self._bucket.wait_s(0)

    def ready_s(self, now_s: float) -> float:
        """Return the earliest time of the next step."""
        ready_s = self.bytes_ready_s(now_s)
        if self._yields(now_s):
            ready_s = max(ready_s, self._paid_s)
        self.pauses += ready_s > now_s
        return ready_s

    def room_bytes(self, now_s: float) -> int:
        """Return the bytes available now, or 0 in debt."""
        return self._bucket.available(now_s)

    def moved(self, size_bytes: int, now_s: float) -> None:
        """Count bytes sent or received."""
        self._bucket.refill(now_s)
        self.moved_bytes += size_bytes
        self._bucket.take(size_bytes)
