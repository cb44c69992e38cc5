"""I3 for collections: an invalidated member is neither read nor held at rest.

A member is invalidated if every call that wrote it returned before an invalidation of its key, or of a tag that the
call named. Numbers are left out, because a later increment may have brought them back.
"""

from collections.abc import Iterator, Sequence

from dynacache.common.versioning.attachments import ANY_TAG, tags_of
from dynacache.common.versioning.kernel import TAGGED
from dynacache.core.versioning.collections.cells import cell_dated_tags, listed
from dynacache.core.versioning.collections.record import decode_collection
from dynacache.core.versioning.records.packed import time_of
from dynacache.types import Level

from ..recording.evidence import Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from .case import Case
from .exemptions import exempt
from .invalidations import concerns
from .ordering import is_earlier
from .type_models import Item, added, shown, type_of, written


def check(case: Case) -> Iterator[Violation]:
    """Yield a violation for each member that was invalidated and is read or held."""
    binding = [each for each in case.invalidations.operations if each.level >= Level.QUORUM]
    for operations in case.operations.values() if binding else ():
        yield from _shown(case, [each for each in operations if each.kind is OperationKind.CALL], binding)
    if case.evidence.converged and not case.evidence.stopped_early and case.invalidations.epochs:
        yield from _held(case)


def _shown(case: Case, records: Sequence[OperationRecord], binding: Sequence[OperationRecord]) -> Iterator[Violation]:
    writers: dict[tuple[str, Item], list[OperationRecord]] = {}
    numbers = {(type_of(record), amount[0]) for record in records if (amount := added(record)) is not None}
    for record in records:
        for item in written(record):
            writers.setdefault((type_of(record), item), []).append(record)
    for reading in records:
        items = shown(reading)
        if not items:
            continue
        exclusion = case.order.why_excluded(reading)
        with case.examining("I3", reading, exclusion):
            for item, _ in () if exclusion else items:
                name = type_of(reading), item
                by = writers.get(name, []) if name not in numbers else []
                ends = [next((each for each in binding if _ended(writer, each, reading)), None) for writer in by]
                reasons = (
                    case.why_survived(each, writer, reading) for each, writer in zip(ends, by, strict=True) if each
                )
                if ends and all(ends) and not any(exempt("I3", reason) for reason in reasons):
                    text = f"operation {reading.number} shows {item!r}, which was invalidated"
                    sequences = [each.call_sequence for each in (*by, *ends) if each is not None]
                    yield Violation("I3", reading.key, text, (*sequences, reading.call_sequence))
                    break


def _ended(writer: OperationRecord, invalidation: OperationRecord, reading: OperationRecord) -> bool:
    """Return whether an invalidation certainly covered a call's write before a read began."""
    in_order = is_earlier(writer, invalidation) and is_earlier(invalidation, reading)
    are_acknowledged = writer.outcome is invalidation.outcome is Outcome.OK
    return in_order and are_acknowledged and concerns(invalidation, writer.key, tuple(writer.arguments.get("tags", ())))


def _held(case: Case) -> Iterator[Violation]:
    all_tags = case.invalidations.all_tags()
    for name, snapshot in case.evidence.snapshots.items():
        places = [("", key, record) for key, record in snapshot.records.items()]
        places += [(f" for {target}", key, record) for target, key, record in snapshot.hints]
        for place, key, record in places:
            for member, cells in decode_collection(record).pages.items():
                for oldest, block in [part for cell in listed(cells) for part in cell_dated_tags(cell)]:
                    tags = tags_of(TAGGED, block) if block else ()
                    tags = all_tags if ANY_TAG in tags else tags
                    is_ended = case.invalidations.ends(key, oldest, tags, kept=True)
                    if is_ended and not exempt("I3", case.why_held(key, _written_s(case, key, oldest), tags)):
                        yield Violation("I3", key, f"{name} holds {member!r}{place} at the end, which was invalidated")


def _written_s(case: Case, key: bytes, time: int) -> float:
    """Return when a store first held a key with a write of this hybrid time, or a later one."""
    return next((each.at_s for each in case.events_of(key) if each.after and time_of(each.after) >= time), 0.0)
