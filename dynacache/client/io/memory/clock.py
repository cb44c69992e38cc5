"""The clock of an in-process node, which must cope with tests that freeze or move the application's clock.

It runs in real time and never goes back. When the application's clock jumps forward, it jumps too, so that TTLs expire.

A jump is at most 400 days. The end of a block that froze the time at a past date is a jump too, so ``last_updated`` can
be ahead of the application's clock until the next reset.
"""

import datetime
import time
from typing import Final

from dynacache.types import Instant

_YEAR_S: Final = 365 * 86_400
JUMP_LIMIT_S: Final = 400 * 86_400
"""Jumps add up, because those back are ignored. Without a limit, tests set in the past would soon exhaust it."""
_JUMP_MINIMUM_S: Final = 0.001
_EARLIEST_START_S: Final = _YEAR_S
_LATEST_START_S: Final = 200 * _YEAR_S
_END_S: Final = 900 * _YEAR_S
"""Timestamps in records end about 1,100 years after 1970."""


def real_s() -> float:
    """Return monotonic seconds that a test cannot freeze."""
    return time.clock_gettime(time.CLOCK_MONOTONIC)  # freezegun replaces time.monotonic


def _application_s() -> float:
    return datetime.datetime.now(datetime.UTC).timestamp()  # freezegun exempts time.time near the start of a thread


class NodeClock:
    """Monotonic and wall time that move together, so that the node never suspects clock skew."""

    def __init__(self) -> None:
        self._started_s = real_s()
        self._skipped_s = 0.0
        self._compared_s = self._started_s
        self._application_s = _application_s()
        self._start_wall_s = min(max(self._application_s, _EARLIEST_START_S), _LATEST_START_S)

    @property
    def is_exhausted(self) -> bool:
        """Whether it has jumped so far that records could not hold its timestamps."""
        return self._start_wall_s + self._skipped_s > _END_S

    def now(self) -> Instant:
        """Return the node's time."""
        now_s = real_s() + self._skipped_s
        return Instant(now_s, int((self._start_wall_s + now_s - self._started_s) * 1000))

    def skip(self, seconds: float) -> None:
        """Jump forward."""
        self._skipped_s += seconds

    def follow_application(self) -> None:
        """Jump by as much as the application's clock has gained since the last call."""
        before_s = real_s()  # read on both sides, so that a thread switch in between does not look like a jump
        application_s = _application_s()
        gained_s = (application_s - self._application_s) - (real_s() - self._compared_s)
        if gained_s > _JUMP_MINIMUM_S:
            self.skip(min(gained_s, JUMP_LIMIT_S))
        self._compared_s = before_s
        self._application_s = application_s
