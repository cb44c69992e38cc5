"""I5: every read of a collection agrees with the calls that precede it (``ordering``), item by item.

- An item that a preceding call wrote is there, unless a call may have removed it. It has no value that was replaced.
- An item that a preceding call removed, or that was written before a preceding delete, is not there.
- A number is the sum of the preceding increments and some of the others.
- Every item was written by some call and appears once. A list keeps the order of each push, the side of an insert's
  pivot, and the order of the previous read.

A deleted register may return, because writing one writes its whole block. ``type_models`` says what each call does.
The stores are checked for two things: no replica holds a delta alone, and only a touch changes the TTL.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

import attrs
import msgpack

from dynacache.common.versioning.kernel import COLLECTION, RAW
from dynacache.core.datatypes.emptiness import is_empty
from dynacache.core.versioning.collections.merge import hidden_until
from dynacache.core.versioning.collections.record import decode_collection, is_partial

from ..recording.evidence import Evidence, Violation
from ..recording.history import OperationKind, OperationRecord
from ..recording.ledger import Mint
from .absences import Absences
from .case import SETTERS, Case
from .exemptions import Exemption, exempt
from .ordering import is_earlier, may_be_late, named
from .type_models import Item, added, shown, taken, type_of, written

_CHUNKED = ("bitmap", "hyperloglog")


def check(evidence: Evidence) -> list[Violation]:
    """Return a violation for each item that is lost, came back or was never written."""
    case = Case.of(evidence)
    found = [*_partial_replicas(evidence), *_changed_ttls(case)]
    for _, operations, _ in _collections(case):
        found += _invented(operations)
    return [*found, *check_reads(case, "I5")]


def check_reads(case: Case, invariant: str) -> Iterator[Violation]:
    """Check the reads of collections that belong to I5 or I40."""
    for _, operations, types in _collections(case):
        if len(types) == 1 and not any(each.kind in SETTERS for each in operations):
            yield from _Collection(case, invariant, types.pop(), operations).check()


def _collections(case: Case) -> Iterator[tuple[bytes, Sequence[OperationRecord], set[str]]]:
    """Yield each key with its operations and types. Those whose members move from key to key are left to I26."""
    targets = {each.arguments["moved"] for each in case.evidence.history if "moved" in each.arguments}
    for key, operations in case.operations.items():
        has_moves = key in targets or any(
            "moved" in each.arguments or "copied" in each.arguments for each in operations
        )
        if not has_moves and (types := set(map(type_of, operations)) - {""}):
            yield key, operations, types


def _invented(operations: Sequence[OperationRecord]) -> Iterator[Violation]:
    """Find items that no call wrote, that appear twice, or that changed their order."""
    values: dict[tuple[str, Item], list[tuple[OperationRecord, Any]]] = {}
    numbers = {(type_of(each), amount[0]) for each in operations if (amount := added(each)) is not None}
    for each in operations:
        for item, value in written(each).items():
            values.setdefault((type_of(each), item), []).append((each, value))
    before: list[Item] = []
    for read in operations:
        items = shown(read)
        if items is None:
            continue
        type_name, names = type_of(read), [item for item, _ in items]
        if len(set(names)) < len(names):
            yield _violation(read, "shows an item twice")
        for item, value in items:
            is_written = any(it == value and not is_earlier(read, by) for by, it in values.get((type_name, item), ()))
            if not is_written and (type_name, item) not in numbers:
                yield _violation(read, f"shows {item!r} with {value!r}, which nobody wrote")
        if type_name == "list":
            for first, second in _swapped(names, operations, before):
                yield _violation(read, f"shows {second!r} before {first!r}")
            before = names


def _swapped(
    names: Sequence[Item], operations: Sequence[OperationRecord], before: Sequence[Item]
) -> Iterator[tuple[Item, Item]]:
    """Yield the pairs of elements that a list shows in the wrong order."""
    positions = {name: index for index, name in enumerate(names)}
    orders = [before]
    for each in operations:
        if type_of(each) != "list" or not written(each):
            continue
        call, given = each.arguments["call"].removeprefix("list."), each.arguments["given"]
        if call == "insert":
            orders.append([given[1], given[0]] if given[2] else [given[0], given[1]])
        else:
            orders.append(given[0] if call == "push_right" else given[0][::-1])
    for order in orders:
        there = [name for name in order if name in positions]
        yield from (pair for pair in pairwise(there) if positions[pair[0]] > positions[pair[1]])


@attrs.define
class _Collection:
    """The operations on a key that only ever held one type."""

    case: Case
    invariant: str
    type_name: str
    operations: Sequence[OperationRecord]
    _writers: dict[Item, list[tuple[OperationRecord, Any]]] = attrs.field(factory=dict)
    _increments: dict[Item, list[tuple[OperationRecord, int]]] = attrs.field(factory=dict)
    _removers: dict[Item, list[OperationRecord]] = attrs.field(factory=dict)
    """Under None, those that may remove any item."""
    _tags: set[bytes] = attrs.field(factory=set)

    def check(self) -> Iterator[Violation]:
        """Check every read that something is guaranteed to precede."""
        for each in self.operations:
            for item, value in written(each).items():
                self._writers.setdefault(item, []).append((each, value))
            if (amount := added(each)) is not None:
                self._increments.setdefault(amount[0], []).append((each, amount[1]))
            removed = None if each.kind is OperationKind.DELETE else taken(each)
            for item in [None] if removed is None else removed:
                self._removers.setdefault(item, []).append(each)
            self._tags.update(each.arguments.get("tags", ()))
        for read in self.operations:
            is_chosen = self.case.order.invariant_of(read, "I5") == self.invariant
            if is_chosen and (items := shown(read)) is not None:
                exclusion = self.case.order.why_excluded(read)
                with self.case.examining(self.invariant, read, exclusion):
                    if exclusion is None:
                        yield from self._check_read(read, dict(items))

    def _check_read(self, read: OperationRecord, there: Mapping[Item, Any]) -> Iterator[Violation]:
        writes = [each for each in self.operations if each.writes and not is_earlier(read, each)]
        seen = {each.number for each in writes if self.case.order.precedes(each, read)}
        absences = Absences(self.case, read, writes)
        yield from self._lost(read, there, seen, absences)
        yield from self._back(read, there, seen)
        yield from self._sums(read, there, seen, absences)

    def _lost(
        self, read: OperationRecord, there: Mapping[Item, Any], seen: set[int], absences: Absences
    ) -> Iterator[Violation]:
        reasons: dict[tuple[int, ...], Exemption | None] = {}
        for item, writers in self._writers.items():
            writer, value = next((each for each in reversed(writers) if each[0].number in seen), (None, None))
            if writer is None or (item in there and self._is_current(item, there[item], writer, value)):
                continue
            if self._may_be_removed(item, writer, read):
                continue
            # A HyperLogLog add writes nothing to a register that an earlier one has raised as far.
            is_noop = self.type_name == "hyperloglog"
            since = [each for each, _ in writers if is_noop or not self.case.order.finished_before(each, writer)]
            if is_noop and any(each.number not in seen and rank >= value for each, rank in writers):
                continue
            name = tuple(each.number for each in since)
            if name not in reasons:
                reasons[name] = next(filter(None, (self._why_gone(each, absences) for each in since)), None)
            if not exempt(self.invariant, reasons[name] or self._why_cleared(writer, read)):
                text = f"misses {item!r}, which operation {writer.number} had written"
                yield _violation(read, text, writer, invariant=self.invariant)
                return

    def _is_current(self, item: Item, found: Any, writer: OperationRecord, value: Any) -> bool:
        """Return whether a value that a read found can be a writer's or a later one."""
        if found == value or self.type_name == "hyperloglog":
            return found == value or bool(found > value)
        by = [each for each, other in self._writers[item] if other == found]
        order = self.case.order
        return not all(order.long_before(each, writer) or order.finished_before(each, writer) for each in by)

    def _may_be_removed(self, item: Item, writer: OperationRecord, read: OperationRecord) -> bool:
        """A delete also removes by timestamp what it has not seen, so the clock skew counts for it."""
        order = self.case.order
        for each in (*self._removers.get(item, ()), *self._removers.get(None, ())):
            if each.kind is OperationKind.DELETE:
                is_over = order.long_before(each, writer) or order.finished_before(each, writer)
            elif self.type_name == "bitmap":  # of a concurrent set and clear, either can win
                is_over = order.finished_before(each, writer)
            else:
                is_over = not may_be_late(each) and is_earlier(each, writer)
            if not is_over and not is_earlier(read, each):
                return True
        return False

    def _why_cleared(self, writer: OperationRecord, read: OperationRecord) -> Exemption | None:
        """A delete is a concurrent clear of a bit whose coordinator had missed it, and was allowed to miss it."""
        if self.type_name != "bitmap":
            return None
        deletes = (each for each in self._removers.get(None, ()) if each.kind is OperationKind.DELETE)
        hidden = (each for each in deletes if not is_earlier(read, each) and not self.case.order.precedes(each, writer))
        return Exemption.HIDDEN_DELETE if any(self._extends_cleared_chunk(writer, each) for each in hidden) else None

    def _extends_cleared_chunk(self, writer: OperationRecord, delete: OperationRecord) -> bool:
        """Return whether a bit was set beside bits from before a delete."""
        deleted_at = max((mint.version.time for mint in self.case.mints_of(delete)), default=0)
        bases = [decode_collection(mint.event.before) for mint in self.case.mints_of(writer) if mint.event.before]
        return any(hidden_until(base.state)[0] < base.pages.oldest < deleted_at for base in bases)

    def _why_gone(self, writer: OperationRecord, absences: Absences, *, is_sum: bool = False) -> Exemption | None:
        """A write without tags takes the collection's. A chunk or a number has those of all its writers."""
        is_sum = is_sum or self.type_name in _CHUNKED
        tags = () if writer.arguments.get("tags") and not is_sum else sorted(self._tags)
        return absences.reason(writer, tags, is_sum=is_sum)

    def _back(self, read: OperationRecord, there: Mapping[Item, Any], seen: set[int]) -> Iterator[Violation]:
        deletes = [each for each in self._removers.get(None, ()) if each.kind is OperationKind.DELETE]
        for item in there if self.type_name != "hyperloglog" else ():
            removers = [each for each in (*self._removers.get(item, ()), *deletes) if each.number in seen]
            writers = [each for each, _ in self._writers.get(item, ()) if not is_earlier(read, each)]
            for remover in removers if writers else ():
                if all(self._removes(remover, each, len(writers) == 1) for each in writers):
                    if exempt(self.invariant, self.case.forgotten(remover, read)):
                        continue
                    text = f"shows {item!r}, which operation {remover.number} had removed"
                    yield _violation(read, text, remover, invariant=self.invariant)
                    return

    def _removes(self, remover: OperationRecord, writer: OperationRecord, is_only: bool) -> bool:
        """Return whether a call certainly removed what a writer wrote. A forwarded call may run twice."""
        order = self.case.order
        if remover.kind is OperationKind.DELETE:
            return order.long_before(writer, remover) or order.finished_before(writer, remover)
        if remover.arguments["call"].endswith((".remove", "bitmap.set")) and order.finished_before(writer, remover):
            return True
        return is_only and _found_all(remover) and (not may_be_late(writer) or len(self.case.mints_of(writer)) == 1)

    def _sums(
        self, read: OperationRecord, there: Mapping[Item, Any], seen: set[int], absences: Absences
    ) -> Iterator[Violation]:
        for item, increments in self._increments.items():
            total = _number(there.get(item, 0))
            amounts = {each.number: by for each, by in increments if not is_earlier(read, each)}
            certain = [each for each, _ in increments if each.number in seen]
            certain = [each for each in certain if not self._may_be_removed(item, each, read)]
            if total in _totals(amounts, certain):
                continue
            reasons = [self._why_gone(each, absences, is_sum=True) for each in certain]
            left = [each for each, reason in zip(certain, reasons, strict=True) if not reason]
            reason = next(filter(None, reversed(reasons)), None)
            if not exempt(self.invariant, reason, total in _totals(amounts, left)):
                text = f"shows {item!r} as {total}, which the increments do not add up to"
                yield _violation(read, text, *left, invariant=self.invariant)


def _totals(amounts: Mapping[int, int], certain: Iterable[OperationRecord]) -> set[int]:
    """Return every sum of the certain increments and some of the others."""
    numbers = {each.number for each in certain}
    totals = {sum(amounts[number] for number in numbers)}
    for number in amounts.keys() - numbers:
        totals |= {each + amounts[number] for each in totals}
    return totals


def _number(value: Any) -> int:
    if type(value) is tuple:
        flags, payload = value
        return -1 if flags & RAW else int(msgpack.unpackb(payload))
    return int(value)


def _found_all(remover: OperationRecord) -> bool:
    """Return whether a call says that each item that it names was there."""
    call, given = remover.arguments["call"], remover.arguments["given"]
    if call == "list.remove":
        return bool(remover.result)
    return not call.endswith(".remove") or remover.result == len(given[0])


def _partial_replicas(evidence: Evidence) -> Iterator[Violation]:
    for event in evidence.store_events:
        is_delta = not event.place and event.after is not None and is_partial(event.after)
        if is_delta and (event.before is None or not is_partial(event.before)):
            yield Violation("I5", event.key, f"{event.node_id} holds a delta without its collection", (event.sequence,))


def _changed_ttls(case: Case) -> Iterator[Violation]:
    for (key, dot), mint in case.ledger.mints.items():
        expiries = _replaced_expiries_ms(mint)
        longest_ms = 0 if 0 in expiries else max(expiries, default=0)
        if not expiries or mint.version.expire_ms == longest_ms:
            continue
        at = mint.event.sequence
        touches = (each for each in case.operations.get(key, ()) if each.kind is OperationKind.TOUCH)
        if not any(
            each.call_sequence < at and (may_be_late(each) or at < (each.return_sequence or 0)) for each in touches
        ):
            text = f"{dot} expires at {mint.version.expire_ms} instead of {longest_ms}, without a touch"
            yield Violation("I5", key, text, (at,))


def _replaced_expiries_ms(mint: Mint) -> list[int]:
    """Return the expiries from the latest TTL change among the versions that a write to a collection replaced."""
    event = mint.event
    if mint.version.kind != COLLECTION or event.before is None:
        return []
    before = decode_collection(event.before)
    versions = before.state.dots.values()
    types = {(each.kind, each.payload[-1:]) for each in versions}
    if is_empty(before) or types != {(COLLECTION, mint.version.payload[-1:])}:
        return []  # with another type or a tombstone beside it, nothing may have been visible
    live = [each for each in versions if not 0 < each.expire_ms <= event.hybrid_ms]
    return [each.expire_ms for each in live if each.ttl_time == max(other.ttl_time for other in live)]


def _violation(read: OperationRecord, text: str, *others: OperationRecord, invariant: str = "I5") -> Violation:
    sequences = (*(each.call_sequence for each in others), read.call_sequence, read.return_sequence or 0)
    return Violation(invariant, read.key, f"{named(read)} {text}", sequences)
