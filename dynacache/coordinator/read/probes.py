"""Decides when a first owner asks another replica about a key that it may have evicted.

Replicas evict much the same keys, so most such *probes* find nothing. A first owner probes every miss while 4 % of the
probes find a value, and otherwise a sample, from which it learns when that changes.
"""

from typing import Final

import attrs

PROBE_ONE_IN: Final = 32
"""The sample has one probe for this many misses."""
PROBES_PER_HIT: Final = 25
"""Each value that a probe finds allows this many more probes."""
PROBES_LIMIT: Final = 1_000
"""The most probes that can be saved up."""


@attrs.define(eq=False)
class Probes:
    """The budget for one kind of miss. ``misses`` is the node's count of all its misses."""

    left: int = 0
    _sample_at: int = PROBE_ONE_IN

    def is_due(self, misses: int) -> bool:
        """Return whether to probe the next miss."""
        return self.left > 0 or misses >= self._sample_at

    def note_started(self, misses: int) -> None:
        """Count a probe."""
        self.left = max(0, self.left - 1)
        self._sample_at = misses + PROBE_ONE_IN

    def note_hit(self) -> None:
        """Count a probe that has found a value."""
        self.left = min(PROBES_LIMIT, self.left + PROBES_PER_HIT)
