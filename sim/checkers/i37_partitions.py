"""I37: counters, collections and invalidations stay available in a network partition, and survive its healing.

It covers the calls of ``workload.long_partitions`` once the partition has settled. These are violations:

- An increment, a collection update or a write at ``one`` fails, although its side has an owner of the key. Or an
  invalidation fails.
- A refusal takes longer than a second, or does not say that most owners are unreachable.
- An increment succeeds behind a refused ``add`` in a pipeline.
- After healing, a counter is not the sum of its acknowledged increments, or has lost its TTL. I5 checks the members.
- After healing, a key shows what was replaced on the side with most of its owners.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from dynacache.types import Level

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreCause
from ..workload import long_partitions
from ..workload.long_partitions import END_S, NUMBERS, OLD_COUNT, REPLACED, SETTLED_S, SUMS
from .case import Case
from .exemptions import Exemption, exempt
from .invalidations import INVALIDATORS
from .ordering import named

_REFUSAL_LIMIT_S: Final = 1.0
_OWNERS_LOST: Final = "most owners of the key are unreachable"
_MERGING: Final = (OperationKind.INCREMENT, OperationKind.CALL, OperationKind.TOUCH)


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each such call that failed or waited in vain, and each key that has healed wrongly."""
    if not evidence.options.long_partition or not any(fault.kind == "split" for fault in evidence.faults):
        return []
    case = Case.of(evidence)
    writes = [each for each in evidence.history if each.number in NUMBERS and each.writes]
    settled = [each for each in writes if SETTLED_S <= each.call_s - evidence.start_s < END_S]
    found = [*_unavailable(case, settled), *_behind_refusals(settled)]
    for read in evidence.final_reads:
        if read.outcome is Outcome.OK:
            found += _healed(read, [each for each in writes if each.key == read.key])
    return found


def _unavailable(case: Case, writes: Sequence[OperationRecord]) -> Iterator[Violation]:
    for write in writes:
        with case.examining("I37", write, None):
            if write.outcome is Outcome.OK:
                continue
            _, text = write.metadata.get("error", ("", "it never returned"))
            took_s = (write.return_s or case.evidence.end_s) - write.call_s
            if _must_succeed(case, write) and not exempt("I37", Exemption.EVICTION, _was_evicted(case, write)):
                yield _violation(write, f"failed in a settled partition: {text}")
            elif took_s > _REFUSAL_LIMIT_S or _OWNERS_LOST not in text:
                yield _violation(write, f"was not refused at once, but after {took_s:.1f} s: {text}")


def _must_succeed(case: Case, write: OperationRecord) -> bool:
    if write.kind in INVALIDATORS or write.kind is OperationKind.SET:
        return True
    options = case.evidence.options
    side = long_partitions.sides_of(options)[write.client % 2]
    owner_count = side.owner_count(options, write.key)
    if owner_count != 1:
        return owner_count > 1
    needs_mark = write.kind is OperationKind.TOUCH and write.key.startswith(REPLACED)
    merges = write.kind in _MERGING and not needs_mark and "pipeline" not in write.metadata
    return merges or write.level == Level.ONE


def _was_evicted(case: Case, write: OperationRecord) -> bool:
    earlier = (each for each in case.events_of(write.key) if each.sequence < (write.return_sequence or 0))
    return any(each.cause is StoreCause.EVICT for each in earlier)


def _behind_refusals(writes: Sequence[OperationRecord]) -> Iterator[Violation]:
    refused = {each.number for each in writes if each.outcome is Outcome.FAILED}
    for write in writes:
        if write.outcome is Outcome.OK and write.metadata.get("pipeline") in refused:
            yield _violation(write, "was applied behind a refused write of its pipeline")


def _healed(read: OperationRecord, writes: Sequence[OperationRecord]) -> Iterator[Violation]:
    if read.key.startswith(SUMS):
        yield from _summed(read, writes)
    elif read.key.startswith(REPLACED):
        yield from _replaced(read, writes)


def _summed(read: OperationRecord, increments: Sequence[OperationRecord]) -> Iterator[Violation]:
    acknowledged = [each for each in increments if each.outcome is Outcome.OK]
    least = sum(each.arguments["delta"] for each in acknowledged)
    most = sum(each.arguments["delta"] for each in increments if each.outcome is not Outcome.FAILED)
    if not least <= (read.result or 0) <= most:
        yield _violation(read, f"found {read.result!r}, although the acknowledged increments add up to {least}")
    elif any("ttl_s" in each.arguments for each in acknowledged) and not read.metadata.get("expiry_ms"):
        yield _violation(read, "found a counter that has lost its TTL")


def _replaced(read: OperationRecord, writes: Sequence[OperationRecord]) -> Iterator[Violation]:
    first, *later = sorted(writes, key=lambda each: each.call_sequence) or [read]
    if not any(each.kind is OperationKind.SET and each.outcome is Outcome.OK for each in later):
        return
    is_old_count = isinstance(read.result, int) and read.result >= OLD_COUNT
    is_old_value = read.result is not None and read.result == first.arguments.get("value")
    if is_old_count or is_old_value:
        yield _violation(read, f"found {read.result!r}, which had been replaced in the partition")


def _violation(operation: OperationRecord, text: str) -> Violation:
    sequences = (operation.call_sequence, operation.return_sequence or 0)
    return Violation("I37", operation.key or None, f"{named(operation)} {text}", sequences)
