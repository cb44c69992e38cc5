"""I12: a near cache, a tracked Redis client and a read with ``max_staleness`` lag by no more than their bound.

Each such read must return what the host's latest quorum read of the key returned. For a tracked client, that is
its latest read at any level.

Once a write or invalidation has been acknowledged for longer than the bound, no read may be answered from a quorum
read that it outdates. A write outdates a read that returned before it was called, and an overlapping read that returned
an older value. What a read returns that is called after the write is for the checkers of quorum reads.

The write must have been acknowledged by a majority of the owners, and the invalidation by all nodes.

Kept by ``client.near``, ``client.routing.spreading``, ``redis.tracking`` and ``coordinator.push``.
"""

from dynacache.common.wire.patterns import compile_pattern
from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from ..recording.pushed import Shortcut
from .case import SETTERS
from .invalidations import namespace_of

_INVALIDATIONS = (OperationKind.INVALIDATE_TAG, OperationKind.INVALIDATE_PATTERN, OperationKind.FLUSH)


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for the first outdated read of each key."""
    if not evidence.shortcuts:
        return []
    writers = {each.arguments.get("value"): each for each in evidence.history if each.kind in SETTERS}
    changes: dict[bytes, list[OperationRecord]] = {}
    for each in filter(_is_binding, evidence.history):
        changes.setdefault(b"" if each.kind in _INVALIDATIONS else each.key, []).append(each)
    found: dict[bytes, Violation] = {}
    for read in evidence.shortcuts:
        if read.value != read.fill_value:
            text = f"{read.how} returned {read.value!r:.40}, but the quorum read before it {read.fill_value!r:.40}"
            found.setdefault(read.key, Violation("I12", read.key, text, (read.fill_call_sequence, read.sequence)))
        writer = writers.get(read.value) if isinstance(read.value, bytes) else None
        for change in () if read.key in found else changes.get(read.key, []) + changes.get(b"", []):
            age_s = read.at_s - (change.return_s or read.at_s)
            if age_s > read.bound_s and _outdates(change, read, writer):
                text = (
                    f"{read.how} returned {read.value!r:.40} {age_s:.3f} s after operation {change.number} "
                    f"({change.kind.value}) was acknowledged, with a bound of {read.bound_s:g} s"
                )
                found.setdefault(read.key, Violation("I12", read.key, text, (change.call_sequence, read.sequence)))
    return list(found.values())


def _is_binding(operation: OperationRecord) -> bool:
    if operation.outcome is not Outcome.OK:
        return False
    if operation.kind in _INVALIDATIONS:
        return operation.level == Level.ALL
    receipt = operation.metadata.get("receipt")
    by_owners = operation.level > Level.QUORUM or (
        operation.level == Level.QUORUM and receipt and not receipt["stood_in"]
    )
    return bool(by_owners) and operation.kind in (OperationKind.SET, OperationKind.DELETE)


def _outdates(change: OperationRecord, read: Shortcut, writer: OperationRecord | None) -> bool:
    if (change.return_sequence or 0) < read.fill_call_sequence:
        return False
    if read.value is None:
        return change.kind is OperationKind.SET and change.call_sequence > read.fill_return_sequence
    is_older = (
        writer is not None and writer.outcome is Outcome.OK and (writer.return_sequence or 0) < change.call_sequence
    )
    if change.kind in _INVALIDATIONS:
        return change.call_sequence > read.fill_return_sequence and _covers(change, read.key, writer)
    return change.call_sequence > read.fill_return_sequence or (is_older and change.level > Level.QUORUM)


def _covers(invalidation: OperationRecord, key: bytes, writer: OperationRecord | None) -> bool:
    namespace, plain = namespace_of(key)
    given = invalidation.arguments
    if given.get("namespace", b"") != namespace:
        return False
    if invalidation.kind is OperationKind.INVALIDATE_TAG:
        return writer is not None and given["tag"] in writer.arguments.get("tags", ())
    return invalidation.kind is OperationKind.FLUSH or bool(compile_pattern(given["pattern"])(plain))
