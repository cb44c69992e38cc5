"""A rate limit for packets, so that no input can make a node send without bound.

Replies to stale claims and last calls can come in floods, after a network partition or from a broken peer.
"""

from __future__ import annotations

import math

import attrs


@attrs.define
class Budget:
    """At most `limit` per `interval_s`. Unused budget does not carry over."""

    _limit: int
    _interval_s: float
    _left: int = 0
    _full_at_s: float = -math.inf

    def spend(self, now_s: float) -> bool:
        """Take one unit, and return whether there was one."""
        if now_s >= self._full_at_s:
            self._full_at_s = now_s + self._interval_s
            self._left = self._limit
        if self._left < 1:
            return False
        self._left -= 1
        return True
