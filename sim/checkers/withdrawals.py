"""Recognises a coordinator that withdraws an addition, because it hides a plain value of another type.

That is the only write that removes a version without minting one. Its caller gets an error.
"""

from dynacache.common.versioning.kernel import COUNTER, REGISTER

from ..recording.history import OperationKind, Outcome, StoreCause, StoreEvent
from ..recording.ledger import Mint, dots_of
from ..recording.states import decode
from .case import Case

_ADDITIONS = (OperationKind.INCREMENT, OperationKind.CALL)


def is_withdrawal(case: Case, event: StoreEvent) -> bool:
    """Return whether a put only removes its node's own unacknowledged additions, and leaves a plain value."""
    if event.cause is not StoreCause.PUT or event.before is None or event.after is None:
        return False
    before = set(dots_of(event.before))
    after = decode(event.after).dots
    if not (after.keys() < before and any(version.kind == REGISTER for version in after.values())):
        return False
    mints = [case.ledger.mints.get((event.key, dot)) for dot in before - after.keys()]
    return all(mint and mint.event.node_id == event.node_id and _is_unacknowledged(case, mint) for mint in mints)


def _is_unacknowledged(case: Case, mint: Mint) -> bool:
    additions = [each for each in case.evidence.history if each.key == mint.event.key and each.kind in _ADDITIONS]
    outcomes = {each.outcome for each in additions if mint in case.mints_of(each)}
    return mint.version.kind >= COUNTER and bool(outcomes) and Outcome.OK not in outcomes
