"""I14: no dot is minted twice, and none disappears without a recorded reason.

The ledger reports dots that changed, dots that nobody minted, and clocks that forgot. When a write or merge drops a
dot, the new record must cover it, and some version must have superseded it. A clock that covers a dot which nobody
superseded loses that write wherever it is merged.
"""

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import COLLECTION, EXPIRED
from dynacache.core.versioning.collections.record import is_collected
from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, StoreCause, StoreEvent
from ..recording.ledger import Breach, Mint, Seen, covered, dots_of
from ..recording.states import decode
from .case import Case
from .exemptions import Exemption, exempt
from .withdrawals import is_withdrawal


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each dot minted twice, made up, or dropped without a reason."""
    case = Case.of(evidence)
    found = [
        Violation("I14", breach.key, breach.text, (breach.sequence,))
        for breach in case.ledger.breaches
        if breach.invariant == "I14" and not exempt("I14", Exemption.INVALIDATION, _was_over(case, breach))
    ]
    return [*found, *_departures(case), *_overreaching(case)]


def _was_over(case: Case, breach: Breach) -> bool:
    """Return whether a record whose clock was forgotten had been invalidated, or some members of a collection."""
    if not case.invalidations.epochs:
        return False
    event = next((event for event in case.events_of(breach.key) if event.sequence == breach.sequence), None)
    dots = () if event is None else dots_of(event.before)
    enough = any if event is not None and event.before and is_collected(event.before) else all
    return bool(dots) and enough(case.invalidated(breach.key, dot) for dot in dots)


def _departures(case: Case) -> list[Violation]:
    found = []
    for (key, dot), changes in case.ledger.departures.items():
        superseded = (key, dot) in case.ledger.superseders or case.expired(key, dot)
        for change in changes:
            event = change.event
            if event.cause not in (StoreCause.PUT, StoreCause.MERGE):
                continue
            if (change.lawful and superseded) or exempt("I14", Exemption.INVALIDATION, case.invalidated(key, dot)):
                continue
            if change.lawful and (case.last_writes.taken_by(event, dot) or case.last_writes.winners(key, dot)):
                continue
            if change.lawful and (is_withdrawal(case, event) or _lost_to_an_expiry(case, event, dot)):
                continue
            reason = "what replaced it had superseded nothing" if change.lawful else "what replaced it had not seen it"
            text = f"{event.node_id} dropped {dot}: {reason}"
            found.append(Violation("I14", key, text, (event.sequence,)))
            break
    return found


def _lost_to_an_expiry(case: Case, event: StoreEvent, dot: Dot) -> bool:
    """A collection's version expires by the latest TTL change. Last-write-wins keeps only the newest tombstone."""
    mint = case.ledger.mints.get((event.key, dot))
    if mint is None or mint.version.kind != COLLECTION or event.after is None:
        return False
    ended = [each for each in decode(event.after).dots.values() if each.flags & EXPIRED]
    is_ended = any(each.time > mint.version.time and each.ttl_time > mint.version.ttl_time for each in ended)
    return is_ended and case.last_writes.rules_at(event.node_id, event.key, event.sequence)


def _overreaching(case: Case) -> list[Violation]:
    """A set that has no version and does not read first covers what its coordinator held, and not a dot more."""
    found = []
    for operation in case.evidence.history:
        if operation.kind is not OperationKind.SET or operation.arguments.get("version") or _may_read_first(operation):
            continue
        for mint in case.mints_of(operation):
            if not mint.beyond or mint.is_rewrite or mint.event.place or _by_a_touch(case, operation, mint):
                continue
            seen = _clock_gone_before(case, operation, mint)
            beyond = [dot for dot in mint.beyond if not covered(seen, dot)]
            if beyond:
                text = (
                    f"operation {operation.number} (set without a version) covers {beyond[0]}, "
                    f"which {mint.event.node_id} did not hold"
                )
                found.append(Violation("I14", operation.key, text, (mint.event.sequence,)))
    return found


def _may_read_first(operation: OperationRecord) -> bool:
    level_is_unknown = "unnamed" in operation.metadata and "receipt" not in operation.metadata
    return operation.level >= Level.STRICT_QUORUM or level_is_unknown


def _by_a_touch(case: Case, operation: OperationRecord, mint: Mint) -> bool:
    """A touch that shortens a TTL writes the value again, above what it has read, after the set has returned."""
    return mint.event.sequence > (operation.return_sequence or mint.event.sequence) and any(
        each.kind is OperationKind.TOUCH and each.key == operation.key and each.call_sequence < mint.event.sequence
        for each in case.evidence.history
    )


def _clock_gone_before(case: Case, operation: OperationRecord, mint: Mint) -> Seen:
    """Return the clock of a record that a mint followed, and that was gone when the mint was stored.

    It had expired, or a batch evicted it: a batch mints all its versions before it makes room for them.
    """
    minted = mint.event
    place = (minted.node_id, minted.key, minted.place)
    earlier = (
        event
        for event in reversed(case.events_of(minted.key))
        if event.sequence < minted.sequence and (event.node_id, event.key, event.place) == place
    )
    last = next(earlier, None)
    if last is None or last.before is None:
        return Seen({})
    made_room = last.cause is StoreCause.EVICT and last.at_s == minted.at_s and "batch" in operation.metadata
    return Seen(decode(last.before).context) if made_room or last.cause is StoreCause.EXPIRE else Seen({})
