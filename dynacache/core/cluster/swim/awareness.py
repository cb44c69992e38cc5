"""Lifeguard's local health (Dadgar et al., "Lifeguard: Local Health Awareness for More Accurate Failure Detection",
2017, section 3).

A node starved of CPU sees all others as late. The score counts signs of that: failed probes, missing NACKs, accusations
against this node, and event loop lag, such as a garbage collection. It stretches the probe period and timeout, so a
slow node accuses more slowly.
"""

from __future__ import annotations

import attrs

from dynacache.config.membership import MembershipConfig


@attrs.define
class LocalHealth:
    """The local health score, from 0 (healthy) to `health_limit` - 1."""

    _config: MembershipConfig
    score: int = 0

    @property
    def multiplier(self) -> int:
        """The factor for the probe period and timeout."""
        return self.score + 1

    def adjust(self, change: int) -> None:
        """Add to the score. Negative changes are good signs."""
        self.score = min(max(self.score + change, 0), self._config.health_limit - 1)

    def note_loop_lag(self, lag_s: float) -> None:
        """Account for a measured event loop lag."""
        if lag_s > self._config.lag_alarm_s:
            self.adjust(2)
        elif lag_s > self._config.lag_warning_s:
            self.adjust(1)
