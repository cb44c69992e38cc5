"""I4: siblings are concurrent writes, and there are no more of them than writers.

No record holds a value beside a version whose writer had seen it. A plain set leaves no sibling, no write exceeds the
sibling limit, and a last-write-wins store keeps one value. A read shows no more values than writes had begun.

Tombstones and the versions of collections are not checked here, because no client sees them. I5 and I21 check reads.
"""

from collections.abc import Iterator
from functools import cache
from itertools import permutations
from math import inf

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.kernel import COLLECTION, REGISTER, SIBLING_LIMIT
from dynacache.common.versioning.layout import KIND_AT, MANY

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, Outcome, StoreCause, StoreEvent
from ..recording.ledger import Mint, Seen, covered
from ..recording.states import decode
from .case import SETTERS, Case
from .exemptions import Exemption, exempt
from .last_writes import rivals_in
from .ordering import is_earlier, named


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each record with false siblings, and each read that shows too many."""
    case = Case.of(evidence)
    return [*_rivals(case), *_false_siblings(case), *_minted_beside(case), *_shown(case)]


def _rivals(case: Case) -> Iterator[Violation]:
    """Look only at what was really stored. A proposal is a working copy, from which the store drops the losers."""
    for event in case.evidence.real_store_events:
        if event.after is None or event.after[KIND_AT] != MANY:
            continue
        rivals = rivals_in(decode(event.after).dots)
        is_stored = not event.place and event.cause in (StoreCause.PUT, StoreCause.MERGE)
        is_stored = is_stored and len(rivals) > 1 and not _is_invalid_on_arrival(case, event)
        if is_stored and case.last_writes.rules_at(event.node_id, event.key, event.sequence):
            text = f"{event.node_id} holds {rivals[0]} and {rivals[1]}, where the last write wins"
            yield Violation("I4", event.key, text, (event.sequence,))


def _false_siblings(case: Case) -> Iterator[Violation]:
    stripped = _stripped(case.evidence)
    checked: set[tuple[bytes, Dot, Dot]] = set()

    @cache
    def seen_by(key: bytes, dot: Dot) -> tuple[Seen, tuple[Dot, ...]]:
        mint = case.ledger.mints.get((key, dot))
        if mint is None or mint.event.after is None or mint.version.kind == COLLECTION:
            return Seen({}), ()
        if case.last_writes.rules_at(mint.event.node_id, key, mint.event.sequence):
            return Seen({}), ()  # the stored record does not show which siblings were sent with it
        state = decode(mint.event.after)
        return Seen(state.context, state.cloud), mint.beside

    for event in case.evidence.store_events:
        if event.after is None or event.after[KIND_AT] != MANY:
            continue
        key, versions = event.key, decode(event.after).dots
        for newer, older in permutations(versions, 2):
            if versions[older].kind != REGISTER or (key, newer, older) in checked:
                continue
            checked.add((key, newer, older))
            seen, beside = seen_by(key, newer)
            if older in beside or not covered(seen, older):
                continue
            if not exempt("I4", Exemption.STALE_REPLICA, event.sequence >= stripped.get(newer, inf)):
                text = f"{event.node_id} holds {newer} and {older} as siblings, but the first superseded the second"
                yield Violation("I4", key, text, (event.sequence,))


def _is_invalid_on_arrival(case: Case, write: StoreEvent) -> bool:
    """Such a record is reported as it was written, but only what is left of it is stored."""
    moment = (write.node_id, write.at_s, write.after, StoreCause.INVALIDATE)
    events = (*case.events_of(write.key), *case.evidence.replaced_events)
    return any((each.node_id, each.at_s, each.before, each.cause) == moment for each in events)


def _stripped(evidence: Evidence) -> dict[Dot, int]:
    """Return the versions that a stale replica kept, or gave to a reader, without their clock, and since when."""
    stripped = dict(evidence.without_context)
    for event in evidence.store_events:
        if event.after is not None and event.cause is StoreCause.DISCARD:
            for dot in decode(event.after).dots:
                stripped[dot] = min(event.sequence, stripped.get(dot, event.sequence))
    return stripped


def _minted_beside(case: Case) -> Iterator[Violation]:
    plain = {
        (operation.key, mint.dot): operation
        for operation in case.evidence.history
        if operation.kind is OperationKind.SET and not operation.arguments.get("version")
        for mint in case.mints_of(operation)
        if not mint.is_rewrite
    }
    for (key, dot), mint in case.ledger.mints.items():
        beside, node_id = _values_beside(mint), mint.event.node_id
        if beside and (key, dot) in plain:
            text = f"{named(plain[key, dot])} left {beside} version(s) beside its own at {node_id}"
            yield Violation("I4", key, text, (mint.event.sequence,))
        elif beside >= SIBLING_LIMIT:
            text = f"{node_id} left {beside + 1} siblings, the limit is {SIBLING_LIMIT}"
            yield Violation("I4", key, text, (mint.event.sequence,))


def _values_beside(mint: Mint) -> int:
    if not mint.beside or mint.event.after is None:
        return 0
    versions = decode(mint.event.after).dots
    return sum(versions[dot].kind == REGISTER for dot in mint.beside)


def _shown(case: Case) -> Iterator[Violation]:
    for read in case.evidence.history:
        siblings = read.metadata.get("siblings")
        if not siblings or read.outcome is not Outcome.OK:
            continue
        writes = (each for each in case.operations[read.key] if each.kind in SETTERS | {OperationKind.INCREMENT})
        writers = sum(not is_earlier(read, each) for each in writes)
        values = len({repr(value) for value in (*siblings, read.result)} - {"None"})  # a retry writes one value twice
        if values > writers:
            text = f"{named(read)} shows {values} values, {writers} writes had begun"
            yield Violation("I4", read.key, text, (read.call_sequence, read.return_sequence or 0))
