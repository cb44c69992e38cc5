"""Each machine's wall clock, with an offset that can jump and a drift in parts per million.

Changing the drift causes no jump. Only expiry, hybrid clocks and datagram timestamps use this clock. Intervals use
the monotonic clock, which is always correct.
"""

import attrs

from .heap import START_S

WALL_START_MS = 1_700_000_000_000
"""The correct wall-clock time at ``START_S``."""


@attrs.define(eq=False, repr=False)
class WallClock:
    """One machine's wall clock."""

    offset_ms: float = 0.0
    drift_ppm: float = 0.0
    _base_s: float = START_S
    _base_ms: float = float(WALL_START_MS)

    def now_ms(self, now_s: float) -> int:
        """Return what the clock shows."""
        return int(self._reading(now_s) + self.offset_ms)

    def set_drift(self, now_s: float, drift_ppm: float) -> None:
        """Let the clock run faster (above 0) or slower from now on."""
        self._base_ms = self._reading(now_s)
        self._base_s = now_s
        self.drift_ppm = drift_ppm

    def correct(self, now_s: float) -> None:
        """Set the clock to the correct time."""
        self.offset_ms = self.drift_ppm = 0.0
        self._base_s, self._base_ms = START_S, float(WALL_START_MS)

    def _reading(self, now_s: float) -> float:
        return self._base_ms + (now_s - self._base_s) * (1000.0 + self.drift_ppm / 1000.0)
