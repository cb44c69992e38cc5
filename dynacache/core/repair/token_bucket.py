"""The token bucket that limits state transfer and anti-entropy, in bytes per second.

A message's size is known only when it arrives, so the bucket can go into debt. A value larger than the bucket then
delays the next message, instead of never being sent.
"""

import attrs


@attrs.define
class TokenBucket:
    """``rate_per_s`` may be changed at any time. ``share`` (0 to 1) is the part of it currently in use."""

    rate_per_s: float
    share: float = 1.0
    burst_s: float = 0.1
    """The capacity, in seconds at the full rate."""
    least_bytes: int = 32_768
    """The minimum capacity. The default fits a small page of small records."""
    _level: float = attrs.field(init=False)
    _filled_s: float = attrs.field(init=False, default=float("-inf"))

    def __attrs_post_init__(self) -> None:
        self._level = self._capacity()

    def refill(self, now_s: float) -> None:
        """Add the tokens for the time that has passed."""
        if now_s > self._filled_s:
            elapsed_s = min(now_s - self._filled_s, 3_600.0)
            self._level = min(self._capacity(), self._level + elapsed_s * self.rate_per_s * self.share)
            self._filled_s = now_s

    def available(self, now_s: float) -> int:
        """Return the bytes available now, or 0 in debt."""
        self.refill(now_s)
        return max(0, int(self._level))

    def take(self, count_bytes: int) -> None:
        """Take tokens, possibly into debt. A negative count returns some."""
        self._level = min(self._capacity(), self._level - count_bytes)

    def wait_s(self, count_bytes: int) -> float:
        """Return the seconds until ``count_bytes``, capped at the capacity, are available."""
        missing = min(count_bytes, self._capacity()) - self._level
        return max(0.0, missing / (self.rate_per_s * self.share))

    def _capacity(self) -> float:
        return max(self.least_bytes, self.rate_per_s * self.burst_s)
