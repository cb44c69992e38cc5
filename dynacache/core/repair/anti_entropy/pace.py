"""The rate limits of anti-entropy: one for bytes, and one for CPU time while other work keeps the node busy.

The burst of bytes is one second's worth plus one message. Messages are never split, so the bucket can go into debt.

Above a load of ``pause_load``, sessions get ``BUSY_SHARE`` of the time, and at least one step every ``busy_pause_s``.
Repair that a lagging or stale replica waits for does not yield, because clients pay for that wait with quorum reads.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import attrs

from dynacache.core.repair.load_meter import LoadMeter
from dynacache.core.repair.token_bucket import TokenBucket

BUSY_SHARE: Final = 0.1

_BURST_S: Final = 1.0
"""The share of so long a time can be saved up. An ordinary round needs less, and never waits."""

_HURRY_S: Final = 3.0
"""A lagging node asks again well within this time."""


@attrs.define(eq=False)
class Pace:
    """One node's rate limiter. Times are monotonic seconds."""

    bytes_per_s: int
    pause_load: float
    busy_pause_s: float
    meter: LoadMeter = attrs.field(factory=LoadMeter)
    """Its job is the sessions that this node started."""

    moved_bytes: int = 0
    pauses: int = 0
    """The number of steps that had to wait."""

    _bucket: TokenBucket = attrs.field(init=False)
    _paid_s: float = -math.inf
    """When ``BUSY_SHARE`` will have covered the steps so far."""

    _hurried_until_s: float = -math.inf

    def __attrs_post_init__(self) -> None:
        self._bucket = TokenBucket(self.bytes_per_s, burst_s=1.0, least_bytes=0)

    def hurry(self, now_s: float) -> None:
        """Do not yield to clients for a few seconds."""
        self._hurried_until_s = now_s + _HURRY_S

    def is_hurried(self, now_s: float) -> bool:
        """Return whether a lagging or stale replica waits for repair."""
        return now_s < self._hurried_until_s

    @contextmanager
    def working(self, now_s: float) -> Iterator[None]:
        """Count the CPU time of a session's step."""
        meter = self.meter
        before_s = meter.spent_s
        try:
            with meter.working():
                yield
        finally:
            cost_s = meter.spent_s - before_s
            if self._yields(now_s):
                paid_s = max(self._paid_s, now_s - _BURST_S) + cost_s * meter.slowdown / BUSY_SHARE
                self._paid_s = min(paid_s, now_s + self.busy_pause_s)

    def _yields(self, now_s: float) -> bool:
        return self.meter.load >= self.pause_load and not self.is_hurried(now_s)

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
