"""What the calls around one spike say about a system."""

import math
from collections import defaultdict
from collections.abc import Sequence
from typing import Final, NamedTuple

import attrs

from dynacache.bench.load.job import percentile
from dynacache.bench.report import Record

KEYS_PER_WRITE: Final = 20
_SLOT_S: Final = 0.25
_PROMPT_S: Final = 0.25
_NORMAL_SHARE: Final = 0.95
"""Service is normal in a slot if this share of the calls that begin in it succeed within ``_PROMPT_S``."""


class Call(NamedTuple):
    """One finished call. All processes of a machine share the monotonic clock."""

    began_s: float
    ended_s: float
    succeeded: bool

    @property
    def took_s(self) -> float:
        """The latency, including any wait in the client."""
        return self.ended_s - self.began_s


@attrs.frozen
class Spike:
    """The writer's record of one round."""

    capacity_per_s: float
    """In calls."""
    began_s: float
    ended_s: float
    watched_until_s: float
    writes: Sequence[Call]

    def covers(self, time_s: float) -> bool:
        """Return whether a moment is part of the spike."""
        return self.began_s <= time_s < self.ended_s


def figures_of(spike: Spike, reads: Sequence[Call]) -> Record:
    """Return one row. Only writes that were acknowledged before the spike ended count as its throughput."""
    seconds = spike.ended_s - spike.began_s
    offered = [call for call in spike.writes if spike.covers(call.began_s)]
    served_per_s = sum(call.succeeded and spike.covers(call.ended_s) for call in spike.writes) / seconds
    reads_ms = sorted(call.took_s * 1000 for call in reads if spike.covers(call.began_s))
    recovery_s = max(_recovery_s(spike, spike.writes), _recovery_s(spike, reads))
    return {
        "capacity_keys_per_s": round(spike.capacity_per_s * KEYS_PER_WRITE),
        "offered_percent": round(100 * len(offered) / seconds / spike.capacity_per_s),
        "served_keys_per_s": round(served_per_s * KEYS_PER_WRITE),
        "kept_percent": round(100 * served_per_s / spike.capacity_per_s),
        "failed_writes_percent": round(100 * sum(not call.succeeded for call in offered) / max(1, len(offered))),
        "read_p99_ms": round(percentile(reads_ms, 0.99), 1) if reads_ms else None,
        "failed_reads": sum(not call.succeeded for call in reads if call.ended_s >= spike.began_s),
        "recovery_s": recovery_s if math.isfinite(recovery_s) else None,
    }


def _recovery_s(spike: Spike, calls: Sequence[Call]) -> float:
    """Return how long after the spike service was normal for good, or infinity if that was not seen."""
    slots = defaultdict(list)
    for call in calls:
        if spike.ended_s <= call.began_s < spike.watched_until_s:
            slot = int((call.began_s - spike.ended_s) / _SLOT_S)
            slots[slot].append(call.succeeded and call.took_s <= _PROMPT_S)
    recovery_s = math.inf
    for slot, were_prompt in sorted(slots.items(), reverse=True):
        if sum(were_prompt) < _NORMAL_SHARE * len(were_prompt):
            break
        recovery_s = slot * _SLOT_S
    return recovery_s
