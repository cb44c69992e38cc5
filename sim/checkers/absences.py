"""Why a read may lack a write that it is guaranteed to observe.

Expiry and invalidation count only if a client asked for them. Eviction counts only between the write and the read,
and only if a lack of memory explains it (``evictions``). None of these lets an older value return.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from math import inf

import attrs

from ..recording.history import OperationKind, OperationRecord, Outcome
from ..recording.ledger import dots_of
from .case import Case
from .exemptions import Exemption
from .invalidations import concerns, namespace_of
from .ordering import is_earlier, may_be_late
from .ttl_changes import TtlChanges, changes_ttl


@attrs.define
class Absences:
    """The reasons that apply to one read."""

    case: Case
    read: OperationRecord
    writes: Sequence[OperationRecord]
    """All that may have set the key's TTL."""

    def reason(self, write: OperationRecord, tags: Sequence[bytes] = (), *, is_sum: bool = False) -> Exemption | None:
        """Return why the effect of a write with these tags may be gone. ``is_sum``: it is added to earlier ones."""
        for reason, until_s in self._removals:
            if write.call_s <= until_s:
                return reason
        if self._may_be_invalidated(write, (*tags, *write.arguments.get("tags", ())), is_sum):
            return Exemption.INVALIDATION
        if write.kind is OperationKind.FILL and self._lost_to_an_evicted_value(write):
            return Exemption.EVICTION
        return self.case.forgotten(write, self.read)

    def _lost_to_an_evicted_value(self, fill: OperationRecord) -> bool:
        """A fill follows a miss. If eviction caused that, the fill loses to the value that another replica kept."""
        events = [each for each in self.case.events_of(fill.key) if each.sequence < (self.read.return_sequence or 0)]
        evictions = (each for each in self.case.evictions.explained(fill.key) if each.sequence < fill.call_sequence)
        evicted = {dot for each in evictions for dot in dots_of(each.before)}
        filled = {mint.dot for mint in self.case.mints_of(fill)}
        held = (dots_of(each.after) for each in events)
        return any(not evicted.isdisjoint(dots) and not filled.isdisjoint(dots) for dots in held)

    @cached_property
    def _removals(self) -> list[tuple[Exemption, float]]:
        """What may have removed the whole key, each with the time up to which it affects writes."""
        case, key, end = self.case, self.read.key, self.read.return_sequence or 0
        held = case.held_at(key, self.read.call_sequence)
        may_abstain = not held.keys() >= case.owners_at(key, self.read.call_sequence)
        forgotten_s = case.evictions.forgotten_until_s(key, end) + case.conditions.skew_s
        return [
            (Exemption.EXPIRY, max(self._expiries_s(), default=-inf)),
            (Exemption.EVICTION, case.evictions.last_s(key, end)),
            (Exemption.WATERMARK, forgotten_s if may_abstain else -inf),
            (Exemption.WRONG_CLOCK, max(self._early_expiries_s(), default=-inf)),
        ]

    def _expiries_s(self) -> Iterator[float]:
        """Yield the latest time of each expiry that may have come before the read returned."""
        skew_s, end_s = self.case.conditions.skew_s, self.read.return_s or 0.0
        for each in self.writes:
            ttl_s = each.arguments.get("ttl_s")
            if not ttl_s or each.call_s + ttl_s > self._ttl_replaced_s(each) + skew_s:
                continue
            if not (changes_ttl(each) and self._ttl_changes.replace_in_time(each)):
                yield inf if may_be_late(each) else (each.return_s or 0.0) + ttl_s + skew_s
        if any(map(self._gives_ttl, self.case.operations.get(b"", ()))):
            yield from (at_s + skew_s for at_s in self.case.expiries_s(self.read.key) if at_s <= end_s + skew_s)

    @cached_property
    def _ttl_changes(self) -> TtlChanges:
        return TtlChanges.before(self.case, self.read)

    def _early_expiries_s(self) -> Iterator[float]:
        """Yield the times up to which a wrong clock may have expired the key."""
        end_s = self.read.return_s or 0.0
        for from_s, until_s, fault in self.case.conditions.faults:
            if fault.kind == "clock_wrong" and from_s <= end_s:
                last_s = until_s + abs(fault.arguments["offset_ms"]) / 1000
                if any(from_s - (last_s - until_s) <= at_s <= last_s for at_s in self.case.expiries_s(self.read.key)):
                    yield until_s

    def _gives_ttl(self, operation: OperationRecord) -> bool:
        settings = operation.arguments.get("settings", {})
        is_here = operation.arguments.get("namespace", b"") == namespace_of(self.read.key)[0]
        return is_here and any(settings.get(name) for name in ("default_ttl_ms", "maximum_ttl_ms"))

    def _ttl_replaced_s(self, write: OperationRecord) -> float:
        """Return when a touch replaced the TTL that a write set; if none did, when the read returned."""
        order = self.case.order
        touches = (each for each in self.writes if each.kind is OperationKind.TOUCH and each.result is True)
        touches = (each for each in touches if not self.case.forgotten(each, self.read))
        between = (each for each in touches if order.finished_before(write, each) and order.precedes(each, self.read))
        return next(between, self.read).return_s or 0.0

    def _may_be_invalidated(self, write: OperationRecord, tags: tuple[bytes, ...], is_sum: bool) -> bool:
        """A node that has not heard of an invalidation may still add to a sum that it covers."""
        invalidations, conditions = self.case.invalidations, self.case.conditions
        for each in invalidations.operations:
            if each.outcome is Outcome.FAILED or is_earlier(self.read, each) or not concerns(each, write.key, tags):
                continue
            if write.call_s <= invalidations.settled_s[each.number]:
                return True
            if (
                is_sum
                and conditions.active(each.call_s, each.return_s)
                and conditions.active(write.call_s, write.call_s)
            ):
                return True
        return False
