"""I4: siblings are concurrent writes, and there are no more of them than writers.

What: of two versions that live beside each other in one record, neither superseded the other, first hand or through
others. A coordinator that mints without a context leaves nothing beside the new version but counter cells. A
coordinator never leaves more siblings than the limit. A read shows no more different values than writes had been begun.

Invariant kept by: ``versioning.kernel.write`` and ``merge``, ``coordinator.write.writer``.

A copy that was out of touch for too long keeps what is young, without the context that it was written in
(``repair.anti_entropy.rounds``), and a reader believes no more of it (``coordinator.read.operation``), so such a
version may stand beside what it has superseded.

A change of a collection covers what its writer saw of it, and not what that had superseded before: where it comes
before the change that it follows, the write before both stands beside it until that one has come, too. A touch changes
a life alone and covers nothing: where it comes before the write whose life it is, so does what that write superseded
(seeds 7256 and 7305). One that leaves the life as it is sends just as much, to reach its level (seed 128); it is known
by the client's call.

Where a collection has ended, a version that shows nobody anything may stand beside what had superseded it. Who lets one
expire forgets what every version in its record had superseded (``versioning.collecting.expire``), and one that is
invalidated leaves what stood beside it for want of a change (seed 7078). So it may be a delete that comes from somebody
who was away (seed 464), what is left of a collection (seeds 62 and 700015) or of a value (seed 994), or a collection
that the end of a later one hides (seed 7112). A value or a counter would be shown, and is reported.

A stand-in that writes over a hint of which an invalidation leaves nothing begins anew, as an owner does whose store has
forgotten the record before (``coordination.write.Writer.held``). So its version covers nothing of what the hint held,
and may stand beside that where somebody else still has it (seeds 2550 and 2659).

Where the last write wins, a store that has heard of it keeps one value or delete alone, beside what merges. What its
coordinator leaves out beside a new version looks superseded, and stands beside it in hints, which keep all, and where
nobody has heard of the mode yet (seed 201).

Why not "no siblings without partitions": two coordinators may take two writes at the same time on any day.
"""

from collections.abc import Mapping, Sequence
from math import inf

from dynacache.versioning.actors import Dot
from dynacache.versioning.collected import is_collected
from dynacache.versioning.kernel import BLIND, COLLECTION, REGISTER, SIBLING_LIMIT, TOMBSTONE, Version
from dynacache.versioning.layout import MANY, decode

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreCause, StoreEvent
from ..recording.ledger import Mint, Seen, covered, is_spent
from .case import SETTERS, Case, value_of
from .exemptions import exempt
from .last_writes import is_rival

__all__ = ["check"]


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each record with siblings that are none, and each read that shows too many."""
    case = Case.of(evidence)
    bare = _bare(evidence)
    return [
        *_false_siblings(case, bare),
        *_false_collected(case, bare),
        *_minted_beside(case),
        *_kept_beside(case),
        *_shown(case),
    ]


def _bare(evidence: Evidence) -> dict[Dot, int]:
    """Return the versions that a stale copy kept, or gave to a reader, without their context, and since when."""
    bare = dict(evidence.without_context)
    for event in evidence.store_events:
        if event.after is not None and event.cause is StoreCause.DISCARD:
            for dot in decode(event.after).dots:
                bare[dot] = min(event.sequence, bare.get(dot, event.sequence))
    return bare


def _false_siblings(case: Case, bare: dict[Dot, int]) -> list[Violation]:
    found = []
    judged: set[tuple[bytes, tuple[Dot, ...]]] = set()
    for event in case.evidence.store_events:
        if event.after is None or event.after[1] != MANY or is_collected(event.after):
            continue
        versions = decode(event.after).dots
        dots = tuple(sorted(versions))
        if len(dots) < 2 or (event.key, dots) in judged:
            continue
        judged.add((event.key, dots))
        for dot in dots:
            older = case.ledger.ancestors(event.key, dot).intersection(dots)
            older = {
                each
                for each in older
                if not exempt("I4", "hidden sibling", _may_return(case, event, each, versions[each]))
            }
            older = {each for each in older if not _never_covered(case, event.key, dot, each)}
            older = {each for each in older if not _skipped_a_change(case, event, dot, each)}
            if older and not exempt("I4", "stale replica dropped a clock", event.sequence >= bare.get(dot, inf)):
                text = f"{event.node_id} holds {dot} and {min(older)} as siblings, but the first superseded the second"
                found.append(Violation("I4", event.key, text, (event.sequence,)))
                break
    return found


def _skipped_a_change(case: Case, event: StoreEvent, newer: Dot, older: Dot) -> bool:
    """Return whether the change that emptied a collection met an earlier tombstone, without the changes in between."""
    mints, key = case.ledger.mints, event.key
    ended = mints[key, newer].superseded
    are_tombstones = mints[key, newer].version.kind == mints[key, older].version.kind == TOMBSTONE
    is_change = older not in ended and any(mints[key, each].version.kind == COLLECTION for each in ended)
    return exempt("I4", "two tombstones of a collection", are_tombstones and is_change)


def _never_covered(case: Case, key: bytes, newer: Dot, older: Dot) -> bool:
    """Return whether a version that counts as superseded may only have been left out where the newer one was stored."""
    return exempt("I4", "invalidated hint", _began_anew(case, key, newer, older)) or exempt(
        "I4", "last write wins", _won_alone(case, key, newer, older)
    )


def _won_alone(case: Case, key: bytes, newer: Dot, older: Dot) -> bool:
    """Return whether all that took the place of ``older`` on the way to ``newer`` did so where the last write wins."""
    line = {newer, *case.ledger.ancestors(key, newer)}
    mints = [case.ledger.mints[key, each] for each in case.ledger.superseders.get((key, older), ()) if each in line]
    rules_at = case.last_writes.rules_at
    return bool(mints) and all(
        is_rival(mint.version) and rules_at(mint.event.node_id, key, mint.event.sequence) for mint in mints
    )


def _began_anew(case: Case, key: bytes, newer: Dot, older: Dot) -> bool:
    """Return whether a stand-in minted a version without the memory of an older one, which was invalidated by then."""
    mint, before = case.ledger.mints[key, newer], case.ledger.mints.get((key, older))
    if before is None or mint.event.after is None or not mint.event.place:
        return False
    state = decode(mint.event.after)
    if covered(Seen(state.context, state.cloud), older):
        return False
    tags = case.invalidations.tags_of(value_of(before.version))
    return case.invalidations.ended_by(key, before.version.time, tags, mint.event.at_s)


def _may_return(case: Case, event: StoreEvent, dot: Dot, version: Version) -> bool:
    """Return whether a superseded version may lawfully stand in what this event stored: one that shows nothing may, if
    one of its successors has stood in a record with a collection that has ended by then. Whoever takes such a record
    forgets before it is stored, so there need be no event of the end."""
    if version.kind != TOMBSTONE and not _is_hidden(event, dot, version):
        return False
    successors = case.ledger.successors(event.key, dot)
    for earlier in case.events_of(event.key):
        if earlier.sequence > event.sequence:
            break
        versions = {} if earlier.after is None else decode(earlier.after).dots
        if not successors.isdisjoint(versions) and _has_ended_collection(case, event, versions):
            return True
    return False


def _is_hidden(event: StoreEvent, dot: Dot, version: Version) -> bool:
    """Return whether what this event stored hides a collection's write by what is left of a later version."""
    others = {} if event.after is None else decode(event.after).dots
    return version.kind == COLLECTION and any(
        other.kind == TOMBSTONE and other.flags & BLIND and (other.time, each) > (version.time, dot)
        for each, other in others.items()
    )


def _has_ended_collection(case: Case, event: StoreEvent, versions: Mapping[Dot, Version]) -> bool:
    """Return whether a collection's write among these was over by the clock of this event's node, or invalidated."""
    for dot, version in versions.items():
        mint = case.ledger.mints.get((event.key, dot))
        if mint is None or mint.version.kind != COLLECTION:
            continue
        end_ms = version.created_ms if is_spent(version) else version.expire_ms
        if 0 < end_ms <= event.hybrid_ms or (is_spent(version) and case.invalidated(event.key, dot)):
            return True
    return False


def _false_collected(case: Case, bare: dict[Dot, int]) -> list[Violation]:
    """Find collections with a version beside one that superseded it first hand and that the same place has had. To have
    seen its dot is not enough: a change names the dot of the one that it follows (seed 20008). Nor is what came of a
    stale copy without its context (seed 20021), nor what a touch may have brought: a version with another life than it
    was written with (seed 7305), or with the same (seed 128)."""
    found: dict[tuple[bytes, Dot], Violation] = {}
    had: dict[tuple[str, str, bytes], set[Dot]] = {}
    idle_touches: dict[bytes, list[OperationRecord]] = {}
    for operation in case.evidence.history:
        if operation.kind is OperationKind.TOUCH and not operation.arguments.get("ttl_s"):
            idle_touches.setdefault(operation.key, []).append(operation)
    for event in case.evidence.store_events:
        place = (event.node_id, event.place, event.key)
        if event.before is None or event.cause not in (StoreCause.PUT, StoreCause.MERGE):
            had.pop(place, None)  # and with it what it knew of others
        if event.after is None or not is_collected(event.after):
            continue
        versions = decode(event.after).dots
        dots = versions.keys()
        seen = had.setdefault(place, set())
        touches = idle_touches.get(event.key, ())
        seen.update(
            dot
            for dot, version in versions.items()
            if not _was_touched(case, event.key, dot, version) and not _came_by_touch(case, event, dot, touches)
        )
        for dot in dots if len(dots) > 1 else ():
            newer = seen.intersection(case.ledger.superseders.get((event.key, dot), ()))
            newer = {each for each in newer if event.sequence < bare.get(each, inf)}
            newer = {each for each in newer if not _never_covered(case, event.key, each, dot)}
            if newer and not exempt("I4", "hidden sibling", _may_return(case, event, dot, versions[dot])):
                text = f"{event.node_id} holds {dot} beside others, but has had {min(newer)}, which superseded it"
                found.setdefault((event.key, dot), Violation("I4", event.key, text, (event.sequence,)))
    return list(found.values())


def _was_touched(case: Case, key: bytes, dot: Dot, version: Version) -> bool:
    mint = case.ledger.mints.get((key, dot))
    return mint is not None and version.kind == COLLECTION and version.expire_ms != mint.version.expire_ms


def _came_by_touch(case: Case, event: StoreEvent, dot: Dot, touches: Sequence[OperationRecord]) -> bool:
    """Return whether a version may be here by nothing but one of these touches, which left its life as it was. The
    change that wrote it would have ended all that it superseded, also what has yet to come."""
    mint = case.ledger.mints.get((event.key, dot))
    if not touches or mint is None or mint.version.kind != COLLECTION or event.after is None:
        return False
    state = decode(event.after)
    seen = Seen(state.context, state.cloud)
    if all(covered(seen, each) and each not in state.dots for each in (*mint.superseded, *mint.beyond)):
        return False
    # An attempt that its client has given up for another may be carried out until its own timeout.
    late_s = case.evidence.options.client_timeout_s
    return any(
        touch.call_sequence < event.sequence and (touch.return_s is None or mint.event.at_s <= touch.return_s + late_s)
        for touch in touches
    )


def _minted_beside(case: Case) -> list[Violation]:
    found = []
    plain = {
        mint.dot: operation
        for operation in case.evidence.history
        if operation.kind is OperationKind.SET and not operation.arguments.get("version")
        for mint in case.mints_of(operation)
        if not mint.is_rewrite
    }
    for mint in case.ledger.mints.values():
        registers = 1 + _registers_beside(mint)
        operation = plain.get(mint.dot)
        if operation is not None and registers > 1 and operation.key == mint.event.key:
            text = (
                f"operation {operation.number} (set without a version) left {registers - 1} version(s) beside its own "
                f"at {mint.event.node_id}"
            )
            found.append(Violation("I4", mint.event.key, text, (mint.event.sequence,)))
        elif registers > SIBLING_LIMIT:
            text = f"{mint.event.node_id} left {registers} siblings, the limit is {SIBLING_LIMIT}"
            found.append(Violation("I4", mint.event.key, text, (mint.event.sequence,)))
    return found


def _kept_beside(case: Case) -> list[Violation]:
    """Find stores that keep several values of a key although they hold that the last write wins there."""
    found = []
    for event in case.evidence.store_events if case.last_writes.spans else ():
        if event.after is None or event.after[1] != MANY or event.place:
            continue
        if event.cause not in (StoreCause.PUT, StoreCause.MERGE):
            continue
        rivals = [dot for dot, version in decode(event.after).dots.items() if is_rival(version)]
        if len(rivals) > 1 and case.last_writes.rules_at(event.node_id, event.key, event.sequence):
            text = f"{event.node_id} holds {rivals[0]} and {rivals[1]}, where the last write wins"
            found.append(Violation("I4", event.key, text, (event.sequence,)))
    return found


def _registers_beside(mint: Mint) -> int:
    if not mint.beside or mint.event.after is None:
        return 0
    versions = decode(mint.event.after).dots
    return sum(versions[dot].kind == REGISTER for dot in mint.beside)


def _shown(case: Case) -> list[Violation]:
    found = []
    for read in case.evidence.history:
        siblings = read.metadata.get("siblings")
        if not siblings or read.outcome is not Outcome.OK:
            continue
        writers = sum(
            operation.key == read.key
            and operation.outcome is not Outcome.FAILED
            and operation.kind in SETTERS | {OperationKind.INCREMENT}
            and operation.call_sequence < (read.return_sequence or 0)
            for operation in case.evidence.history
        )
        # A write that was tried again elsewhere stands there twice, with one value.
        values = len({repr(value) for value in (*siblings, read.result)} - {"None"})
        if values > writers:
            text = f"operation {read.number} shows {values} values, {writers} writes had been begun"
            found.append(Violation("I4", read.key, text, (read.call_sequence, read.return_sequence or 0)))
    return found
