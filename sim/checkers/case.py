"""What several checkers need to know about one run, derived once.

Every write has a value of its own, so its payload identifies its version. The versions of other operations are those
minted between their call and their return.
"""

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager
from functools import cached_property
from math import inf

import attrs
import msgpack

from dynacache.common.versioning.actors import Dot
from dynacache.common.versioning.attachments import ANY_TAG, tags_of, value_start
from dynacache.common.versioning.kernel import (
    COLLECTION,
    COMPRESSED,
    COUNTER,
    EXPIRED,
    RAW,
    REGISTER,
    TOMBSTONE,
    Version,
)
from dynacache.core.versioning.invalidation_rules import oldest_of
from dynacache.types import Level

from ..recording.evidence import Evidence
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreCause, StoreEvent
from ..recording.ledger import Ledger, Mint, dots_of
from ..recording.states import decode
from ..scenario.frames import unframed
from ..scenario.node_config import config
from .conditions import EXITS, Conditions
from .evictions import Evictions
from .exemptions import Exemption
from .invalidations import Invalidations, clock_doubt_s, concerns, lost_unsynced, lost_while_spreading
from .last_writes import LastWrites
from .lost_hints import lost_hints
from .memory_losses import MemoryLosses
from .ordering import Ordering, is_earlier, may_be_late
from .shares import Faults, examining
from .sloppy_invalidations import may_miss

SETTERS = frozenset({
    OperationKind.SET, OperationKind.SET_IF_ABSENT, OperationKind.SET_IF_PRESENT, OperationKind.SET_IF_VERSION,
    OperationKind.GET_AND_SET, OperationKind.FILL,
})  # fmt: skip
"""Operations that write a value."""

DELETERS = frozenset({OperationKind.DELETE, OperationKind.DELETE_IF_VERSION, OperationKind.INVALIDATE_VERSION})
"""Operations that delete one."""

_MINTED_KINDS = {OperationKind.INCREMENT: (COUNTER,)} | dict.fromkeys(DELETERS, (TOMBSTONE,))


@attrs.define(eq=False)
class Case:
    """One run, indexed for the checkers."""

    evidence: Evidence
    ledger: Ledger
    conditions: Conditions
    order: Ordering
    losses: MemoryLosses
    lost_hints: Mapping[bytes, frozenset[Dot]]
    invalidations: Invalidations
    last_writes: LastWrites
    operations: dict[bytes, list[OperationRecord]] = attrs.field(factory=dict)
    """By key, in the order of their calls, without those that definitely failed."""
    writers: dict[tuple[bytes, bytes], OperationRecord] = attrs.field(factory=dict)
    """By key and value."""
    _by_value: dict[tuple[bytes, bytes], list[Mint]] = attrs.field(factory=dict)
    _events: dict[bytes, list[StoreEvent]] = attrs.field(factory=dict)

    @classmethod
    def of(cls, evidence: Evidence) -> "Case":
        """Return the case of this evidence. The last one is cached."""
        if not _last or _last[0].evidence is not evidence:
            _last[:] = [cls._make(evidence)]
        return _last[0]

    @classmethod
    def _make(cls, evidence: Evidence) -> "Case":
        ledger, conditions = Ledger.of(evidence.store_events), Conditions.of(evidence)
        case = cls(
            evidence, ledger, conditions, Ordering.of(evidence, conditions), MemoryLosses.of(evidence, ledger),
            lost_hints(evidence), Invalidations.of(evidence), LastWrites.of(evidence, ledger),
        )  # fmt: skip
        for each in sorted(evidence.history, key=lambda each: each.call_sequence):
            if each.outcome is not Outcome.FAILED:
                case.operations.setdefault(each.key, []).append(each)
                if each.kind in SETTERS:
                    case.writers[each.key, each.arguments["value"]] = each
        for mint in ledger.mints.values():
            if (value := value_of(mint.version)) is not None:
                case._by_value.setdefault((mint.event.key, value), []).append(mint)
        for event in evidence.store_events:
            case._events.setdefault(event.key, []).append(event)
        return case

    @cached_property
    def end_ms(self) -> int:
        """The latest hybrid clock at the end."""
        return max((snapshot.hybrid_ms for snapshot in self.evidence.snapshots.values()), default=0)

    @cached_property
    def surviving(self) -> dict[bytes, dict[Dot, Version]]:
        """The versions that any store or hint holds at the end."""
        surviving: dict[bytes, dict[Dot, Version]] = {}
        for snapshot in self.evidence.snapshots.values():
            for key, record in (*snapshot.records.items(), *(hint[1:] for hint in snapshot.hints)):
                surviving.setdefault(key, {}).update(decode(record).dots)
        return surviving

    @cached_property
    def evictions(self) -> Evictions:
        """The evictions that a lack of memory explains."""
        return Evictions.of(self.evidence)

    def examining(
        self, invariant: str, operation: OperationRecord, exclusion: Exemption | None = None
    ) -> AbstractContextManager[None]:
        """Count an operation in an invariant's share. It is checked unless it is excluded or gets an exemption."""
        return examining(invariant, self.faults_of(operation), exclusion)

    def faults_of(self, operation: OperationRecord) -> Faults:
        """Return how many faults an operation met."""
        return self.order.single_faults.count(operation.call_s, operation.return_s or operation.call_s, operation.key)

    def events_of(self, key: bytes) -> list[StoreEvent]:
        """Return every change of a key in any store or hint, in order."""
        return self._events.get(key, [])

    def held_at(self, key: bytes, sequence: int) -> dict[str, bytes]:
        """Return the records of a key at a moment, by node."""
        held = {each.node_id: each.after for each in self.events_of(key) if each.sequence < sequence and not each.place}
        return {node_id: record for node_id, record in held.items() if record is not None}

    def owners_at(self, key: bytes, sequence: int) -> set[str]:
        """Return the owners of a key by the member table that was adopted last before a moment."""
        tables, partition = self.evidence.tables, self.evidence.partitions.get(key)
        position = bisect_left(tables, sequence, key=lambda each: each.sequence)
        if partition is None or not position:
            return set(self.evidence.owners.get(key, ()))
        return {owner for owners in tables[position - 1].owners[partition : partition + 1] for owner in owners}

    def is_serving(self, node_id: str, begin: int, end: int) -> bool:
        """Return whether a node served from one moment to another."""
        kinds = {"serving", "stopping", *EXITS}
        events = [e for e in self.evidence.machines if e.node_id == node_id and e.kind in kinds and e.sequence < end]
        return bool(events) and events[-1].kind == "serving" and events[-1].sequence < begin

    def mints_of(self, operation: OperationRecord) -> list[Mint]:
        """Return the versions that an operation minted, or may have minted."""
        if operation.kind in SETTERS:
            return self.minted_value(operation.key, operation.arguments.get("value", b""))
        kinds = _MINTED_KINDS.get(operation.kind, (TOMBSTONE, REGISTER, COUNTER, COLLECTION))
        until = (operation.return_sequence if operation.outcome is Outcome.OK else None) or inf
        mints = (self.ledger.mints[operation.key, dot] for dot in self.ledger.dots(operation.key))
        return [
            each
            for each in mints
            if operation.call_sequence < each.event.sequence < until and each.version.kind in kinds
        ]

    def is_touching(self, mint: Mint) -> bool:
        """Return whether a touch may have minted a version: one that shortens a TTL writes the value again."""
        return any(
            operation.kind is OperationKind.TOUCH
            and operation.call_sequence < mint.event.sequence
            and (may_be_late(operation) or mint.event.sequence < (operation.return_sequence or 0))
            for operation in self.operations.get(mint.event.key, ())
        )

    def minted_value(self, key: bytes, value: bytes) -> list[Mint]:
        """Return the versions of a key that have this value."""
        return self._by_value.get((key, value), [])

    def acknowledged(self, least_level: int = Level.QUORUM) -> list[tuple[OperationRecord, list[Mint]]]:
        """Return the sets and deletes that were acknowledged at this level or above, with their versions."""
        return [
            (operation, self.mints_of(operation))
            for operation in self.evidence.history
            if operation.outcome is Outcome.OK and operation.level >= least_level and self.applied(operation)
        ]

    def applied(self, operation: OperationRecord) -> bool:
        """Return whether an operation that succeeded wrote a value or deleted one."""
        if operation.kind in (OperationKind.SET, OperationKind.GET_AND_SET):
            return True
        return operation.kind in SETTERS | DELETERS and operation.result is True

    def forgotten(self, write: OperationRecord, read: OperationRecord) -> Exemption | None:
        """Return why the fault model no longer protected a write when a read returned."""
        key = write.key
        if not (self.losses.concern(key) or key in self.lost_hints or self._stale_s):
            return None
        until = read.return_sequence or inf
        touches = self.losses.of_touch(write) if write.kind is OperationKind.TOUCH else ()
        if any(losses and losses[-1].sequence < until for losses in touches):
            return Exemption.MEMORY_LOST
        return next(filter(None, (self.unprotected(key, mint.dot, until) for mint in self.mints_of(write))), None)

    def unprotected(self, key: bytes, dot: Dot, until: float = inf) -> Exemption | None:
        """Return why the fault model no longer protected a version, or its successors, by some moment."""
        losses = self.losses.exceeded_by(key, dot)
        if losses and losses[-1].sequence < until:
            return Exemption.MEMORY_LOST
        lost = self.lost_hints.get(key, frozenset())
        line = {dot, *self.ledger.successors(key, dot)} if lost or self._stale_s else set()
        if not lost.isdisjoint(line):
            return Exemption.HINT_LOST
        return Exemption.LONG_ABSENCE if any(self._reaped_while_all_were_stale(key, each) for each in line) else None

    @cached_property
    def _stale_s(self) -> list[tuple[float, str]]:
        return [(at_s, node_id) for at_s, node_id, name, _ in self.evidence.notes if name == "copy.stale"]

    def _reaped_while_all_were_stale(self, key: bytes, dot: Dot) -> bool:
        """Return whether a tombstone was reaped before it reached a stale owner, and the rest went stale or down."""
        if (key, dot) not in self.ledger.mints or not self.ledger.left_by(key, dot, StoreCause.REAP):
            return False
        minted_s, changes = self.ledger.mints[key, dot].event.at_s, self.ledger.departures[key, dot]
        reaped_s = min(each.event.at_s for each in changes if each.event.cause is StoreCause.REAP)
        next_s = next((each.at_s for each in self.events_of(key) if each.at_s > reaped_s and each.after), reaped_s)
        stale = {node_id for at_s, node_id in self._stale_s if minted_s < at_s < next_s}
        warmed = (note for note in self.evidence.notes if note[2] == "memory.complete" and note[0] > reaped_s)
        # A replica that is warming all that time is never marked stale.
        stale |= {node_id for at_s, node_id, _, fields in warmed if at_s - fields["seconds"] < minted_s}
        down = {e.node_id for e in self.evidence.machines if e.kind in EXITS and minted_s < e.at_s < next_s}
        owners, holders = set(self.evidence.owners.get(key, ())), {each.event.node_id for each in changes}
        # An owner that got the tombstone only after the key had returned elsewhere had missed it too.
        holders &= {each.node_id for each in self.events_of(key) if minted_s <= each.at_s <= next_s}
        if owners <= stale | down and not (owners - holders).isdisjoint(stale):
            return True
        return self._was_refilled_from_stale(key, dot, down)

    def _was_refilled_from_stale(self, key: bytes, dot: Dot, down: set[str]) -> bool:
        """Return whether a new owner got a key without its tombstone, after all former owners went stale or down."""
        minted_s = self.ledger.mints[key, dot].event.at_s
        stored = [each for each in self.events_of(key) if each.after and not each.place]
        former = {each.node_id for each in stored if each.at_s <= minted_s or dot in dots_of(each.after)}
        refill = next((each for each in stored if each.node_id not in former), None)
        if refill is None or len(former) < len(self.evidence.owners.get(key, ())):
            return False
        stale = {node_id for at_s, node_id in self._stale_s if minted_s < at_s < refill.at_s}
        return bool(stale) and former <= stale | down

    def invalidated(self, key: bytes, dot: Dot, version: Version | None = None, *, kept: bool = False) -> bool:
        """Return whether an epoch covers a version, as minted or as given. ``kept`` ignores epochs that were lost."""
        mint = self.ledger.mints.get((key, dot))
        form = version if version is not None else mint.version if mint is not None else None
        if form is None or not self.invalidations.epochs:
            return False
        return self.invalidations.ends(key, oldest_of(form), self.tags(key, dot, form), kept=kept)

    def tags(self, key: bytes, dot: Dot, form: Version) -> tuple[bytes, ...]:
        """Return the tags whose invalidation concerns a form of a version."""
        if form.kind not in (COUNTER, COLLECTION):
            mint = self.ledger.mints.get((key, dot))
            return self.invalidations.tags_of(None if mint is None else value_of(mint.version))
        tags = tags_of(form.flags, form.payload)  # no single writer gave them all
        return self.invalidations.all_tags() if ANY_TAG in tags else tags

    def expired(self, key: bytes, dot: Dot) -> bool:
        """Return whether a version's longest TTL had run out when the run ended."""
        return 0 < self.ledger.longest_expiry_ms.get((key, dot), 0) <= self.end_ms

    def expiries_s(self, key: bytes, dots: Iterable[Dot] | None = None) -> list[float]:
        """Return every expiry that these versions of a key, or any, were given, in the simulator's time."""
        return [
            (event := self.ledger.mints[key, dot].event).at_s + (expiry_ms - event.hybrid_ms) / 1000
            for dot in (self.ledger.dots(key) if dots is None else dots)
            for expiry_ms in self.ledger.expiries_ms[key, dot]
            if expiry_ms
        ]

    def evicted(self, key: bytes, dot: Dot) -> bool:
        """Return whether a lack of memory explains why a store evicted a version, or why its holder dropped it."""
        departures = [change.event for change in self.ledger.departures.get((key, dot), ())]
        explained = {event.sequence for event in self.evictions.explained(key)}
        if any(event.sequence in explained for event in departures):
            return True
        dropped = any(
            event.cause is StoreCause.DISCARD or (event.cause is StoreCause.REMOVE and event.after is None)
            for event in departures
        )
        if not dropped:
            return False
        time = self.ledger.mints[key, dot].version.time
        if any(event.cause is StoreCause.REAP for event in departures):  # its own reaping shows no lack of memory
            return self.evictions.lacked_room(key, time)
        return self.evictions.hides(key, time)

    def why_held(self, key: bytes, written_s: float, tags: tuple[bytes, ...]) -> Exemption | None:
        """Return why every invalidation of a value or member may have been lost before it reached a replica."""
        evidence = self.evidence
        covering = [
            each
            for each in self.invalidations.operations
            if each.outcome is not Outcome.FAILED and concerns(each, key, tags) and (each.return_s or inf) >= written_s
        ]
        acknowledged = [each for each in covering if each.outcome is Outcome.OK]
        if acknowledged:
            return Exemption.MEMORY_LOST if all(lost_while_spreading(evidence, each) for each in acknowledged) else None
        grace_s = config(evidence.options).storage.gc_grace_max_ms / 1000
        healed_s = max(evidence.faults_end_s, evidence.linked_s)
        has_lapsed = covering and all(each.call_s + grace_s < healed_s for each in covering)
        return Exemption.LONG_ABSENCE if has_lapsed else None

    def is_under_lapsed_invalidation(self, key: bytes, dot: Dot) -> bool:
        """Return whether only unacknowledged invalidations cover a version, and faults outlasted their grace period."""
        mint = self.ledger.mints.get((key, dot))
        reason = mint and self.why_held(key, mint.event.at_s, self.tags(key, dot, mint.version))
        return reason is Exemption.LONG_ABSENCE

    def why_survived(
        self, invalidation: OperationRecord, writer: OperationRecord, read: OperationRecord
    ) -> Exemption | None:
        """Return why a read may miss an invalidation, or that could not estimate the clock that dated a write."""
        if may_miss(self.evidence, self.conditions, read, invalidation):
            return Exemption.SLOPPY_INVALIDATION
        if lost_while_spreading(self.evidence, invalidation) or lost_unsynced(self.evidence, invalidation):
            return Exemption.MEMORY_LOST
        if any(self.conditions.wrong_clock(each.call_s, each.return_s) for each in (writer, invalidation)):
            return Exemption.WRONG_CLOCK
        if writer.outcome is Outcome.OK and writer.level >= Level.QUORUM and is_earlier(writer, invalidation):
            return None
        age_s = invalidation.call_s - max((mint.event.at_s for mint in self.mints_of(writer)), default=-inf)
        return Exemption.UNMEASURED_CLOCK if max(0.0, age_s) < clock_doubt_s(self.evidence, invalidation) else None


def value_of(version: Version) -> bytes | None:
    """Return the bytes that a reader of a version gets, or None."""
    if version.kind != REGISTER or version.flags & EXPIRED:
        return None
    payload = version.payload[value_start(version.flags, version.payload, 0) :]
    if version.flags & COMPRESSED:
        payload = unframed(payload)
    if version.flags & RAW:
        return payload
    try:
        value = msgpack.unpackb(payload)
    except (ValueError, msgpack.UnpackException):
        return None
    return value if isinstance(value, bytes) else None


_last: list[Case] = []
