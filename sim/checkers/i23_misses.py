"""I23: keys in constant use rarely miss while a reachable owner holds their newest version.

Each such miss is allowed by itself, as an eviction elsewhere can cause it. It still costs the application a load. The
share is taken of keys and not of reads, because after one miss the key may be gone from every node.
"""

from collections.abc import Sequence

from dynacache.common.versioning.kernel import REGISTER

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from ..recording.ledger import dots_of
from .case import Case
from .exemptions import Exemption, exempt

_IN_USE_S = 10.0
_HITS = 8
"""A key is in constant use if one value of it was read this often in the last ``_IN_USE_S``."""
_TOLERATED_SHARE = 0.1
_TOLERATED_KEYS = 2
_NETWORK_FAULTS = ("cut", "split", "isolate", "blackout", "standstill", "pause", "slow", "delay", "corrupt", "loss")


def check(evidence: Evidence) -> list[Violation]:
    """Count the avoidable misses, and return a violation if too many keys in constant use had one."""
    case = Case.of(evidence)
    in_use: set[bytes] = set()
    missed: dict[bytes, OperationRecord] = {}
    for key, operations in case.operations.items():
        reads = [each for each in operations if each.kind is OperationKind.GET and each.outcome is Outcome.OK]
        for position, read in enumerate(reads):
            is_hot = _is_in_use(reads[max(0, position - _HITS) : position], read)
            if is_hot:
                in_use.add(key)
            is_excluded = read.result is None and _may_be_partitioned(case, read)
            with case.examining("I23", read, Exemption.HEALTHY_ONLY if is_excluded else None):
                is_missed = read.result is None and not is_excluded and _is_avoidable(case, read)
                if exempt("I23", Exemption.EVICTION, is_missed) and is_hot:
                    missed.setdefault(key, read)
    if len(missed) <= max(_TOLERATED_KEYS, _TOLERATED_SHARE * len(in_use)):
        return []
    first = min(missed.values(), key=lambda each: each.call_sequence)
    text = f"{len(missed)} of {len(in_use)} keys in constant use missed while a reachable owner held the newest version"
    return [Violation("I23", first.key, text, (first.call_sequence, first.return_sequence or 0))]


def _is_in_use(before: Sequence[OperationRecord], read: OperationRecord) -> bool:
    hits = [each for each in before if each.result is not None and each.call_s >= read.call_s - _IN_USE_S]
    return len(hits) == _HITS and hits[0].result == hits[-1].result


def _may_be_partitioned(case: Case, read: OperationRecord) -> bool:
    if read.number in case.order.protected:
        return False
    end_s = read.return_s or 0.0
    faults = case.conditions.active(read.call_s, end_s, "clock_wrong", *_NETWORK_FAULTS)
    return bool(faults) or case.conditions.is_disturbed(read.key, read.call_s, end_s)


def _is_avoidable(case: Case, read: OperationRecord) -> bool:
    """Return whether a running owner held the key's last write, still valid, when a read began."""
    key, end, end_s = read.key, read.return_sequence or 0, read.return_s or 0.0
    mints = [mint for dot in case.ledger.dots(key) if (mint := case.ledger.mints[key, dot]).event.sequence < end]
    last = max(mints, key=lambda mint: mint.version.time, default=None)
    if last is None or last is not mints[-1] or last.version.kind != REGISTER or case.invalidated(key, last.dot):
        return False
    if any(at_s <= end_s + case.conditions.skew_s for at_s in case.expiries_s(key, [last.dot])):
        return False
    held = case.held_at(key, read.call_sequence)
    return any(
        last.dot in dots_of(held.get(owner)) and case.is_serving(owner, read.call_sequence, end)
        for owner in case.owners_at(key, read.call_sequence)
    )
