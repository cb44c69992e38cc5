"""I3 for invalidations: what was invalidated stays invalid, and no slow cache fill brings it back.

These are violations:

- After an invalidation was acknowledged at ``quorum`` or above, a read at that level or a final read returns a value
  from before it, or a compare-and-set is applied over one. The other side of a partition may do so until it heals
  (``sloppy_invalidations``).
- A store or a hint holds an invalidated version when the cluster is at rest.
- A version that was invalidated by name survives.
- A read returns a fill that had not seen an acknowledged delete or a lasting write.
- A conditional write or an increment is applied below an epoch that its coordinator knew.

Reads that a fallback node answered are not checked. ``i03_members`` checks the members of collections.
"""

from collections.abc import Iterator, Mapping

from dynacache.common.versioning.kernel import COLLECTION, COUNTER, TOMBSTONE
from dynacache.common.versioning.layout import decode_clock
from dynacache.common.wire.marker_names import MARKER_PREFIX, parse_marker_name
from dynacache.core.versioning.records.context import make_context
from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreCause
from ..recording.ledger import Mint, dots_of
from ..recording.states import decode
from . import i03_members
from .case import SETTERS, Case, value_of
from .exemptions import Exemption, exempt
from .invalidations import applies, concerns
from .ordering import is_earlier, named

_CLOCK_AT = len(make_context(None, 0))


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each invalidated value that was read or is still held, and each fill that came late."""
    case = Case.of(evidence)
    return [*_reads(case), *_held(case), *_named(case), *_fills(case), *_in_vain(case), *i03_members.check(case)]


# Reads


def _reads(case: Case) -> Iterator[Violation]:
    binding = [
        each for each in case.invalidations.operations if each.outcome is Outcome.OK and each.level >= Level.QUORUM
    ]
    values = _values(case)
    for read in case.evidence.history if binding else ():
        value = _relied_on(read, values)
        if value is None or (read.key, value) not in case.writers:
            continue
        exclusion = None if _sees_all(read) else case.order.why_excluded(read)
        with case.examining("I3", read, exclusion):
            if exclusion is None:
                yield from _read(case, read, value, binding)


def _read(case: Case, read: OperationRecord, value: bytes, binding: list[OperationRecord]) -> Iterator[Violation]:
    mints = case.minted_value(read.key, value)
    tags = case.invalidations.tags_of(value)
    for each in binding:
        if (each.return_sequence or 0) >= read.call_sequence or not concerns(each, read.key, tags):
            continue
        if mints and all(_began(case, mint, value) < each.call_sequence for mint in mints):
            if exempt("I3", case.why_survived(each, case.writers[read.key, value], read)):
                continue
            text = f"found {value[:40]!r}, which operation {each.number} ({each.kind.value}) had invalidated"
            yield _violation(read, text, (each.return_sequence or 0, *(mint.event.sequence for mint in mints)))
            return


def _values(case: Case) -> dict[bytes, bytes]:
    """Return what was read under each version."""
    reads = [each for each in case.evidence.history if each.kind is OperationKind.GET]
    return {each.metadata["version"]: each.result for each in reads if "version" in each.metadata}


def _relied_on(operation: OperationRecord, values: Mapping[bytes, bytes]) -> bytes | None:
    """Return the value that an operation returned, or over whose version it was applied."""
    value = None
    if operation.outcome is Outcome.OK and operation.kind is OperationKind.GET:
        value = operation.result
    elif operation.kind is OperationKind.SET_IF_VERSION and operation.result is True:
        value = values.get(operation.arguments["version"])
    return value if isinstance(value, bytes) else None


def _sees_all(read: OperationRecord) -> bool:
    """Return whether a read asked a quorum of owners and no fallback node."""
    if read.level in (Level.STRICT_QUORUM, Level.ALL):
        return True
    receipt = read.metadata.get("receipt")
    if read.level != Level.QUORUM or not receipt:
        return False
    return not (receipt.get("stood_in") or receipt.get("degraded") or receipt.get("unknown"))


def _began(case: Case, mint: Mint, value: bytes) -> int:
    """Return when a version was minted, or when its fill was given its token."""
    sequence: int = case.writers[mint.event.key, value].metadata.get("token_sequence", mint.event.sequence)
    return sequence


# What is held at the end


def _held(case: Case) -> Iterator[Violation]:
    if not case.evidence.converged or case.evidence.stopped_early:
        return
    for name, snapshot in case.evidence.snapshots.items():
        places = [("", key, record) for key, record in snapshot.records.items()]
        places += [(f" for {target}", key, record) for target, key, record in snapshot.hints]
        for place, key, record in places:
            for dot, version in decode(record).dots.items():
                if version.kind not in (TOMBSTONE, COLLECTION) and case.invalidated(key, dot, version, kept=True):
                    minted = case.ledger.mints[key, dot].event
                    if exempt("I3", case.why_held(key, minted.at_s, case.tags(key, dot, version))):
                        continue
                    text = f"{name} holds {dot}{place} at the end, which was invalidated"
                    yield Violation("I3", key, text, (minted.sequence,))


def _named(case: Case) -> Iterator[Violation]:
    """Find versions that survive to the end though they were invalidated by name."""
    values = _values(case)
    for operation in case.evidence.history:
        named = operation.kind is OperationKind.INVALIDATE_VERSION and operation.outcome is Outcome.OK
        value = values.get(operation.arguments["version"]) if named and operation.level >= Level.QUORUM else None
        key = operation.key
        mints = case.minted_value(key, value) if isinstance(value, bytes) else []
        if len(mints) > 1:  # a retry at another coordinator has stored the value again, as another version
            mints = [mint for mint in mints if _is_covered(mint, operation.arguments["version"])] or mints
        for mint in mints:
            if mint.dot in case.surviving.get(key, {}) and not case.ledger.successors(key, mint.dot):
                text = (
                    f"{mint.dot} is held at the end, which operation {operation.number} had invalidated by its version"
                )
                yield Violation("I3", key, text, (mint.event.sequence, operation.return_sequence or 0))


def _is_covered(mint: Mint, version: bytes) -> bool:
    actor, counter = mint.dot
    return counter <= decode_clock(version[_CLOCK_AT:]).get(actor, 0)


# Fills


def _fills(case: Case) -> Iterator[Violation]:
    for read in case.evidence.history:
        fill = case.writers.get((read.key, read.result)) if isinstance(read.result, bytes) else None
        if fill is None or fill.kind is not OperationKind.FILL or not _sees_all(read):
            continue
        for operation in case.operations[read.key]:
            is_binding = operation.outcome is Outcome.OK and operation.level >= Level.QUORUM and case.applied(operation)
            if not is_binding or operation.kind is OperationKind.FILL or not is_earlier(operation, read):
                continue
            mints = case.mints_of(operation)
            if not mints or _seen_by(case, read.key, read.result, mints):
                continue
            if not exempt("I3", _why_gone(case, mints) or _why_hidden(case, mints, read)):
                text = f"read {read.result[:40]!r}, a fill that had not seen {named(operation)}"
                yield _violation(read, text, (fill.call_sequence, operation.return_sequence or 0))
                break


def _seen_by(case: Case, key: bytes, value: bytes, mints: list[Mint]) -> bool:
    """Return whether a fill followed some version that an operation minted."""
    fills = {mint.dot for mint in case.minted_value(key, value)}
    return any(not fills.isdisjoint(case.last_writes.successors(key, mint.dot)) for mint in mints)


def _why_hidden(case: Case, mints: list[Mint], read: OperationRecord) -> Exemption | None:
    """Return an exemption if only fallback nodes had these versions when a read began, during a fault."""
    dots = {mint.dot for mint in mints}
    stored = (each for each in case.events_of(read.key) if not each.place and each.sequence < read.call_sequence)
    if not all(mint.event.place for mint in mints) or any(dots.intersection(dots_of(each.after)) for each in stored):
        return None
    return Exemption.HIDDEN_DELETE if case.conditions.active(read.call_s, read.call_s) else None


def _why_gone(case: Case, mints: list[Mint]) -> Exemption | None:
    """Return why a fill may rightly have found nothing of these versions or their successors."""
    key = mints[0].event.key
    for dot in sorted({each for mint in mints for each in (mint.dot, *case.last_writes.successors(key, mint.dot))}):
        if case.expired(key, dot):
            return Exemption.EXPIRY
        if case.evicted(key, dot):
            return Exemption.EVICTION
        if case.invalidated(key, dot):
            return Exemption.INVALIDATION
        if reason := case.unprotected(key, dot):
            return reason
        if any(case.ledger.left_by(key, dot, cause) for cause in (StoreCause.REAP, StoreCause.DISCARD)):
            return Exemption.TOMBSTONE_REMOVED
    return None


# Writes that were invalid on arrival


def _in_vain(case: Case) -> Iterator[Violation]:
    """Find conditional writes and increments that were minted below an epoch that their node knew."""
    taken = [event for event in case.evidence.catalogue if event.name[:1] == MARKER_PREFIX]
    conditional = {
        operation.arguments["value"]: operation
        for operation in case.evidence.history
        if taken and operation.kind in SETTERS - {OperationKind.SET, OperationKind.FILL}
    }
    for (key, dot), mint in case.ledger.mints.items() if taken else ():
        value, process = value_of(mint.version), (mint.event.node_id, mint.event.incarnation)
        if mint.version.kind != COUNTER and value not in conditional:
            continue
        for event in taken:
            known = (event.node_id, event.incarnation) == process and event.sequence < mint.event.sequence
            is_over = known and event.stamp >= mint.version.time
            if is_over and applies(parse_marker_name(event.name), key, case.invalidations.tags_of(value)):
                if exempt("I3", Exemption.WRONG_CLOCK, event.discarded and event.discarded[0] < mint.event.sequence):
                    continue
                text = f"{dot} was minted at {process[0]}, which knew an epoch that covers it"
                yield Violation("I3", key, text, (event.sequence, mint.event.sequence))
                break


def _violation(read: OperationRecord, text: str, sequences: tuple[int, ...]) -> Violation:
    return Violation(
        "I3", read.key, f"{named(read)} {text}", (read.call_sequence, read.return_sequence or 0, *sequences)
    )
