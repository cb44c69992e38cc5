"""I1: no acknowledged update is lost.

What: every write that was acknowledged at level quorum or above minted a version, and that version is accounted for at
the end (``case``). Increments are checked as sums: a counter that was only incremented shows at least what was
acknowledged, and at most that and what is unknown. Expiry excuses only the increments before it, and nothing excuses an
overcount.

Invariant kept by: ``coordinator.write.group``, ``repair.hints.store``, ``versioning.kernel``. Fault model: at most W-1
of the nodes that acknowledged a write lose their memory before W owners hold it again; hints lost at the end of their
life are counted and noted, which is not silent: what such a hint held is excused (``lost_hints``), and nothing else.
What went with more memories than that is excused as well (``memory_losses``), and must have been told by some node.

Why against versions and not values: a later write may rightly have replaced the value; only the ledger knows.
"""

from math import inf

import msgpack

from dynacache.types import Level
from dynacache.versioning.actors import Actor, Dot
from dynacache.versioning.attachments import value_start
from dynacache.versioning.kernel import COUNTER, Version

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreCause
from .case import SETTERS, Case
from .exemptions import exempt

__all__ = ["check"]

_EXPIRY_SLACK_S = 2.0
"""Replicas may disagree for this long about whether a counter has expired."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each acknowledged update that is gone without a reason."""
    case = Case.of(evidence)
    return [*_versions(case), *_spared(case), *_counters(case), *_uncounted(case)]


def _versions(case: Case) -> list[Violation]:
    found = []
    for operation, mints in case.acknowledged():
        key = operation.key
        sequences = (operation.call_sequence, operation.return_sequence or 0)
        if any(case.accounted(key, mint.dot) for mint in mints):
            losses = [case.untold(key, mint.dot) for mint in mints]
            if all(losses):
                nodes = ", ".join(dict.fromkeys(event.node_id for event in losses[-1]))
                text = f"{_named(operation)}: lost with the memories of {nodes}, and no node said so"
                found.append(Violation("I1", key, text, (*sequences, *(event.sequence for event in losses[-1]))))
            continue
        if mints:
            text = f"{_named(operation)}: version {mints[-1].dot} is gone from every node for no lawful reason"
        elif exempt("I1", "invalidated as it was written", _may_be_invalidated(case, operation)):
            continue
        elif operation.kind in SETTERS:
            text = f"{_named(operation)}: no node ever stored it"
        else:
            continue  # what was deleted had been deleted by another, and the delete was a repeated one
        found.append(Violation("I1", key, text, (*sequences, *(mint.event.sequence for mint in mints))))
    return found


def _may_be_invalidated(case: Case, operation: OperationRecord) -> bool:
    return case.invalidations.may_cover(operation, tuple(operation.arguments.get("tags") or ()))


def _spared(case: Case) -> list[Violation]:
    """Find writes, at any consistency level, that an epoch covers although no client's invalidation may."""
    found = []
    for operation, mints in case.acknowledged(Level.ONE) if case.invalidations.epochs else ():
        if operation.kind not in SETTERS - {OperationKind.FILL} or not mints:
            continue
        if all(case.invalidated(operation.key, each.dot) for each in mints) and not _may_be_invalidated(
            case, operation
        ):
            text = f"{_named(operation)}: it is invalid, but every invalidation that concerns it had returned before"
            found.append(Violation("I1", operation.key, text, (operation.call_sequence, mints[-1].event.sequence)))
    return found


def _uncounted(case: Case) -> list[Violation]:
    """Find keys of which more acknowledged values were lost to concurrent writes than any node has counted."""
    lost: dict[bytes, list[OperationRecord]] = {}
    for operation, mints in case.acknowledged() if case.last_writes.spans else ():
        if (
            mints
            and operation.kind in SETTERS
            and all(_lost_its_place(case, operation.key, mint.dot) for mint in mints)
        ):
            lost.setdefault(operation.key, []).append(operation)
    found = []
    for key, operations in lost.items():
        counted = sum(each.count for each in case.evidence.discarded if each.key == key)
        if counted < len(operations):
            text = f"{len(operations)} acknowledged values lost their place to concurrent ones, {counted} were counted"
            found.append(Violation("I1", key, text, tuple(operation.call_sequence for operation in operations)))
    return found


def _lost_its_place(case: Case, key: bytes, dot: Dot) -> bool:
    """Return whether only a concurrent write can have ended a version."""
    if case.ledger.superseders.get((key, dot)) or not case.last_writes.winners(key, dot):
        return False
    return not case.ends(key, dot)


def _counters(case: Case) -> list[Violation]:
    found = []
    by_key: dict[bytes, list[OperationRecord]] = {}
    for operation in case.evidence.history:
        if operation.writes:
            by_key.setdefault(operation.key, []).append(operation)
    for key, operations in by_key.items():
        if {operation.kind for operation in operations} - {OperationKind.TOUCH} != {OperationKind.INCREMENT}:
            continue
        total = _final_total(case, key)
        low, high = _bounds(operations, -inf)
        if low <= total <= high:
            continue
        reason, until_s = _last_loss(case, key)
        low, high = _bounds(operations, until_s)
        if not exempt("I1", reason, low <= total <= high):
            text = f"the counter shows {total}, acknowledged and unknown increments allow {low} to {high}"
            found.append(Violation("I1", key, text, tuple(operation.call_sequence for operation in operations)))
    return found


def _last_loss(case: Case, key: bytes) -> tuple[str, float]:
    """Return why increments of a counter may be gone, and the time up to which they may be."""
    ledger, dots = case.ledger, case.ledger.dots(key)
    if key in case.lost_hints or any(case.losses.exceeded_by(key, dot) for dot in dots):
        return "undercount outside the fault model", inf
    if any(case.evicted(key, dot) for dot in dots):
        return "undercount after eviction", inf
    if any(case.invalidated(key, dot) for dot in dots):
        return "undercount after invalidation", inf
    expiries_s = [
        ledger.mints[key, dot].event.at_s + (expiry_ms - ledger.mints[key, dot].event.hybrid_ms) / 1000
        for dot in dots
        for expiry_ms in ledger.expiries_ms[key, dot]
        if 0 < expiry_ms <= case.end_ms or (expiry_ms and ledger.left_by(key, dot, StoreCause.EXPIRE))
    ]
    return "undercount after expiry", max(expiries_s, default=-inf) + _EXPIRY_SLACK_S


def _final_total(case: Case, key: bytes) -> int:
    """Return the sum of the newest cell of each actor; an actor's cells are cumulative."""
    newest: dict[Actor, Version] = {}
    for dot, version in sorted(case.living.get(key, {}).items(), key=lambda item: item[0]):
        if version.kind == COUNTER:
            newest[dot[0]] = version
    values = [each.payload[value_start(each.flags, each.payload, 0) :] for each in newest.values()]
    return sum(int(msgpack.unpackb(value)) for value in values)


def _bounds(operations: list[OperationRecord], lost_until_s: float) -> tuple[int, int]:
    low = high = 0
    for operation in operations:
        delta = int(operation.arguments.get("delta", 0))
        if operation.outcome is Outcome.FAILED:
            continue
        sure = operation.outcome is Outcome.OK and operation.level >= Level.QUORUM and operation.call_s > lost_until_s
        low += delta if sure else min(0, delta)
        high += delta if sure else max(0, delta)
    return low, high


def _named(operation: OperationRecord) -> str:
    return f"operation {operation.number} ({operation.kind.value} of {operation.key!r}, acknowledged)"
