"""The hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014), with a skew bound as in CockroachDB.

Vector clocks (``kernel.py``) decide whether one version supersedes another. Among concurrent versions, the timestamps
of this clock decide which one a read returns: the last writer wins.

A timestamp is ``milliseconds << 16 | counter``, so a counter overflow carries into the milliseconds. Between calls of
``set_back``, ``tick`` is strictly increasing and exceeds every observed timestamp. Expiry uses this clock, so a node
that hears from one that saw an expiry sees it too.

A timestamp too far ahead is refused, because one wrong clock would otherwise advance the whole cluster permanently. The
bound is relative to the highest wall time that this machine has shown. Machines that are all set back together
therefore keep accepting each other's timestamps, and no peer can move the bound.
"""

from typing import Final

import attrs

COUNTER_BITS: Final = 16


def milliseconds(timestamp: int) -> int:
    """Return the physical part of a timestamp, in milliseconds since 1970."""
    return timestamp >> COUNTER_BITS


def timestamp_at(time_ms: int) -> int:
    """Return the first timestamp of a millisecond. It also converts a duration."""
    return time_ms << COUNTER_BITS


def without_counter(timestamp: int) -> int:
    """Return the first timestamp of the same millisecond."""
    return timestamp >> COUNTER_BITS << COUNTER_BITS


@attrs.define
class HybridClock:
    """One node's clock. Every call takes the wall time, in milliseconds since 1970."""

    max_skew_ms: int = 500
    last: int = 0
    """The newest timestamp issued or observed."""
    highest_wall_ms: int = 0

    def tick(self, wall_ms: int) -> int:
        """Return a timestamp above every one issued or observed before."""
        last = self.last + 1
        if wall_ms > self.highest_wall_ms:
            self.highest_wall_ms = wall_ms
            physical = wall_ms << COUNTER_BITS
            if physical > last:
                last = physical
        self.last = last
        return last

    def observe(self, remote: int, wall_ms: int) -> bool:
        """Advance to a remote timestamp. Returns False and ignores it if it is more than ``max_skew_ms`` ahead."""
        if (
            remote >> COUNTER_BITS > wall_ms + self.max_skew_ms
            and remote >> COUNTER_BITS > self.highest_wall_ms + self.max_skew_ms
        ):
            return False
        if remote > self.last:
            self.last = remote
        return True

    def set_back(self, wall_ms: int) -> None:
        """Return to the wall time after running ahead. The caller must first remove all data with later timestamps."""
        self.last = min(self.last, wall_ms << COUNTER_BITS)
        self.highest_wall_ms = wall_ms
