"""When which faults were active in a run, and how far its clocks may disagree."""

from collections.abc import Sequence

import attrs

from ..faults.schedule import Fault
from ..recording.evidence import Evidence

EXITS = frozenset({"crashed", "stopped", "halted"})
"""The machine events that end a process."""

_RECOVERY_S = 10.0
"""A fault counts as active for this long after it ends, while nodes reconnect and catch up."""
_MAX_CLOCK_SKEW_S = 0.5
_LATENESS_S = 0.2


@attrs.frozen
class Conditions:
    """The conditions under which a history was recorded."""

    faults: Sequence[tuple[float, float, Fault]]
    """Each fault with its start and the end of its recovery."""
    changes_s: Sequence[float]
    """When a node's member table changed, or a node started or finished a state transfer."""
    is_lossy: bool
    """Whether streams stall or break at any time, even without a fault."""
    skew_s: float
    """The most that clocks may disagree, unless one is wrong."""

    @classmethod
    def of(cls, evidence: Evidence) -> "Conditions":
        """Extract them from a run."""
        start_s = evidence.start_s
        faults = [
            (start_s + each.at_s, start_s + max(each.at_s, 0.0) + _length_s(each) + _RECOVERY_S, each)
            for each in evidence.faults
        ]
        changes_s = [each.at_s for each in evidence.tables]
        changes_s += [at_s for at_s, _, name, _ in evidence.notes if name in ("memory.warming", "memory.complete")]
        is_lossy = bool(evidence.options.loss_rate or evidence.options.corrupt_rate)
        return cls(faults, [each for each in changes_s if each > start_s], is_lossy, _skew_s(evidence))

    def active(self, begin_s: float, end_s: float | None, *kinds: str) -> list[Fault]:
        """Return the faults of these kinds, or of any kind, that were active at some time in an interval."""
        return [
            fault
            for from_s, until_s, fault in self.faults
            if begin_s <= until_s and (end_s is None or from_s <= end_s) and (not kinds or fault.kind in kinds)
        ]

    def is_healthy(self, begin_s: float, end_s: float) -> bool:
        """Return whether an interval had no fault, no packet loss, no ring change and no state transfer."""
        is_changing = any(begin_s - _RECOVERY_S <= each <= end_s for each in self.changes_s)
        return not (self.is_lossy or is_changing or self.active(begin_s, end_s))

    def wrong_clock(self, begin_s: float, end_s: float | None) -> bool:
        """Return whether a clock was beyond the allowed skew at some time in an interval."""
        return bool(self.active(begin_s, end_s, "clock_wrong"))


def _length_s(fault: Fault) -> float:
    return sum(float(value) for name, value in fault.arguments.items() if name.endswith("_s"))


def _skew_s(evidence: Evidence) -> float:
    def largest(kind: str, name: str) -> float:
        return max((abs(float(each.arguments[name])) for each in evidence.faults if each.kind == kind), default=0.0)

    offset_s = (largest("clock_offset", "offset_ms") + evidence.options.clock_offset_ms) / 1000
    drift_ppm = max(evidence.options.clock_drift_ppm, largest("clock_drift", "parts_per_million"))
    drift_s = drift_ppm * 1e-6 * (evidence.end_s - evidence.start_s)
    return 2 * offset_s + 2 * drift_s + _MAX_CLOCK_SKEW_S + _LATENESS_S
