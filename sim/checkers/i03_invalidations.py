"""I3 for invalidations: what was invalidated stays invalid, and no slow cache fill brings it back.

These are violations:

- After an invalidation was acknowledged at ``quorum`` or above, a read at that level or a final read returns a value
  from before it, or a compare-and-set is applied over one.
- A store or a hint holds an invalidated version when the cluster is at rest.
- A version that was invalidated by name lives on.
- A read returns a fill that had not seen an acknowledged delete or a lasting write.
- A conditional write or an increment is applied below an epoch that its coordinator knew.

Not checked: runs with a clock beyond the allowed skew, reads that a fallback node answered, and invalidations that were
lost with the memory of a quorum. ``i03_members`` checks the members of collections.
"""

from collections.abc import Iterator, Mapping

from dynacache.types import Level
from dynacache.versioning.actors import Dot
from dynacache.versioning.kernel import COLLECTION, COUNTER, TOMBSTONE
from dynacache.versioning.layout import decode
from dynacache.wire.epoch_names import EPOCH_PREFIX, parse_epoch_name

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from ..recording.ledger import Mint
from . import i03_members
from .case import SETTERS, Case, value_of
from .exemptions import exempt
from .invalidations import applies, clock_doubt_s, concerns, lost_while_spreading

__all__ = ["check"]


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each invalidated value that was read or is still held, and each fill that came late."""
    if any(fault.kind == "clock_wrong" for fault in evidence.faults):
        return []
    case = Case.of(evidence)
    return [*_reads(case), *_held(case), *_named(case), *_fills(case), *_in_vain(case), *i03_members.check(case)]


# Reads


def _reads(case: Case) -> Iterator[Violation]:
    binding = [each for each in case.invalidations.operations if _binds(case, each)]
    final = {record.number for record in case.evidence.final_reads}
    values = _values(case)
    for read in case.evidence.history if binding else ():
        value = _relied_on(read, values)
        if value is None or (not _sees_all(read) and read.number not in final):
            continue
        mints = case.minted_value(read.key, value)
        tags = case.invalidations.tags_of(value)
        for each in binding:
            if (each.return_sequence or 0) >= read.call_sequence or not concerns(each, read.key, tags):
                continue
            if mints and all(_began(case, mint, value) < each.call_sequence for mint in mints):
                if exempt("I3", "an unreachable node's clock moved", _was_unheard(case, each, value, mints)):
                    continue
                text = f"found {value[:40]!r}, which operation {each.number} ({each.kind.value}) had invalidated"
                yield _violation(read, text, (each.return_sequence or 0, *(mint.event.sequence for mint in mints)))
                break


def _was_unheard(case: Case, invalidation: OperationRecord, value: bytes, mints: list[Mint]) -> bool:
    """Return whether a value may be dated by a clock that an invalidation could neither ask nor estimate."""
    writer = next(each for each in case.evidence.history if each.arguments.get("value") == value)
    is_replicated = (
        writer.outcome is Outcome.OK
        and writer.level >= Level.QUORUM
        and (writer.return_sequence or 0) < invalidation.call_sequence
    )
    age_s = invalidation.call_s - max(mint.event.at_s for mint in mints)
    return not is_replicated and max(0.0, age_s) < clock_doubt_s(case.evidence, invalidation)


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
    """Return whether a read asked a quorum of owners and nobody stood in for one."""
    if read.level in (Level.STRICT_QUORUM, Level.ALL):
        return True
    receipt = read.metadata.get("receipt")
    if read.level != Level.QUORUM or not receipt:
        return False
    return not (receipt.get("stood_in") or receipt.get("degraded") or receipt.get("unknown"))


def _binds(case: Case, operation: OperationRecord) -> bool:
    """Return whether a quorum acknowledged an invalidation, whose memories were not lost before it had spread."""
    if operation.outcome is not Outcome.OK or operation.level < Level.QUORUM:
        return False
    return not lost_while_spreading(case.evidence, operation)


def _began(case: Case, mint: Mint, value: bytes) -> int:
    """Return when a version began to be: when it was minted, or when its fill was given its token."""
    return case.fills.get(value, mint.event.sequence)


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
                    is_lapsed = case.is_under_lapsed_invalidation(key, dot)
                    if exempt("I3", "an unacknowledged invalidation expired during faults", is_lapsed):
                        continue
                    text = f"{name} holds {dot}{place} at the end, which was invalidated"
                    yield Violation("I3", key, text, (case.ledger.mints[key, dot].event.sequence,))


def _named(case: Case) -> Iterator[Violation]:
    """Find versions that live at the end though they were invalidated by name."""
    values = _values(case)
    for operation in case.evidence.history:
        named = operation.kind is OperationKind.INVALIDATE_VERSION and operation.outcome is Outcome.OK
        value = values.get(operation.arguments["version"]) if named and operation.level >= Level.QUORUM else None
        key = operation.key
        for mint in case.minted_value(key, value) if isinstance(value, bytes) else ():
            if mint.dot in case.living.get(key, {}) and not case.ledger.successors(key, mint.dot):
                text = f"{mint.dot} lives at the end, which operation {operation.number} had invalidated by its version"
                yield Violation("I3", key, text, (mint.event.sequence, operation.return_sequence or 0))


# Fills


def _fills(case: Case) -> Iterator[Violation]:
    for read in case.evidence.history if case.fills else ():
        value = read.result
        if read.kind is not OperationKind.GET or read.outcome is not Outcome.OK or not isinstance(value, bytes):
            continue
        began = case.fills.get(value)
        if began is None or not _sees_all(read):
            continue
        for operation, mints in case.acknowledged():
            if operation.key != read.key or operation.kind is OperationKind.FILL:
                continue
            if (operation.return_sequence or 0) >= read.call_sequence or _seen_by(case, read.key, value, mints):
                continue
            if _lasts(case, operation, mints):
                named = f"operation {operation.number} ({operation.kind.value})"
                text = f"read {value[:40]!r}, a fill that had not seen {named}"
                yield _violation(read, text, (began, operation.return_sequence or 0))
                break


def _seen_by(case: Case, key: bytes, value: bytes, mints: list[Mint]) -> bool:
    """Return whether a fill followed some version that an operation minted."""
    fills = {mint.dot for mint in case.minted_value(key, value)}
    return any(not fills.isdisjoint(case.last_writes.successors(key, mint.dot)) for mint in mints)


def _lasts(case: Case, operation: OperationRecord, mints: list[Mint]) -> bool:
    """Return whether what an operation wrote is still known wherever it was acknowledged."""
    key = operation.key
    for mint in mints:
        for dot in (mint.dot, *case.last_writes.successors(key, mint.dot)):
            if case.evicted(key, dot) or case.unprotected(key, dot) or case.ledger.life_ms.get((key, dot)):
                return False
            if _reaped(case, key, dot) or case.invalidated(key, dot, case.ledger.mints[key, dot].version):
                return False
    return bool(mints)


def _reaped(case: Case, key: bytes, dot: Dot) -> bool:
    changes = case.ledger.departures.get((key, dot), [])
    return any(change.event.after is None for change in changes)


# Writes that were over as they came


def _in_vain(case: Case) -> Iterator[Violation]:
    """Find writes that tell more than that they were done, and were minted below an epoch that their node knew."""
    taken = [event for event in case.evidence.catalogue if event.name[:1] == EPOCH_PREFIX]
    telling = {
        operation.arguments["value"]: operation
        for operation in case.evidence.history
        if taken and operation.kind in SETTERS - {OperationKind.SET, OperationKind.FILL}
    }
    for (key, dot), mint in case.ledger.mints.items() if taken else ():
        value, process = value_of(mint.version), (mint.event.node_id, mint.event.incarnation)
        if mint.version.kind != COUNTER and value not in telling:
            continue
        for event in taken:
            known = (event.node_id, event.incarnation) == process and event.sequence < mint.event.sequence
            is_over = known and event.stamp >= mint.version.time
            if is_over and applies(parse_epoch_name(event.name), key, case.invalidations.tags_of(value)):
                text = f"{dot} was minted at {process[0]}, which knew an epoch that had ended it"
                yield Violation("I3", key, text, (event.sequence, mint.event.sequence))
                break


def _violation(read: OperationRecord, text: str, sequences: tuple[int, ...]) -> Violation:
    named = f"operation {read.number} ({read.kind.value} at {Level(read.level).name.lower()}) {text}"
    return Violation("I3", read.key, named, (read.call_sequence, read.return_sequence or 0, *sequences))
