"""Why a read may miss a write that it is guaranteed to observe. Shared by I7 and I9.

An invalidation counts only if a client asked for it, so one that a node widens by itself is a violation.
"""

from collections.abc import Collection

from dynacache.versioning.actors import Dot
from dynacache.versioning.fates import oldest_of
from dynacache.versioning.kernel import FILL, TOMBSTONE

from ..recording.history import OperationRecord, Outcome
from ..recording.ledger import Mint
from .case import Case, value_of
from .invalidations import concerns

__all__ = ["may_be_invalidated", "may_have_expired", "miss_reason"]

_SLACK_S = 3.0
"""Trusted clocks differ by less."""


def miss_reason(case: Case, read: OperationRecord, superseded: Collection[Dot]) -> str:
    """Return what explains a miss, or an empty string. The fate of a superseded version explains nothing."""
    key = read.key
    mints = [case.ledger.mints[key, dot] for dot in case.ledger.dots(key) if dot not in superseded]
    mints = [mint for mint in reversed(mints) if mint.event.sequence < (read.return_sequence or 0)]
    for mint in mints:
        if mint.version.kind == TOMBSTONE:
            return "miss after a delete"
        if may_have_expired(case, mint, read):
            return "miss after expiry"
        if may_be_invalidated(case, mint, read):
            return "miss after invalidation"
        if case.evicted(key, mint.dot):
            return "miss after eviction"
    return "miss outside the fault model" if any(case.unprotected(key, mint.dot) for mint in mints) else ""


def may_have_expired(case: Case, mint: Mint, read: OperationRecord) -> bool:
    """Return whether a version may have expired when a read returned, on a replica that missed every touch too."""
    expiries_ms = case.ledger.expiries_ms[read.key, mint.dot] - {0}
    if not expiries_ms:
        return False
    ends_s = mint.event.at_s + (min(expiries_ms) - mint.event.hybrid_ms) / 1000
    return ends_s < (read.return_s or 0.0) + _SLACK_S or _has_wrong_clock(case)


def may_be_invalidated(case: Case, mint: Mint, read: OperationRecord) -> bool:
    """Return whether a client invalidated a version's key or one of its tags between its write and a read."""
    tags = case.invalidations.tags_of(value_of(mint.version))
    # A fill and a touch are dated before they are stored, perhaps by another node's clock.
    backdated_s = (mint.event.hybrid_ms - (oldest_of(mint.version) >> 16)) / 1000
    written_s = mint.event.at_s - (backdated_s + _SLACK_S if backdated_s > 0 or mint.version.flags & FILL else 0.0)
    for each in case.invalidations.operations:
        if each.outcome is Outcome.FAILED or each.call_sequence > (read.return_sequence or 0):
            continue
        if concerns(each, read.key, tags) and written_s <= case.invalidations.settled_s[each.number]:
            return True
    return False


def _has_wrong_clock(case: Case) -> bool:
    return any(fault.kind == "clock_wrong" for fault in case.evidence.faults)
