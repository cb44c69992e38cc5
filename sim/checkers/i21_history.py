"""I21: clients see no older value, no overcount, no reordered pipeline and no refusal for lack of room.

This checker reads the clients' history and the run's ``Conditions``. It knows nothing of versions or stores, so it also
catches a cluster whose bookkeeping is consistent and whose answers are wrong.

One operation *precedes* another if both ran at ``strict_quorum`` or ``all`` and the first returned before the second
began. In a pipeline, the order given counts instead, and any consistency level will do for a first attempt
while no fault is active.
Eviction, expiry and invalidation excuse a miss or an undercount on the keys concerned, and nothing else.
"""

from collections.abc import Iterable, Iterator, Sequence
from math import inf

import attrs

from dynacache.types import Level
from dynacache.versioning.kernel import SIBLING_LIMIT

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from .case import DELETERS, SETTERS
from .conditions import Conditions
from .exemptions import exempt
from .invalidations import INVALIDATORS, concerns, namespace_of

__all__ = ["check"]

_STRICT = (Level.STRICT_QUORUM, Level.ALL, Level.STRONG)
_NO_ROOM = ("OutOfMemory", "ReplicasFull")
_MEMBER_BYTES = 100
"""About what the store accounts for a member of a small collection."""
_REPLACING = (SETTERS | DELETERS) - {OperationKind.FILL, OperationKind.INVALIDATE_VERSION}
"""A fill yields to other writes, and invalidating a version removes that version only."""


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each answer that the history rules out."""
    conditions = Conditions.of(evidence)
    by_key: dict[bytes, list[OperationRecord]] = {}
    for operation in evidence.history:
        if operation.outcome is not Outcome.FAILED:
            by_key.setdefault(operation.key, []).append(operation)
    keyless = by_key.pop(b"", [])
    found = list(_refusals(evidence.history, conditions))
    for key, operations in by_key.items():
        if any(each.kind is OperationKind.CALL for each in operations):
            continue  # I5 has models of the collections
        namespace = namespace_of(key)[0]
        wide = [each for each in keyless if each.arguments.get("namespace", b"") == namespace]
        history = _KeyHistory(conditions, [each for each in operations if _may_write(each)], wide)
        for each in operations:
            if each.outcome is Outcome.OK and (each.level in _STRICT or "pipeline" in each.metadata):
                found += history.check(each)
    return found


def _refusals(history: Sequence[OperationRecord], conditions: Conditions) -> Iterator[Violation]:
    for operation in history if conditions.options.eviction != "noeviction" else ():
        name, text = operation.metadata.get("error", ("", ""))
        if name not in _NO_ROOM or exempt("I21", "no room during a fault", conditions.fault_during(operation)):
            continue
        if not exempt("I21", "one key exceeds a namespace's share", _is_oversized(operation, history, conditions)):
            yield _violation(operation, f"was refused for lack of room with no fault active: {text}")


def _is_oversized(write: OperationRecord, history: Sequence[OperationRecord], conditions: Conditions) -> bool:
    """Return whether a value with its siblings, or a collection, can exceed its namespace's whole share."""
    namespace, size = namespace_of(write.key)[0], SIBLING_LIMIT * len(write.arguments.get("value", b""))
    calls = [each for each in history if each.key == write.key and each.call_sequence <= write.call_sequence]
    lists = [part for each in calls for part in each.arguments.get("given", ()) if isinstance(part, list | tuple)]
    size += _MEMBER_BYTES * sum(map(len, lists))
    return any(
        0 < each.arguments["settings"].get("memory_share", 0) * conditions.options.storage_limit_bytes < size
        for each in history
        if each.kind is OperationKind.CONFIGURE and each.arguments.get("namespace", b"") == namespace
    )


@attrs.frozen
class _KeyHistory:
    """Everything that may have changed one key."""

    conditions: Conditions
    writes: Sequence[OperationRecord]
    namespace_wide: Sequence[OperationRecord]
    """Invalidations and changes of settings in the key's namespace."""

    def check(self, read: OperationRecord) -> Iterable[Violation]:
        """Check the value that an operation returned, if it returns one."""
        if read.kind not in (OperationKind.GET, OperationKind.GET_AND_SET, OperationKind.INCREMENT):
            return ()
        value = read.metadata.get("previous") if read.kind is OperationKind.GET_AND_SET else read.result
        begun = [each for each in self.writes if each is not read and not _is_earlier(read, each)]
        if isinstance(value, bytes):
            return self._value(read, value, begun)
        if any(each.kind is OperationKind.INCREMENT for each in self.writes):
            return self._count(read, (value or 0) - read.arguments.get("delta", 0), begun)
        return self._miss(read, begun)

    def _value(self, read: OperationRecord, value: bytes, begun: Sequence[OperationRecord]) -> Iterator[Violation]:
        writer = next((each for each in begun if each.arguments.get("value") == value), None)
        if writer is None:
            if not exempt("I21", "retry after an unknown outcome", _may_be_late(read)):
                yield _violation(read, f"returned {value[:20]!r}, which no earlier operation wrote")
            return
        newer = self._last(read, [each for each in begun if each.kind in _REPLACING and self._precedes(writer, each)])
        if newer is None or exempt("I21", "retry after an unknown outcome", _may_be_late(writer)):
            return
        if not exempt("I21", self.conditions.outside_fault_model(writer, read)):
            text = f"returned the older value of operation {writer.number}, after {_named(newer)}"
            yield _violation(read, text, writer, newer)

    def _miss(self, read: OperationRecord, begun: Sequence[OperationRecord]) -> Iterator[Violation]:
        last = self._last(read, [each for each in begun if each.kind in _REPLACING])
        if last is None:
            return
        current = self._since(last, begun)
        if not any(each.kind in DELETERS for each in current) and not exempt("I21", self._loss(read, last, current)):
            yield _violation(read, f"found nothing after {_named(last)}", last)

    def _count(self, read: OperationRecord, total: int, begun: Sequence[OperationRecord]) -> Iterator[Violation]:
        """Check a counter's total, which does not include the reading operation's own increment."""
        resets = [each for each in begun if each.kind is OperationKind.DELETE or self._expired(each, read, begun)]
        reset = self._last(read, resets)
        current = [each for each in begun if reset is None or not self._finished_before(each, reset)]
        increments = [each for each in current if each.kind is OperationKind.INCREMENT and each is not reset]
        low, high = _bounds([], increments)
        if not low <= total <= high:
            if reset is None or not exempt("I21", self.conditions.outside_fault_model(reset, read)):
                yield _violation(read, f"overcounts: it found {total}, and increments allow {low} to {high}")
            return
        deletes = [each for each in current if each.kind in DELETERS]
        certain = [
            each
            for each in increments
            if self._precedes(each, read) and all(self._finished_before(delete, each) for delete in deletes)
        ]
        low, high = _bounds(certain, increments)
        if not low <= total <= high and not exempt("I21", self._loss(read, certain[0], current)):
            yield _violation(read, f"lost increments: it found {total}, expected {low} to {high}")

    def _expired(self, write: OperationRecord, read: OperationRecord, begun: Sequence[OperationRecord]) -> bool:
        """Return whether the TTL that a write set ran out before a read, with nothing that could have extended it."""
        if not write.arguments.get("ttl_s") or write.return_s is None or _may_be_late(write):
            return False
        end_s = write.return_s + write.arguments["ttl_s"] + self.conditions.skew_s
        return end_s < read.call_s and all(
            each is write or each.call_s > end_s or self._finished_before(each, write) for each in begun
        )

    def _loss(self, read: OperationRecord, write: OperationRecord, current: Sequence[OperationRecord]) -> str:
        """Return why a write may be gone, or an empty string. ``current`` has all that may decide the key's state."""
        conditions = self.conditions
        wide = [each for each in self.namespace_wide if not _is_earlier(read, each)]
        settings = [each.arguments.get("settings", {}) for each in wide]
        ttls_s = [each.get(name, 0) / 1000 for each in settings for name in ("default_ttl_ms", "maximum_ttl_ms")]
        namespace_ttl_s = min(filter(None, ttls_s), default=inf)
        end_s = (read.return_s or 0.0) + conditions.skew_s
        for each in current:
            age_s = self._ttl_replaced_s(each, read, current) + conditions.skew_s - each.call_s
            if 0 < each.arguments.get("ttl_s", 0) <= age_s or each.call_s + namespace_ttl_s <= end_s:
                return "miss after expiry"
            if any(other.kind in INVALIDATORS and self._may_invalidate(other, each) for other in wide):
                return "miss after invalidation"
            if each.arguments.get("tags") and conditions.may_miss_tags(read):
                return "miss after missed tag invalidations"
        return "miss after eviction" if conditions.may_evict(read) else conditions.outside_fault_model(write, read)

    def _ttl_replaced_s(
        self, write: OperationRecord, read: OperationRecord, writes: Sequence[OperationRecord]
    ) -> float:
        """Return when a touch replaced the TTL that a write set; if none did, when the read returned."""
        touches = (each for each in writes if each.kind is OperationKind.TOUCH and each.result is True)
        between = (each for each in touches if self._finished_before(write, each) and self._precedes(each, read))
        return next(between, read).return_s or 0.0

    def _may_invalidate(self, invalidation: OperationRecord, write: OperationRecord) -> bool:
        tags = tuple(write.arguments.get("tags", ()))
        return (
            concerns(invalidation, write.key, tags) and write.call_s <= self.conditions.settled_s[invalidation.number]
        )

    def _last(self, read: OperationRecord, writes: Sequence[OperationRecord]) -> OperationRecord | None:
        """Return the last of these writes that a read is guaranteed to observe."""
        return next((each for each in reversed(writes) if self._precedes(each, read)), None)

    def _since(self, write: OperationRecord, writes: Sequence[OperationRecord]) -> list[OperationRecord]:
        """Return a write and all others that may take effect after it."""
        return [each for each in writes if not (self._finished_before(each, write) or self._long_before(each, write))]

    def _precedes(self, first: OperationRecord, second: OperationRecord) -> bool:
        if first.outcome is not Outcome.OK or not _is_earlier(first, second):
            return False
        if first.level in _STRICT and second.level in _STRICT:
            return True
        # A retry may go to another coordinator, where only the consistency levels decide what is visible.
        is_undisturbed = second.metadata.get("attempts", 1) == 1 and not self.conditions.fault_during(second)
        return _same_pipeline(first, second) and is_undisturbed

    def _finished_before(self, first: OperationRecord, second: OperationRecord) -> bool:
        return self._precedes(first, second) and not _may_be_late(first)

    def _long_before(self, first: OperationRecord, second: OperationRecord) -> bool:
        """Return whether timestamps alone order two operations, whatever their consistency levels."""
        return not _may_be_late(first) and (first.return_s or 0.0) + self.conditions.skew_s < second.call_s


def _may_write(operation: OperationRecord) -> bool:
    """A false result means that a condition failed, except that a delete writes even if it found nothing."""
    declined = operation.result is False and operation.kind is not OperationKind.DELETE
    return operation.writes and (not declined or _may_be_late(operation))


def _may_be_late(operation: OperationRecord) -> bool:
    """Return whether an attempt with an unknown outcome may take effect after the operation returned."""
    return operation.outcome is not Outcome.OK or "uncertain" in operation.metadata


def _same_pipeline(first: OperationRecord, second: OperationRecord) -> bool:
    return "pipeline" in first.metadata and first.metadata["pipeline"] == second.metadata.get("pipeline")


def _is_earlier(first: OperationRecord, second: OperationRecord) -> bool:
    if _same_pipeline(first, second):
        return first.number < second.number
    return first.return_sequence is not None and first.return_sequence < second.call_sequence


def _bounds(certain: Sequence[OperationRecord], increments: Sequence[OperationRecord]) -> tuple[int, int]:
    """Return the least and greatest total of the certain increments plus any of the others."""
    numbers = {each.number for each in certain}
    base = sum(each.arguments["delta"] for each in certain)
    optional = [each.arguments["delta"] for each in increments if each.number not in numbers]
    return base + sum(min(0, delta) for delta in optional), base + sum(max(0, delta) for delta in optional)


def _named(operation: OperationRecord) -> str:
    piped = ", pipelined" if "pipeline" in operation.metadata else ""
    return f"operation {operation.number} ({operation.kind.value} at {Level(operation.level).name.lower()}{piped})"


def _violation(operation: OperationRecord, text: str, *others: OperationRecord) -> Violation:
    sequences = (*(each.call_sequence for each in others), operation.call_sequence, operation.return_sequence or 0)
    return Violation("I21", operation.key or None, f"{_named(operation)} {text}", sequences)
