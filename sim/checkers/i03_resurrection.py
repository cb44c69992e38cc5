"""I3: what is gone stays gone, and a touch never changes the winner.

These are violations:

- A node takes back a version that it had seen superseded, or a touch changes which versions are held (the ledger).
- A value is held at the end although an acknowledged write superseded it. Leftover tombstones are harmless.
- A read returns a value after its longest TTL, or a store drops one before its TTL, by more than the clock skew.
"""

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.versioning.kernel import TOMBSTONE

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreCause, StoreEvent
from ..recording.ledger import Breach, Mint, Seen, covered, dots_of
from ..recording.states import decode
from . import i03_invalidations, i03_ttls
from .case import Case
from .exemptions import Exemption, exempt
from .ordering import named
from .withdrawals import is_withdrawal

_DOUBT_S = 1.0
"""After its clock jumps, a node that has links to peers waits this long for their answers."""
_SILENCE_S = 2.0
"""A node that reaches a peer gets its time within this."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each value that came back or expired at the wrong time."""
    case = Case.of(evidence)
    found = [
        Violation("I3", breach.key, breach.text, (breach.sequence,))
        for breach in case.ledger.breaches
        if breach.invariant == "I3" and not _is_withdrawal(case, breach)
    ]
    found += [*_alive_at_the_end(case), *_too_early(case), *_reads(case)]
    return [*found, *i03_invalidations.check(evidence), *i03_ttls.check(evidence)]


def _is_withdrawal(case: Case, breach: Breach) -> bool:
    return any(is_withdrawal(case, each) for each in case.events_of(breach.key) if each.sequence == breach.sequence)


def _alive_at_the_end(case: Case) -> list[Violation]:
    found = []
    acknowledged = {
        (operation.key, mint.dot): (operation, mints) for operation, mints in case.acknowledged() for mint in mints
    }
    for key, surviving in sorted(case.surviving.items()):
        for dot in sorted(dot for dot, version in surviving.items() if version.kind != TOMBSTONE):
            successors = case.ledger.successors(key, dot)
            for successor in sorted(successors):
                if (key, successor) not in acknowledged:
                    continue
                operation, mints = acknowledged[key, successor]
                minted = _acknowledgeable(case, operation, mints)
                if not successors.issuperset(minted) or not all(_binds(case, key, dot, each) for each in minted):
                    continue
                text = (
                    f"version {dot} is held at the end, although operation {operation.number} "
                    f"({operation.kind.value}, acknowledged) superseded it by {successor}"
                )
                sequences = (case.ledger.mints[key, successor].event.sequence, operation.return_sequence or 0)
                found.append(Violation("I3", key, text, sequences))
                break
    return found


def _acknowledgeable(case: Case, write: OperationRecord, mints: list[Mint]) -> list[Dot]:
    """Return the versions for which a write can have been acknowledged.

    A retried write has several. One that no second node had seen by its return was not acknowledged at ``quorum``.
    """
    events = [each for each in case.events_of(write.key) if each.sequence < (write.return_sequence or 0)]
    states = [(each.node_id, decode(each.after)) for each in events if each.after] if len(mints) > 1 else []
    replicated = [
        mint.dot
        for mint in mints
        if len({node for node, state in states if covered(Seen(state.context, state.cloud), mint.dot)}) > 1
    ]
    return replicated or [mint.dot for mint in mints]


def _binds(case: Case, key: bytes, dot: Dot, successor: Dot) -> bool:
    """Return whether a successor had to reach the stores that still hold a version."""
    followers = sorted({successor, *case.ledger.successors(key, successor)})
    return not (
        exempt("I3", Exemption.FULL_STORE, _refused_there(case, key, dot))
        or exempt("I3", Exemption.EVICTION, any(case.evicted(key, each) for each in followers))
        or any(exempt("I3", case.unprotected(key, each)) for each in followers)
    )


def _refused_there(case: Case, key: bytes, dot: Dot) -> bool:
    """Return whether every store that holds a version at the end refused its last merge of that key."""
    holders = [
        snapshot
        for snapshot in case.evidence.snapshots.values()
        if dot in dots_of(snapshot.records.get(key))
        or any(hinted == key and dot in dots_of(record) for _, hinted, record in snapshot.hints)
    ]
    return bool(holders) and all(key in snapshot.refused for snapshot in holders)


def _too_early(case: Case) -> list[Violation]:
    """Find versions that a store dropped well before their expiry."""
    found = []
    slack_s = case.conditions.skew_s
    for (key, dot), changes in case.ledger.departures.items():
        mint = case.ledger.mints.get((key, dot))
        for change in changes:
            event = change.event
            if mint is None or event.cause is not StoreCause.EXPIRE or event.before is None or event.place:
                continue
            version = decode(event.before).dots[dot]
            # A fill and a shortened TTL keep an earlier timestamp, so count from the mint.
            lasts_s = (version.expire_ms - mint.event.hybrid_ms) / 1000
            if version.expire_ms and event.at_s + slack_s < mint.event.at_s + lasts_s:
                early_s = mint.event.at_s + lasts_s - event.at_s
                if exempt("I3", Exemption.WRONG_CLOCK, _believed_unanswered(case.evidence, event, early_s - slack_s)):
                    continue
                text = f"{dot} expired at {event.node_id} {early_s:.1f} s before its time"
                found.append(Violation("I3", key, text, (mint.event.sequence, event.sequence)))
                break
    return found


def _believed_unanswered(evidence: Evidence, event: StoreEvent, ahead_s: float) -> bool:
    """Return whether the clock of an event's node had jumped ahead by so much, and no peer had answered it since.

    A node that can reach no peer believes the clock at once. A process that starts after the jump cannot notice it, so
    it believes the clock until most peers answer.
    """
    answers = evidence.clock_answers.get(event.node_id, ())
    jumped_s, doubt_s, needed = None, 0.0, 1
    for machine in evidence.machines:
        if machine.node_id != event.node_id or machine.sequence > event.sequence:
            continue
        if machine.kind == "started" and jumped_s is not None:
            jumped_s, doubt_s, needed = machine.at_s, 0.0, (evidence.options.nodes - 1) // 2 + 1
        elif machine.kind == "clock" and machine.detail["offset_ms"] >= ahead_s * 1000:
            jumped_s, doubt_s, needed = machine.at_s, _DOUBT_S, 1
    if jumped_s is None:
        return False
    since_s = [answer_s - jumped_s for answer_s in answers]
    is_linked = any(-_SILENCE_S <= each < 0 for each in since_s) and any(0 <= each <= doubt_s for each in since_s)
    if is_linked and event.at_s < jumped_s + doubt_s:
        return False
    return sum(0 <= each <= event.at_s - jumped_s for each in since_s) < needed


def _reads(case: Case) -> list[Violation]:
    found = []
    slack_s = case.conditions.skew_s
    for read in case.evidence.history:
        if read.kind is not OperationKind.GET or read.outcome is not Outcome.OK or not isinstance(read.result, bytes):
            continue
        mints = case.minted_value(read.key, read.result)
        if mints and all(_has_expired(case, mint, read.call_s, slack_s) for mint in mints):
            behind_s = _unnoticed_lag_s(case.evidence, read)
            is_live_there = any(not _has_expired(case, mint, read.call_s - behind_s, slack_s) for mint in mints)
            if exempt("I3", Exemption.WRONG_CLOCK, is_live_there):
                continue
            sequences = (read.call_sequence, read.return_sequence or 0, *(mint.event.sequence for mint in mints))
            found.append(Violation("I3", read.key, f"{named(read)} read {read.result[:40]!r} after its TTL", sequences))
    return found


def _unnoticed_lag_s(evidence: Evidence, read: OperationRecord) -> float:
    """Return how far an owner's clock was behind, if it had started that way and most peers had not answered it yet."""
    lags_s = [0.0]
    for node_id in evidence.owners.get(read.key, ()):
        lag_s, started_s = 0.0, None
        for machine in evidence.machines:
            if machine.node_id == node_id and machine.sequence < read.call_sequence:
                if machine.kind == "clock":
                    lag_s, started_s = -machine.detail["offset_ms"] / 1000, None
                elif machine.kind == "started":
                    started_s = machine.at_s
        if started_s is not None:
            answers = sum(started_s <= each <= read.call_s for each in evidence.clock_answers.get(node_id, ()))
            lags_s += [lag_s] * (answers <= (evidence.options.nodes - 1) // 2)
    return max(lags_s)


def _has_expired(case: Case, mint: Mint, at_s: float, slack_s: float) -> bool:
    """Return whether a version had expired at this moment by every clock."""
    longest_expiry_ms = case.ledger.longest_expiry_ms[mint.event.key, mint.dot]
    if not longest_expiry_ms:
        return False
    lasted_s = (longest_expiry_ms - milliseconds(mint.version.time)) / 1000
    return mint.event.at_s + lasted_s + slack_s < at_s
