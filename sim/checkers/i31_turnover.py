"""I31: what was overwritten or deleted while one node was away never returns, whatever the others have evicted since.

See ``workload.turnover``. It holds at every level, and also for siblings. Eviction excuses only a miss.
"""

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from ..workload.turnover import OLD_COUNT, OLD_MEMBER, PREFIX
from .case import Case
from .ordering import is_earlier, named

_REPLACING = (OperationKind.SET, OperationKind.DELETE)


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each read that shows the first contents of a key after they were replaced."""
    found = []
    for key, operations in Case.of(evidence).operations.items():
        if not key.startswith(PREFIX):
            continue
        first, *later = sorted(operations, key=lambda each: each.call_sequence)
        replacing = next((each for each in later if each.kind in _REPLACING and each.outcome is Outcome.OK), None)
        if replacing is None or first.outcome is not Outcome.OK:
            continue
        for read in later:
            if not read.writes and is_earlier(replacing, read) and _shows(read, first):
                text = f"{named(read)} shows what {named(first)} wrote, although {named(replacing)} had replaced it"
                found.append(Violation("I31", key, text, (replacing.call_sequence, read.call_sequence)))
    return found


def _shows(read: OperationRecord, first: OperationRecord) -> bool:
    values = [each for each in (read.result, *read.metadata.get("siblings", ())) if each is not None]
    if first.kind is OperationKind.INCREMENT:
        return any(isinstance(each, int) and each >= OLD_COUNT for each in values)
    if first.kind is not OperationKind.CALL:
        return first.arguments.get("value") in values
    if read.kind is OperationKind.CALL:
        return OLD_MEMBER in (read.result or ())
    is_hit = read.outcome is Outcome.OK and read.metadata.get("miss_reason") is None
    return is_hit and read.result is None  # a fetch of a collection has no value
