"""I3, as far as members of collections go: what a call wrote ends with the tags that it named, wherever it was missed.

What: two things are breaches. A strict reading, or the last one, shows an item all of whose writers an invalidation had
ended: acknowledged at quorum or above, called after these had returned, and about a tag that they named or about their
key. And a store or a hint holds a member, or a counter's cell, that an epoch had ended, when all is at rest.

Invariant kept by: ``versioning.cells``, ``versioning.collecting`` (``invalidate``), ``versioning.fates``.

What is let pass: numbers that several calls added to, since one of them may be later. Of who names no tags only the key
counts: what a collection had is for its node to say. The stores are held against what their members say of themselves,
so that a write that loses its tags is found by the readings, and a merge that forgets them by either.
"""

from collections.abc import Iterator, Sequence

from dynacache.types import Level
from dynacache.versioning.attachments import ANY_TAG, tags_of
from dynacache.versioning.cells import cell_dated_tags, listed
from dynacache.versioning.kernel import TAGGED

from ..recording.evidence import Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from .case import Case
from .invalidations import concerns, lost_while_spreading
from .type_models import Item, added, shown, type_of, written

__all__ = ["check"]


def check(case: Case) -> Iterator[Violation]:
    """Yield a violation for each member that was invalidated and is read or held."""
    binding = [
        each
        for each in case.invalidations.operations
        if each.outcome is Outcome.OK and each.level >= Level.QUORUM and not lost_while_spreading(case.evidence, each)
    ]
    by_key: dict[bytes, list[OperationRecord]] = {}
    for record in case.evidence.history if binding else ():
        if record.kind is OperationKind.CALL:
            by_key.setdefault(record.key, []).append(record)
    for records in by_key.values():
        yield from _shown(records, binding)
    if case.evidence.converged and not case.evidence.stopped_early and case.invalidations.epochs:
        yield from _held(case)


def _shown(records: Sequence[OperationRecord], binding: Sequence[OperationRecord]) -> Iterator[Violation]:
    writers: dict[tuple[str, Item], list[OperationRecord]] = {}
    numbers = {(type_of(record), amount[0]) for record in records if (amount := added(record)) is not None}
    for record in records:
        for item in written(record):
            writers.setdefault((type_of(record), item), []).append(record)
    for reading in records:
        items = shown(reading) if reading.level in (Level.STRICT_QUORUM, Level.ALL) else None
        for item, _ in items or ():
            name = type_of(reading), item
            by = writers.get(name, []) if name not in numbers else []
            ends = [next((each for each in binding if _ended(writer, each, reading)), None) for writer in by]
            if ends and all(ends):
                text = f"operation {reading.number} shows {item!r}, which was invalidated"
                sequences = [each.call_sequence for each in (*by, *ends) if each is not None]
                yield Violation("I3", reading.key, text, (*sequences, reading.call_sequence))
                break


def _ended(writer: OperationRecord, invalidation: OperationRecord, reading: OperationRecord) -> bool:
    """Return whether an invalidation ended for certain, before a reading began, what a call had written."""
    if writer.outcome is not Outcome.OK or writer.return_sequence is None or invalidation.return_sequence is None:
        return False
    in_order = writer.return_sequence < invalidation.call_sequence < invalidation.return_sequence
    tags = tuple(writer.arguments.get("tags", ()))
    return (
        in_order and invalidation.return_sequence < reading.call_sequence and concerns(invalidation, writer.key, tags)
    )


def _held(case: Case) -> Iterator[Violation]:
    (all_tags,) = case.invalidations.all_tags()
    for name, snapshot in case.evidence.snapshots.items():
        places = [("", key, record) for key, record in snapshot.records.items()]
        places += [(f" for {target}", key, record) for target, key, record in snapshot.hints]
        for place, key, record in places:
            for member, cells in case.collection(record).pages.items():
                for oldest, block in [part for cell in listed(cells) for part in cell_dated_tags(cell)]:
                    tags = tags_of(TAGGED, block) if block else ()
                    if case.invalidations.ends(key, oldest, all_tags if ANY_TAG in tags else tags, kept=True):
                        yield Violation("I3", key, f"{name} holds {member!r}{place} at the end, which was invalidated")
