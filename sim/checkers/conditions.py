"""What an operator knows about a run without looking inside a node: its options, faults and restarts.

The history checker (I21) may use these, and nothing else, to excuse a finding.
"""

from collections.abc import Mapping, Sequence

import attrs

from ..faults.schedule import Fault
from ..options import Options, write_quorum
from ..recording.evidence import Evidence, MachineEvent
from ..recording.history import OperationRecord
from .i03_resurrection import clock_slack_s
from .invalidations import namespace_of, settled_at_s

__all__ = ["Conditions"]

_RECOVERY_S = 10.0
"""A fault counts as active for this long after it ends, while nodes reconnect and catch up."""
_AMPLE_BYTES = 16 * 1024 * 1024
"""No workload fills a store of this size."""
_EXITS = frozenset({"crashed", "stopped", "halted"})


@attrs.frozen
class Conditions:
    """The conditions under which a history was recorded."""

    options: Options
    faults: Sequence[tuple[float, float, str]]
    """Start, end and kind of each fault."""
    exits: Sequence[MachineEvent]
    skew_s: float
    """The most that clocks may disagree."""
    settled_s: Mapping[int, float]
    """By the number of each invalidation, the time after which it must spare a write that begins."""

    @classmethod
    def of(cls, evidence: Evidence) -> "Conditions":
        """Extract them from a run."""
        faults = [
            (evidence.start_s + fault.at_s, evidence.start_s + max(fault.at_s, 0.0) + _active_s(fault), fault.kind)
            for fault in evidence.faults
        ]
        exits = [event for event in evidence.machines if event.kind in _EXITS and not event.detail.get("is_durable")]
        return cls(evidence.options, faults, exits, clock_slack_s(evidence), settled_at_s(evidence))

    def fault_during(self, operation: OperationRecord) -> bool:
        """Return whether any fault was active during an operation."""
        end_s = operation.return_s or operation.call_s
        return any(begin_s <= end_s and operation.call_s <= until_s for begin_s, until_s, _ in self.faults)

    def may_evict(self, read: OperationRecord) -> bool:
        """Return whether a store may have had to evict before a read returned."""
        is_small = self.options.storage_limit_bytes < _AMPLE_BYTES or self._had("memory", read) > 0
        return is_small and self.options.eviction != "noeviction"

    def may_miss_tags(self, read: OperationRecord) -> bool:
        """Return whether a fault may have made replicas miss more tag invalidations than their peers remember."""
        had_fault = any(begin_s <= (read.return_s or 0.0) for begin_s, _, _ in self.faults)
        return had_fault and self.options.tags > self.options.tag_epochs_limit

    def outside_fault_model(self, write: OperationRecord, read: OperationRecord) -> str:
        """Return why nothing guarantees that a write survived until a read, or an empty string."""
        exits = sum(write.call_sequence < event.sequence < (read.return_sequence or 0) for event in self.exits)
        remaining = max(1, self.options.nodes - self._had("leave", read))
        if exits >= min(remaining, write_quorum(self.options, namespace_of(read.key)[0].decode())):
            return "a quorum of nodes restarted"
        return "a clock was beyond the allowed skew" if self._had("clock_wrong", read) else ""

    def _had(self, kind: str, read: OperationRecord) -> int:
        """Count the faults of a kind that began before a read returned."""
        return sum(each == kind and begin_s <= (read.return_s or 0.0) for begin_s, _, each in self.faults)


def _active_s(fault: Fault) -> float:
    return sum(float(value) for name, value in fault.arguments.items() if name.endswith("_s")) + _RECOVERY_S
