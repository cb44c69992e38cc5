"""I1: no set or delete acknowledged at ``quorum`` or above is lost.

At the end, its version is still held, or one that superseded it is, or an exemption explains where the chain ends. To a
client a lost write looks like an overwritten one, so this follows the ledger. I21 checks most increments.

A loss beyond the fault model must be logged, and a value that last-write-wins discards must be counted.
"""

from collections.abc import Iterator
from functools import cache

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import TOMBSTONE
from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, StoreCause
from ..recording.ledger import Mint
from .case import SETTERS, Case
from .exemptions import Exemption, exempt
from .i01_increments import miscounted
from .ordering import named

_HELD = "held"


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each acknowledged write that is gone without a reason."""
    case = Case.of(evidence)
    return [*_lost(case), *_wrongly_invalidated(case), *_uncounted(case), *miscounted(case)]


def _lost(case: Case) -> Iterator[Violation]:
    fates_of = cache(lambda key: fates(case, key))
    for operation, mints in case.acknowledged():
        with case.examining("I1", operation):
            text = _loss(case, operation, mints, fates_of(operation.key))
        if text:
            minted = (each.event.sequence for each in mints)
            sequences = (operation.call_sequence, operation.return_sequence or 0, *minted)
            yield Violation("I1", operation.key, f"{named(operation)} {text}", sequences)


def _loss(case: Case, write: OperationRecord, mints: list[Mint], fates_by_dot: dict[Dot, str]) -> str:
    """Describe how a write was lost, or return nothing."""
    ends = [fate for mint in mints if (fate := fates_by_dot.get(mint.dot))]
    if _HELD in ends or not (mints or write.kind in SETTERS):
        return ""  # a repeated delete mints nothing
    losses = [_unlogged(case, write.key, mint.dot) for mint in mints if set(ends) == {Exemption.MEMORY_LOST}]
    if losses and all(losses):
        return f"was lost with the memory of {losses[-1]}, and no node logged that"
    if mints:
        if ends and exempt("I1", Exemption(ends[0])):
            return ""
        return f"was acknowledged, and its version {mints[-1].dot} is gone from every node without a reason"
    if exempt("I1", Exemption.INVALIDATION, _may_be_invalidated(case, write)):
        return ""
    return "was acknowledged, and no node ever stored it"


def fates(case: Case, key: bytes) -> dict[Dot, str]:
    """Return ``held`` or an exemption for each version of a key whose end is explained, directly or by a successor."""
    found: dict[Dot, str] = {}
    left: dict[Dot, tuple[Dot, ...]] = {}
    for dot in reversed(case.ledger.dots(key)):  # a successor is minted later, so it is decided first
        successors = case.ledger.superseders.get((key, dot), [])
        if fate := next((found[each] for each in successors if each in found), None) or _own_fate(case, key, dot):
            found[dot] = fate
        else:
            left[dot] = (*successors, *case.last_writes.winners(key, dot))
    # The winner over a concurrent version may have been minted before it.
    while more := {dot: found[each] for dot in left.keys() - found.keys() for each in left[dot] if each in found}:
        found |= more
    return found


def _own_fate(case: Case, key: bytes, dot: Dot) -> str | None:
    if dot in case.surviving.get(key, {}):
        return _HELD
    if case.expired(key, dot) or case.ledger.left_by(key, dot, StoreCause.EXPIRE):
        return Exemption.EXPIRY
    if case.evicted(key, dot):
        return Exemption.EVICTION
    if case.invalidated(key, dot):
        return Exemption.INVALIDATION
    is_tombstone = case.ledger.mints[key, dot].version.kind == TOMBSTONE
    causes = (StoreCause.REAP, StoreCause.DISCARD) if is_tombstone else (StoreCause.REAP,)
    if any(case.ledger.left_by(key, dot, cause) for cause in causes):
        return Exemption.TOMBSTONE_REMOVED
    return case.unprotected(key, dot)


def _unlogged(case: Case, key: bytes, dot: Dot) -> str:
    """Return the nodes that lost a version without successors, if no node logged the loss."""
    losses = case.losses.exceeded_by(key, dot)
    if not losses or case.ledger.superseders.get((key, dot)) or case.losses.were_logged(losses):
        return ""
    return ", ".join(dict.fromkeys(event.node_id for event in losses))


def _may_be_invalidated(case: Case, operation: OperationRecord) -> bool:
    return case.invalidations.may_cover(operation, tuple(operation.arguments.get("tags") or ()))


def _wrongly_invalidated(case: Case) -> Iterator[Violation]:
    """Find writes, at any consistency level, that an epoch covers although no client's invalidation may."""
    for operation, mints in case.acknowledged(Level.ONE) if case.invalidations.epochs else ():
        if operation.kind not in SETTERS - {OperationKind.FILL} or not mints:
            continue
        is_invalid = all(case.invalidated(operation.key, each.dot) for each in mints)
        if is_invalid and not _may_be_invalidated(case, operation):
            text = f"{named(operation)} is invalid, but every invalidation that concerns it had returned before"
            yield Violation("I1", operation.key, text, (operation.call_sequence, mints[-1].event.sequence))


def _uncounted(case: Case) -> Iterator[Violation]:
    """Find keys of which last-write-wins discarded more acknowledged values than the nodes have counted."""
    lost: dict[bytes, list[int]] = {}
    for operation, mints in case.acknowledged() if case.last_writes.spans else ():
        if mints and operation.kind in SETTERS and all(_was_discarded(case, operation.key, each.dot) for each in mints):
            lost.setdefault(operation.key, []).append(operation.call_sequence)
    for key, sequences in lost.items():
        counted = sum(each.count for each in case.evidence.discarded if each.key == key)
        if counted < len(sequences):
            text = f"{len(sequences)} acknowledged values lost to concurrent ones, {counted} were counted"
            yield Violation("I1", key, text, tuple(sequences))


def _was_discarded(case: Case, key: bytes, dot: Dot) -> bool:
    """Return whether only a concurrent write can have removed a version."""
    if case.ledger.superseders.get((key, dot)) or not case.last_writes.winners(key, dot):
        return False
    return not _own_fate(case, key, dot)
