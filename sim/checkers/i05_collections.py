"""I5, what holds for a collection as a whole: its copies, its life, and its end.

What:

- A copy is whole or there is none: what a call has changed is stored where the rest is held, and nowhere else.
- A call leaves a collection the life that it has, the longest where writers gave it several at the same time.
- What was written before a delete began, and by nobody since, is gone, whether its node had seen it or not.

Invariant kept by: ``coordinator.local_store`` (``merge``), ``datatypes.collections``, ``versioning.collecting``.

What is let pass: bits and registers, since who writes one writes all of its chunk or block anew.

Why apart from ``i05_types``: there each item is held against the calls that name it; these rules name none.
"""

from collections.abc import Sequence

from dynacache.types import Level
from dynacache.versioning.collected import Collection, is_partial, opened
from dynacache.versioning.kernel import COLLECTION, covers

from ..recording.evidence import Violation
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreCause
from ..recording.ledger import Mint
from .case import Case
from .item_traces import Trace
from .type_models import Item, shown, type_of, written

__all__ = ["check"]

_WRITTEN_TOGETHER = ("bitmap", "hyperloglog")


def check(case: Case, slack_s: float) -> list[Violation]:
    """Return a violation for each copy that is none, each life that a call changed, and each item that outlived a
    delete; what clocks say may differ by the slack."""
    return [*_partial_copies(case), *_changed_lives(case), *_undeleted(case, slack_s)]


def _partial_copies(case: Case) -> list[Violation]:
    found = []
    for event in case.evidence.store_events:
        if event.place or event.after is None or not is_partial(event.after):
            continue
        if event.before is None or not is_partial(event.before):
            text = f"{event.node_id} holds what a call changed, and not the collection that it belongs to"
            found.append(Violation("I5", event.key, text, (event.sequence,)))
    return found


def _changed_lives(case: Case) -> list[Violation]:
    touches: dict[bytes, list[OperationRecord]] = {}
    for record in case.evidence.history:
        if record.kind is OperationKind.TOUCH:
            touches.setdefault(record.key, []).append(record)
    found = []
    for (key, dot), mint in case.ledger.mints.items():
        lives = _lives_before(mint)
        longest_ms = 0 if 0 in lives else max(lives, default=0)
        if not lives or mint.version.expire_ms == longest_ms:
            continue
        if not any(_may_have_minted(touch, mint) for touch in touches.get(key, ())):
            text = (
                f"{dot} ends at {mint.version.expire_ms}, but what it replaced at {longest_ms}, and nobody asked for it"
            )
            found.append(Violation("I5", key, text, (mint.event.sequence,)))
    return found


def _lives_before(mint: Mint) -> list[int]:
    """Return when the writes of a collection that a write of it replaced would have ended; none where it began anew."""
    event = mint.event
    if mint.version.kind != COLLECTION or event.before is None:
        return []
    before = opened(event.before)
    versions = before.state.dots.values()
    if not before.pages.count or {(each.kind, each.payload[-1:]) for each in versions} != {
        (COLLECTION, mint.version.payload[-1:])
    }:
        return []  # of several types, or deleted beside it: what is visible may have been nothing
    return [each.expire_ms for each in versions if not 0 < each.expire_ms <= event.hybrid_ms]


def _may_have_minted(operation: OperationRecord, mint: Mint) -> bool:
    until = operation.return_sequence if operation.outcome is Outcome.OK else None
    return operation.call_sequence < mint.event.sequence and (until is None or mint.event.sequence < until)


def _undeleted(case: Case, slack_s: float) -> list[Violation]:
    found = []
    for final in case.evidence.final_reads:
        items = shown(final)
        if not items or type_of(final) in _WRITTEN_TOGETHER:
            continue
        records = [record for record in case.evidence.history if record.key == final.key]
        last_s = _last_writes(records)
        for delete in records:
            if (
                delete.kind is not OperationKind.DELETE
                or delete.outcome is not Outcome.OK
                or delete.level < Level.QUORUM
            ):
                continue
            left = [item for item, _ in items if last_s.get(item, delete.call_s) + slack_s < delete.call_s]
            if left and _is_known(case, delete):
                text = f"operation {delete.number} (delete) was to end {left[0]!r}, which is there"
                found.append(Violation("I5", final.key, text, (delete.call_sequence, final.call_sequence)))
    return found


def _last_writes(records: Sequence[OperationRecord]) -> dict[Item, float]:
    """Return by item when the last call that wrote it had ended; a call of unknown outcome may still go on."""
    last_s: dict[Item, float] = {}
    for record in records:
        ended_s = record.return_s if record.outcome is Outcome.OK and record.return_s is not None else float("inf")
        for item in written(record):
            last_s[item] = max(ended_s, last_s.get(item, 0.0))
    return last_s


def _is_known(case: Case, delete: OperationRecord) -> bool:
    """Return whether the owners should still know of a delete."""
    mints = case.mints_of(delete)
    if len(mints) != 1 or case.ledger.left_by(delete.key, mints[0].dot, StoreCause.REAP):
        return False

    def knows(collection: Collection) -> bool:
        return covers(collection.state, mints[0].dot)

    return not Trace.of(case, delete.key, knows).excuse()
