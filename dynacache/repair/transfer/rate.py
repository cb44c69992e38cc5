"""The token bucket that limits state transfer, in bytes per second.

The burst is a tenth of a second's worth, plus one item. A page's size is known only when it arrives, so the bucket can
go into debt. A value larger than the bucket then delays the next page, instead of never being sent.
"""

import attrs

_BURST_S = 0.1
_LEAST_BYTES = 32_768
"""The minimum capacity, which fits a small page of small records."""


@attrs.define
class TokenBucket:
    """``rate_per_s`` may be changed at any time. ``share`` (0 to 1) is the part of it currently in use."""

    rate_per_s: float
    share: float = 1.0
    _level: float = attrs.field(init=False)
    _filled_s: float = attrs.field(init=False, default=float("-inf"))

    def __attrs_post_init__(self) -> None:
        self._level = self._capacity()

    def available(self, now_s: float) -> int:
        """Return the bytes available now, or 0 in debt."""
        if now_s > self._filled_s:
            elapsed_s = min(now_s - self._filled_s, 3_600.0)
            self._level = min(self._capacity(), self._level + elapsed_s * self.rate_per_s * self.share)
            self._filled_s = now_s
        return max(0, int(self._level))

    def take(self, count_bytes: int) -> None:
        """Take tokens, possibly into debt. A negative count returns some."""
        self._level = min(self._capacity(), self._level - count_bytes)

    def wait_s(self, count_bytes: int) -> float:
        """Return the seconds until ``count_bytes``, capped at the capacity, are available."""
        missing = min(count_bytes, self._capacity()) - self._level
        return max(0.0, missing / (self.rate_per_s * self.share))

    def _capacity(self) -> float:
        return max(_LEAST_BYTES, self.rate_per_s * _BURST_S)
