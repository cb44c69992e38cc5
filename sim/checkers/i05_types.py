"""I5: types merge without a lost update: each item of a collection is there, or not, for a reason.

What: the reading of each collection after the faults is held against the calls that were made (``type_models``).

- An item that was written at level quorum or above is there, unless a call that had not ended before may have taken it
  away; it does not have a value that was replaced before that write began.
- What was written at a strict level is shown by every strict reading that begins after it.
- An item that one call wrote, and that another found and took away at level quorum or above, is not there.
- What was added to a number is its sum: all that was acknowledged, and any part of what is uncertain.
- Whatever a reading shows was written by some call, and stands there once. The elements of a list keep the order in
  which one call pushed them, an inserted one its side of its pivot, and any two of them the order that was once read.

Invariant kept by: ``versioning.collecting``, ``versioning.collection_writes``, ``datatypes``. What the stores did with
an item excuses its end (``item_traces``) as it excuses that of a version in I1.

What is let pass: a bit that was cleared and is set, since a writer of another bit in its chunk may bring it back; and
what a delete should have ended, which ``i05_collections`` judges. A register of a HyperLogLog counts for a call only
if no uncertain one may have raised it before: then the call wrote nothing.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise
from typing import Any

import attrs
import msgpack

from dynacache.types import Level
from dynacache.versioning.actors import Dot
from dynacache.versioning.cells import cell_dot
from dynacache.versioning.collected import Collection
from dynacache.versioning.kernel import RAW, covers

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord, Outcome
from . import i05_collections
from .case import DELETERS, Case
from .exemptions import exempt
from .i03_resurrection import clock_slack_s
from .item_traces import Trace
from .type_models import Item, added, cells_of, kept, shown, taken, type_of, written

__all__ = ["check"]


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each item that is lost, came back, or was never written."""
    case = Case.of(evidence)
    by_key: dict[bytes, list[OperationRecord]] = {}
    for record in evidence.history:
        if record.kind is OperationKind.CALL or record.kind in DELETERS:
            by_key.setdefault(record.key, []).append(record)
    finals = {record.key: record for record in evidence.final_reads if shown(record) is not None}
    found: list[Violation] = []
    for key, records in sorted(by_key.items()):
        found += _readings(records)
        if key in finals and not evidence.stopped_early:
            found += _Collection.of(case, records, finals[key]).check()
    return [*found, *i05_collections.check(case, clock_slack_s(evidence))]


# What any reading shows


def _readings(records: Sequence[OperationRecord]) -> list[Violation]:
    """Find what no call had written, what stands twice, and what changed its order."""
    found = []
    values: dict[tuple[str, Item], list[tuple[OperationRecord, Any]]] = {}
    counted = {(type_of(record), amount[0]) for record in records if (amount := added(record)) is not None}
    for record in records:
        for item, value in written(record).items():
            values.setdefault((type_of(record), item), []).append((record, value))
    before: list[Item] = []
    for reading in records:
        items = shown(reading)
        if items is None:
            continue
        type_name, names = type_of(reading), [item for item, _ in items]
        if len(set(names)) < len(names):
            found.append(_violation(reading, "shows an item twice"))
        for item, value in items:
            writers = values.get((type_name, item), ())
            if (type_name, item) not in counted and not any(_may_show(reading, *each, value) for each in writers):
                found.append(_violation(reading, f"shows {item!r} with {value!r}, which nobody wrote"))
        if type_name == "list":
            moved = _moved(names, records, before)
            found += [_violation(reading, f"shows {second!r} before {first!r}") for first, second in moved]
            before = names
    return found


def _may_show(reading: OperationRecord, writer: OperationRecord, written_value: Any, value: Any) -> bool:
    assert reading.return_sequence is not None, "it has a result"
    return written_value == value and writer.call_sequence < reading.return_sequence


def _moved(
    names: Sequence[Item], records: Sequence[OperationRecord], before: Sequence[Item]
) -> list[tuple[Item, Item]]:
    """Return the neighbours (first, second) in some lawful order that a list shows the other way round."""
    places = {name: place for place, name in enumerate(names)}
    orders = [before]
    for record in records:
        if type_of(record) != "list" or not written(record):
            continue
        call, given = record.arguments["call"].removeprefix("list."), record.arguments["given"]
        if call == "insert":
            orders.append([given[1], given[0]] if given[2] else [given[0], given[1]])
        else:
            orders.append(given[0] if call == "push_right" else given[0][::-1])
    moved = []
    for order in orders:
        there = [name for name in order if name in places]
        moved += [pair for pair in pairwise(there) if places[pair[0]] > places[pair[1]]]
    return moved


# What the last reading shows


@attrs.frozen
class _Collection:
    """One collection after the faults."""

    case: Case
    key: bytes
    type_name: str
    records: tuple[OperationRecord, ...]
    final: OperationRecord
    there: Mapping[Item, Any]
    writers: Mapping[Item, list[tuple[OperationRecord, Any]]]
    takers: Sequence[tuple[OperationRecord, frozenset[Item] | None]]
    """Calls that took something away, with what; None for anything."""
    slack_s: float
    named_tags: tuple[bytes, ...]
    """All that any call on this key named."""

    @classmethod
    def of(cls, case: Case, records: Sequence[OperationRecord], final: OperationRecord) -> "_Collection":
        """Prepare what the judges of one collection share."""
        writers: dict[Item, list[tuple[OperationRecord, Any]]] = {}
        for record in records:
            for item, value in written(record).items():
                writers.setdefault(item, []).append((record, value))
        takers: list[tuple[OperationRecord, frozenset[Item] | None]] = []
        for record in records:
            items = taken(record) if record.kind is OperationKind.CALL else None
            if record.outcome is not Outcome.FAILED and (items is None or items):
                takers.append((record, items))
        there, slack_s = dict(shown(final) or ()), clock_slack_s(case.evidence)
        type_name = type_of(final)
        tags = tuple(sorted({tag for record in records for tag in record.arguments.get("tags", ())}))
        return cls(case, final.key, type_name, tuple(records), final, there, writers, takers, slack_s, tags)

    def check(self) -> list[Violation]:
        """Return what is wrong with it."""
        return [*self._lost(), *self._missed(), *self._back(), *self._sums()]

    # Lost items, and lost values

    def _lost(self) -> list[Violation]:
        found = []
        for record, item, value, older in self._lasting():
            if self._shows(self.there, item, value, older):
                continue
            text = self._reason(item, record, value, older)
            if text:
                found.append(_violation(record, f"wrote {item!r}, which {text}", self.final))
        return found

    def _lasting(self) -> Iterator[tuple[OperationRecord, Item, Any, list[Any]]]:
        """Yield what was written to last: (call, item, value, the values that it had certainly replaced)."""
        for item, writers in self.writers.items():
            for record, value in writers:
                if (
                    _is_sure(record)
                    and not self._may_be_taken(item, record)
                    and not self._wrote_nothing(item, record, value)
                ):
                    yield record, item, value, self._replaced_by(item, record, value)

    def _shows(self, there: Mapping[Item, Any], item: Item, value: Any, older: Sequence[Any]) -> bool:
        return item in there and self._stands(there[item], value, older)

    def _may_be_taken(self, item: Item, writer: OperationRecord) -> bool:
        """Return whether a call that had not ended before the item was written may have taken it away. A delete hides
        by time what it did not see, so the clocks' differences count for it."""
        for record, items in self.takers:
            if items is not None and item not in items:
                continue
            if not _is_before(record, writer):
                return True
            by_time = record.kind in DELETERS
            if by_time and (record.return_s or 0.0) + self.slack_s >= writer.call_s:
                return True
        return False

    def _wrote_nothing(self, item: Item, writer: OperationRecord, rank: Any) -> bool:
        """Return whether a register may have been as high before, by a call that need not last."""
        if self.type_name != "hyperloglog":
            return False
        return any(other >= rank and not _is_sure(record) for record, other in self.writers[item])

    def _replaced_by(self, item: Item, writer: OperationRecord, value: Any) -> list[Any]:
        """Return the values that had certainly been there before a call wrote another."""
        if self.type_name == "hyperloglog":
            return []
        return [
            other
            for record, other in self.writers[item]
            if other != value and _is_before(record, writer) and (record.return_s or 0.0) + self.slack_s < writer.call_s
        ]

    def _stands(self, value: Any, least: Any, older: Sequence[Any]) -> bool:
        """Return whether a value that is there stands for one that was written: a register keeps the highest."""
        return value >= least if self.type_name == "hyperloglog" else value not in older

    def _reason(self, item: Item, writer: OperationRecord, value: Any, older: Sequence[Any]) -> str:
        """Return what is wrong with the end of an item, empty if it is lawful."""

        def knows(collection: Collection) -> bool:
            return any(self._stands(each, value, older) for each in kept(self.type_name, collection, item))

        tags = self._ending_tags(item, writer)
        if exempt("I5", "item expired, invalidated, evicted or lost", Trace.ended(self.case, self.key, knows, tags)):
            return ""
        trace = Trace.of(self.case, self.key, knows)
        if trace.first is None:
            return "" if self.case.invalidations.may_cover(writer, tags) else "no node ever stored"
        if exempt("I5", "item expired, invalidated, evicted or lost", trace.excuse(tags)):
            return ""
        holders = ", ".join(trace.holders())
        return f"{holders} still had, and the last reading does not show" if holders else "is gone for no lawful reason"

    def _ending_tags(self, item: Item, writer: OperationRecord) -> tuple[bytes, ...]:
        """Return the tags by which an item may have ended since a call wrote it: those of this call, and of any that
        may have written over it (seeds 328 and 857)."""
        since = [record for record, _ in self.writers[item] if not _is_before(record, writer)]
        return tuple(sorted({tag for record in since for tag in self._tags(record)}))

    def _tags(self, writer: OperationRecord) -> tuple[bytes, ...]:
        """Return the tags that what a call wrote may have: those that it named, or any that others had named. Bits and
        registers stand in one member with others, whose tags it has as well."""
        named = tuple(writer.arguments.get("tags", ()))
        return named if named and self.type_name not in ("bitmap", "hyperloglog") else self.named_tags

    def _missed(self) -> list[Violation]:
        """Find strict readings that miss what had been written at a strict level before they began."""
        strict = [each for each in self.records if _is_strict(each) and each is not self.final]
        readings = [(each, dict(items)) for each in strict if (items := shown(each)) is not None]
        lasting = [each for each in self._lasting() if _is_strict(each[0])] if readings else []
        found = []
        for reading, there in readings:
            for record, item, value, older in lasting:
                if not _is_before(record, reading) or self._shows(there, item, value, older):
                    continue
                if self._reason(item, record, value, older):
                    found.append(_violation(reading, f"misses {item!r}, which operation {record.number} had written"))
                    break
        return found

    # Items that came back

    def _back(self) -> list[Violation]:
        found = []
        if self.type_name in ("bitmap", "hyperloglog"):
            return []
        for record, items in self.takers:
            if record.kind is not OperationKind.CALL or not _is_sure(record) or items is None or not _found_all(record):
                continue
            back = [item for item in sorted(items) if item in self.there and len(self.writers.get(item, ())) == 1]
            found += [
                _violation(record, f"took away {item!r}, which came back", self.final)
                for item in back
                if self._was_known(item)
            ]
        return found

    def _was_known(self, item: Item) -> bool:
        """Return whether the owners should still know that an item was taken away."""
        dots = {
            cell_dot(cell)
            for event in self.case.events_of(self.key)
            if event.after is not None
            for cell in cells_of(self.type_name, self.case.collection(event.after), item)
        }
        if len(dots) != 1:
            return False  # written twice: a call that was passed on may be carried out by two nodes
        (dot,) = dots

        def knows(collection: Collection) -> bool:
            return covers(collection.state, dot) and not kept(self.type_name, collection, item)

        return not exempt("I5", "removal forgotten", Trace.of(self.case, self.key, knows).excuse())

    # Numbers

    def _sums(self) -> list[Violation]:
        amounts: dict[Item, list[tuple[OperationRecord, int]]] = {}
        for record in self.records:
            amount = added(record)
            if amount is not None:
                amounts.setdefault(amount[0], []).append((record, amount[1]))
        found = []
        for item, each in sorted(amounts.items()):
            sure = sum(by for record, by in each if _is_sure(record))
            total = self._number(item)
            if total in _sums_from(sure, [by for record, by in each if not _is_sure(record)]):
                continue
            if total in _sums_from(0, [by for _, by in each]) and exempt(
                "I5", "undercount", self._may_be_partial(item)
            ):
                continue
            text = f"{item!r} is {total}; acknowledged were {sure}, and no uncertain part makes up for it"
            found.append(Violation("I5", self.key, text, tuple(record.call_sequence for record, _ in each)))
        return found

    def _number(self, item: Item) -> int:
        value = self.there.get(item, 0)
        if type(value) is tuple:
            flags, payload = value
            return -1 if flags & RAW else int(msgpack.unpackb(payload))
        return int(value)

    def _may_be_partial(self, item: Item) -> bool:
        """Return whether some of what was added may lawfully be gone: each node has a cell with what it added."""
        if any(items is None or item in items for _, items in self.takers):
            return True
        (known,) = self.case.invalidations.all_tags()
        if Trace.ended(self.case, self.key, lambda collection: bool(cells_of(self.type_name, collection, item)), known):
            return True
        dots = {
            cell_dot(cell)
            for event in self.case.events_of(self.key)
            if event.after is not None
            for cell in cells_of(self.type_name, self.case.collection(event.after), item)
        }
        return any(Trace.of(self.case, self.key, partial(self._includes, item, dot)).excuse() for dot in sorted(dots))

    def _includes(self, item: Item, dot: Dot, collection: Collection) -> bool:
        dots = [cell_dot(cell) for cell in cells_of(self.type_name, collection, item)]
        return any(actor == dot[0] and n >= dot[1] for actor, n in dots)


def _sums_from(start: int, amounts: Iterable[int]) -> set[int]:
    """Return every sum of a start and some of the amounts."""
    sums = {start}
    for amount in amounts:
        sums |= {each + amount for each in sums}
    return sums


def _is_sure(record: OperationRecord) -> bool:
    """Return whether what a call did is promised to last."""
    return record.outcome is Outcome.OK and record.level >= Level.QUORUM


def _is_strict(record: OperationRecord) -> bool:
    return record.outcome is Outcome.OK and record.level in (Level.STRICT_QUORUM, Level.ALL)


def _is_before(first: OperationRecord, second: OperationRecord) -> bool:
    """Return whether a call had ended, with all that was tried of it, before another began."""
    if first.outcome is not Outcome.OK or first.return_sequence is None:
        return False
    tried_again = first.kind is not OperationKind.CALL and first.metadata.get("attempts", 1) > 1
    return not tried_again and first.return_sequence < second.call_sequence


def _found_all(record: OperationRecord) -> bool:
    """Return whether a call that took things away says that each of them was there."""
    call, given = record.arguments["call"], record.arguments["given"]
    if call == "list.remove":
        return bool(record.result)
    return not call.endswith(".remove") or record.result == len(given[0])


def _violation(record: OperationRecord, text: str, final: OperationRecord | None = None) -> Violation:
    named = f"operation {record.number} ({record.arguments['call']}, {record.outcome.value}) {text}"
    sequences = (record.call_sequence, record.return_sequence or 0)
    return Violation("I5", record.key, named, sequences if final is None else (*sequences, final.call_sequence))
