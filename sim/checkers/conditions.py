"""When which faults were active in a run, and how far its clocks may disagree."""

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from math import inf

import attrs

from dynacache.common.wire.messages import PROTOCOL_VERSION_MAX

from ..faults.schedule import Fault
from ..recording.evidence import Evidence
from ..recording.history import HINT

FSYNC_WINDOWS_S = {"always": 0.0, "everysec": 2.0, "no": inf}
EXITS = frozenset({"crashed", "stopped", "halted"})
"""The machine events that end a process."""

RECOVERY_S = 10.0
"""A fault counts as active for this long after it ends, while nodes reconnect and catch up."""
_AFTER_STALL_S = 0.1
"""A stream delivers what it held up, and the replies arrive, within this time."""
_MAX_CLOCK_SKEW_S = 0.5
_LATENESS_S = 0.2


@attrs.frozen
class Conditions:
    """The conditions under which a history was recorded."""

    faults: Sequence[tuple[float, float, Fault]]
    """Each fault with its start and the end of its recovery."""
    changes_s: Sequence[float]
    """When a node's member table changed, or a node started or finished a state transfer."""
    disturbances: Mapping[str, Sequence[tuple[float, float]]]
    """By node, the disjoint intervals in which packet loss held up one of its streams, or it looked unreachable."""
    owners: Mapping[bytes, Sequence[str]]
    """By key, every node that has owned it."""
    skew_s: float
    """The most that clocks may disagree, unless one is wrong."""
    switches_s: Mapping[int, float] = attrs.field(factory=dict)
    """For each protocol version that the run began without, when the last node switched to it."""

    @classmethod
    def of(cls, evidence: Evidence) -> "Conditions":
        """Extract them from a run."""
        start_s = evidence.start_s
        faults = [
            (start_s + each.at_s, start_s + max(each.at_s, 0.0) + _length_s(each) + RECOVERY_S, each)
            for each in evidence.faults
        ]
        changes_s = [each.at_s for each in evidence.tables]
        changes_s += [at_s for at_s, _, name, _ in evidence.notes if name in ("memory.warming", "memory.complete")]
        changes_s = [each for each in changes_s if each > start_s]
        switches_s = _switches_s(evidence)
        return cls(faults, changes_s, _disturbances(evidence), _owners(evidence), _skew_s(evidence), switches_s)

    def active(self, begin_s: float, end_s: float | None, *kinds: str) -> list[Fault]:
        """Return the faults of these kinds, or of any kind, that were active at some time in an interval."""
        return [
            fault
            for from_s, until_s, fault in self.faults
            if begin_s <= until_s and (end_s is None or from_s <= end_s) and (not kinds or fault.kind in kinds)
        ]

    def is_disturbed(self, key: bytes | None, begin_s: float, end_s: float, other_than: str = "") -> bool:
        """Return whether packet loss affected an owner of a key in an interval, or any node if they are unknown."""
        for node_id in self.owners.get(key or b"") or self.disturbances:
            spans = self.disturbances.get(node_id, ()) if node_id != other_than else ()
            position = bisect_right(spans, end_s, key=lambda span: span[0])
            if position and begin_s <= spans[position - 1][1]:
                return True
        return False

    def is_faultless(self, begin_s: float, end_s: float) -> bool:
        """Return whether an interval had no fault, ring change or state transfer."""
        return not (self.is_changing(begin_s, end_s) or self.active(begin_s, end_s))

    def is_changing(self, begin_s: float, end_s: float) -> bool:
        """Return whether an interval had a ring change or state transfer."""
        return any(begin_s - RECOVERY_S <= each <= end_s for each in self.changes_s)

    def is_healthy(self, begin_s: float, end_s: float, key: bytes | None = None) -> bool:
        """Return whether an interval was faultless, and had no packet loss for a key."""
        return self.is_faultless(begin_s, end_s) and not self.is_disturbed(key, begin_s, end_s)

    def has_only_a_pause(self, begin_s: float, end_s: float, key: bytes) -> bool:
        """Return whether an interval would have been healthy for a key, but for one pause of one node."""
        faults = self.active(begin_s, end_s)
        if len(faults) != 1 or faults[0].kind != "pause" or self.is_changing(begin_s, end_s):
            return False
        return not self.is_disturbed(key, begin_s, end_s, other_than=faults[0].arguments["node"])

    def lacks(self, version: int, at_s: float) -> bool:
        """Return whether an upgrade to a protocol version was still under way."""
        return at_s <= self.switches_s.get(version, -inf)

    def wrong_clock(self, begin_s: float, end_s: float | None) -> bool:
        """Return whether a clock was beyond the allowed skew at some time in an interval."""
        return bool(self.active(begin_s, end_s, "clock_wrong"))


def _disturbances(evidence: Evidence) -> dict[str, list[tuple[float, float]]]:
    spans: dict[str, list[tuple[float, float]]] = {}
    for stall in evidence.stalls:
        for host in (stall.source, stall.target):
            spans.setdefault(host, []).append((stall.begin_s, stall.end_s + _AFTER_STALL_S))
    for node_id, begin_s, end_s in evidence.avoided:
        spans.setdefault(node_id, []).append((begin_s, end_s))
    if evidence.options.loss_rate or evidence.options.corrupt_rate:
        # Requests avoid a node that is suspected or has timed out, and it then has to catch up.
        suspected = [(each.subject, each.at_s) for each in evidence.membership if each.state != "alive"]
        hinted = [(each.place[len(HINT) :], each.at_s) for each in evidence.store_events if each.place]
        for node_id, at_s in (*suspected, *hinted):
            spans.setdefault(node_id, []).append((at_s, at_s + RECOVERY_S))
    return {host: _joined(each) for host, each in spans.items()}


def _switches_s(evidence: Evidence) -> dict[int, float]:
    """The last process with the first version switches or exits. One that has left the ring never switches."""
    first, changes = evidence.options.first_version, evidence.version_changes
    ends = [(each.node_id, each.at_s) for each in changes if each.after > first]
    ends += [(each.node_id, each.at_s) for each in evidence.machines if each.kind in EXITS]
    ends_s = [
        min((at_s for node_id, at_s in ends if node_id == old.node_id and at_s >= old.at_s), default=inf)
        for old in changes
        if old.after == first
    ]
    return dict.fromkeys(range(first + 1, PROTOCOL_VERSION_MAX + 1), max(ends_s, default=inf)) if first else {}


def _joined(spans: Iterable[tuple[float, float]]) -> list[tuple[float, float]]:
    joined: list[tuple[float, float]] = []
    for begin_s, end_s in sorted(spans):
        if joined and begin_s <= joined[-1][1]:
            joined[-1] = joined[-1][0], max(end_s, joined[-1][1])
        else:
            joined.append((begin_s, end_s))
    return joined


def _owners(evidence: Evidence) -> dict[bytes, Sequence[str]]:
    tables = {each.digest: each.owners for each in evidence.tables}.values()
    return {
        key: sorted({node_id for table in tables for owners in table[number : number + 1] for node_id in owners})
        for key, number in evidence.partitions.items()
    }


def _length_s(fault: Fault) -> float:
    return sum(float(value) for name, value in fault.arguments.items() if name.endswith("_s"))


def _skew_s(evidence: Evidence) -> float:
    def largest(kind: str, name: str) -> float:
        return max((abs(float(each.arguments[name])) for each in evidence.faults if each.kind == kind), default=0.0)

    offset_s = (largest("clock_offset", "offset_ms") + evidence.options.clock_offset_ms) / 1000
    drift_ppm = max(evidence.options.clock_drift_ppm, largest("clock_drift", "parts_per_million"))
    drift_s = drift_ppm * 1e-6 * (evidence.end_s - evidence.start_s)
    return 2 * offset_s + 2 * drift_s + _MAX_CLOCK_SKEW_S + _LATENESS_S
