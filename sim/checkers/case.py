"""What several judges need of one run: its ledger, and which operation minted which version.

What: ``Case.of`` derives both once for each evidence. ``accounted`` follows the chain of a version to a lawful end:
it lives, it expired, it was evicted, its tombstone was reaped, or a version that superseded it is accounted for.

Invariant: where the fault model does not protect a version (too many memories lost, a lost hint that was counted and
noted), ``accounted`` says so, and nobody is accused. A loss that was noted excuses what that hint held, and no more.

Why operations are found by value: every write of a value writes a value of its own, so its payload names it; a delete
is found among the tombstones that were minted between its call and its return.
"""

from collections.abc import Mapping

import attrs
import msgpack

from dynacache.types import Level
from dynacache.versioning import packed
from dynacache.versioning.actors import Dot
from dynacache.versioning.attachments import ANY_TAG, tags_of, value_start
from dynacache.versioning.collected import Collection, opened
from dynacache.versioning.fates import oldest_of
from dynacache.versioning.kernel import COLLECTION, COMPRESSED, COUNTER, EXPIRED, RAW, REGISTER, TOMBSTONE, Version
from dynacache.versioning.layout import decode

from ..options import write_quorum
from ..recording.evidence import Evidence
from ..recording.history import OperationKind, OperationRecord, Outcome, StoreCause, StoreEvent
from ..recording.ledger import Ledger, Mint, dots_of
from ..scenario.frames import unframed
from ..scenario.node_config import config
from .invalidations import Invalidations, concerns, namespace_of
from .last_writes import LastWrites
from .lost_hints import lost_hints
from .memory_losses import MemoryLosses, was_told, with_removals_as_losses

__all__ = ["DELETERS", "SETTERS", "Case", "value_of"]

SETTERS = frozenset({
    OperationKind.SET, OperationKind.SET_IF_ABSENT, OperationKind.SET_IF_PRESENT, OperationKind.SET_IF_VERSION,
    OperationKind.GET_AND_SET, OperationKind.FILL,
})  # fmt: skip
"""Operations that write a value."""

DELETERS = frozenset({OperationKind.DELETE, OperationKind.DELETE_IF_VERSION, OperationKind.INVALIDATE_VERSION})
"""Operations that delete one."""


@attrs.define(eq=False)
class Case:
    """One run, prepared for its judges."""

    evidence: Evidence
    ledger: Ledger
    end_ms: int
    """The latest hybrid clock at the end."""
    living: dict[bytes, dict[Dot, Version]]
    """What lives anywhere at the end, hints included."""
    lost_hints: Mapping[bytes, frozenset[Dot]]
    """What went with hints whose loss was told."""
    losses: MemoryLosses
    invalidations: Invalidations
    last_writes: LastWrites
    fills: dict[bytes, int]
    """When the fill that brought a value had its token."""
    _by_value: dict[tuple[bytes, bytes], list[Mint]] = attrs.field(factory=dict)
    _accounted: dict[bytes, dict[Dot, bool]] = attrs.field(factory=dict)
    _evicted_times: dict[bytes, frozenset[int]] | None = None
    _events: dict[bytes, list[StoreEvent]] = attrs.field(factory=dict)
    _collections: dict[bytes, Collection] = attrs.field(factory=dict)

    @classmethod
    def of(cls, evidence: Evidence) -> "Case":
        """Return the case of this evidence; the last one is remembered."""
        if not _last or _last[0].evidence is not evidence:
            _last[:] = [cls._make(evidence)]
        return _last[0]

    @classmethod
    def _make(cls, evidence: Evidence) -> "Case":
        ledger = Ledger.of(evidence.store_events)
        end_ms = max((snapshot.hybrid_ms for snapshot in evidence.snapshots.values()), default=0)
        living: dict[bytes, dict[Dot, Version]] = {}
        for snapshot in evidence.snapshots.values():
            for key, record in snapshot.records.items():
                living.setdefault(key, {}).update(decode(record).dots)
            for _, key, record in snapshot.hints:
                living.setdefault(key, {}).update(decode(record).dots)
        losses = MemoryLosses.of(
            ledger,
            with_removals_as_losses(evidence),
            lambda key: write_quorum(evidence.options, namespace_of(key)[0].decode()),
            evidence.tables,
            evidence.partitions,
        )
        fills = {
            record.arguments["value"]: record.metadata["token_sequence"]
            for record in evidence.history
            if record.kind is OperationKind.FILL
        }
        given = (lost_hints(evidence), losses, Invalidations.of(evidence), LastWrites.of(evidence, ledger), fills)
        case = cls(evidence, ledger, end_ms, living, *given)
        for mint in ledger.mints.values():
            value = value_of(mint.version)
            if value is not None:
                case._by_value.setdefault((mint.event.key, value), []).append(mint)
        return case

    def events_of(self, key: bytes) -> list[StoreEvent]:
        """Return all that stores did with a key, in order."""
        if not self._events:
            for event in self.evidence.store_events:
                self._events.setdefault(event.key, []).append(event)
        return self._events.get(key, [])

    def collection(self, record: bytes) -> Collection:
        """Return a record taken apart, each once."""
        known = self._collections.get(record)
        if known is None:
            known = self._collections[record] = opened(record)
        return known

    def mints_of(self, operation: OperationRecord) -> list[Mint]:
        """Return the versions that an operation minted, or may have minted."""
        if operation.kind in SETTERS:
            return self._by_value.get((operation.key, operation.arguments.get("value", b"")), [])
        kind = TOMBSTONE if operation.kind in DELETERS else COUNTER
        until = operation.return_sequence
        mints = [self.ledger.mints[operation.key, dot] for dot in self.ledger.dots(operation.key)]
        return [
            mint
            for mint in mints
            if mint.version.kind == kind
            and mint.event.sequence > operation.call_sequence
            and (until is None or mint.event.sequence < until)
        ]

    def minted_value(self, key: bytes, value: bytes) -> list[Mint]:
        """Return the versions of a key that carry this value."""
        return self._by_value.get((key, value), [])

    def acknowledged(self, least_level: int = Level.QUORUM) -> list[tuple[OperationRecord, list[Mint]]]:
        """Return the writes that were acknowledged at this level or above, with what they minted."""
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

    def unprotected(self, key: bytes, dot: Dot) -> bool:
        """Return whether more memories lost this version than the fault model allows, or its hint was lost aloud."""
        if self.losses.exceeded_by(key, dot):
            return True
        # A successor had taken the version's place, and was what should have been remembered.
        lost, line = self.lost_hints.get(key, ()), (dot, *self.ledger.successors(key, dot))
        return any(each in lost or self._reaped_while_all_were_stale(key, each) for each in line)

    def _reaped_while_all_were_stale(self, key: bytes, dot: Dot) -> bool:
        """Return whether a tombstone was reaped before it reached some owner, and every owner had gone stale."""
        if (key, dot) not in self.ledger.mints or not self.ledger.left_by(key, dot, StoreCause.REAP):
            return False
        evidence, minted_s = self.evidence, self.ledger.mints[key, dot].event.at_s
        changes = self.ledger.departures[key, dot]
        reaped_s = min(each.event.at_s for each in changes if each.event.cause is StoreCause.REAP)
        stale = {node for at_s, node, name, _ in evidence.notes if name == "copy.stale" and minted_s < at_s < reaped_s}
        owners, holders = set(evidence.owners.get(key, ())), {each.event.node_id for each in changes}
        return owners <= stale and not owners <= holders

    def untold(self, key: bytes, dot: Dot) -> tuple[StoreEvent, ...]:
        """Return the losses of memory that alone excuse a version's end and that no node spoke of."""
        losses = self.losses.exceeded_by(key, dot)
        if not losses or self.ledger.successors(key, dot) or was_told(self.evidence, key, losses):
            return ()
        lawful = dot in self.living.get(key, {}) or self.expired(key, dot) or self.evicted(key, dot)
        lawful = lawful or self.invalidated(key, dot)
        return () if lawful or self.ledger.left_by(key, dot, StoreCause.REAP) else losses

    def invalidated(self, key: bytes, dot: Dot, version: Version | None = None, *, kept: bool = False) -> bool:
        """Return whether some epoch that any node knew ends this version (as it was minted, or in this form); ``kept``:
        whether one does that was not lost with all who knew it."""
        if not self.invalidations.epochs:
            return False
        mint = self.ledger.mints.get((key, dot))
        form = version if version is not None else mint.version if mint is not None else None
        if form is None:
            return False
        tags = self.invalidations.tags_of(None if mint is None else value_of(mint.version))
        if form.kind in (COUNTER, COLLECTION):
            tags = tags_of(form.flags, form.payload)  # of several writers, none of whom gave all
            if ANY_TAG in tags:
                (tags,) = self.invalidations.all_tags()
        return self.invalidations.ends(key, oldest_of(form), tags, kept=kept)

    def crossed_by_touch(self, key: bytes, dot: Dot, successor: Dot) -> bool:
        """Return whether a touch ran concurrently with the write that superseded a version, and made it outlive that
        write. The writer could not know that its own expiry would have to leave a tombstone."""
        ledger, window_s = self.ledger, self.evidence.options.client_timeout_s
        written_s = ledger.mints[key, successor].event.at_s
        if not any(abs(touch.at_s - written_s) <= window_s for touch in ledger.touched.get((key, dot), ())):
            return False
        followers = (successor, *ledger.successors(key, successor))
        return any(0 < ledger.life_ms[key, each] < ledger.life_ms[key, dot] for each in followers)

    def expired(self, key: bytes, dot: Dot) -> bool:
        """Return whether a version's longest life was over when the run ended."""
        return 0 < self.ledger.life_ms.get((key, dot), 0) <= self.end_ms

    def evicted(self, key: bytes, dot: Dot) -> bool:
        """Return whether some place evicted this version; or a full store was to take it and only remembered it, or had
        no room even for that, which it tells as an eviction too, and who held it dropped it for that one: as a stale
        copy does (seeds 932 and 2100), or an owner that handed its place over (seed 3266)."""
        if self.ledger.left_by(key, dot, StoreCause.EVICT) > 0:
            return True
        dropped = any(
            change.event.cause is StoreCause.DISCARD
            or (change.event.cause is StoreCause.REMOVE and change.event.after is None)
            for change in self.ledger.departures.get((key, dot), ())
        )
        return dropped and (self._left_out(key, dot) or self._below_watermark(key, dot))

    def _below_watermark(self, key: bytes, dot: Dot) -> bool:
        """Return whether an owner may have declined this version as one that it could have evicted."""
        time, partition = self.ledger.mints[key, dot].version.time, self.evidence.partitions.get(key, -1)
        return any(time >> 16 << 16 <= each.watermarks.get(partition, 0) for each in self.evidence.snapshots.values())

    def _left_out(self, key: bytes, dot: Dot) -> bool:
        """Return whether a full store was to take a record with this version, and kept no more than its time."""
        times = self.evidence.witnessed.get(key)
        return times is not None and any(
            event.after is not None and not times.isdisjoint(_listed_times(event.after)) and dot in dots_of(event.after)
            for event in self.events_of(key)
        )

    def evicted_times(self, key: bytes) -> frozenset[int]:
        """Return the hybrid times of all versions of a key that some store evicted, or was too full to take."""
        if self._evicted_times is None:
            times = {key: set(found) for key, found in self.evidence.witnessed.items()}
            for event in self.evidence.store_events:
                if event.cause is StoreCause.EVICT and event.before is not None and not event.place:
                    times.setdefault(event.key, set()).add(_time_of(event.before))
            self._evicted_times = {each: frozenset(found) for each, found in times.items()}
        return self._evicted_times.get(key, frozenset())

    def accounted(self, key: bytes, dot: Dot) -> bool:
        """Return whether a version came to a lawful end, or to none."""
        if key not in self._accounted:
            self._accounted[key] = self._account(key)
        return self._accounted[key].get(dot, False)

    def _account(self, key: bytes) -> dict[Dot, bool]:
        """Judge all versions of a key."""
        judged: dict[Dot, bool] = {}
        for each in reversed(self.ledger.dots(key)):  # whoever supersedes is minted later, so the last is judged first
            successors = self.ledger.superseders.get((key, each), [])
            judged[each] = self.ends(key, each) or any(judged.get(other, False) for other in successors)
        # Who won over a concurrent version may have been minted before it.
        left = {
            each: (*self.ledger.superseders.get((key, each), ()), *self.last_writes.winners(key, each))
            for each, accounted in judged.items()
            if not accounted
        }
        while found := [each for each, others in left.items() if any(judged.get(other, False) for other in others)]:
            for each in found:
                judged[each] = True
                del left[each]
        return judged

    def ends(self, key: bytes, dot: Dot) -> bool:
        """Return whether a version lives, or went for a lawful reason other than being superseded."""
        if dot in self.living.get(key, {}) or self.expired(key, dot) or self.evicted(key, dot):
            return True
        if self.invalidated(key, dot):
            return True
        is_tombstone = self.ledger.mints[key, dot].version.kind == TOMBSTONE
        causes = (StoreCause.REAP, StoreCause.DISCARD) if is_tombstone else (StoreCause.REAP,)  # both for its age
        return any(self.ledger.left_by(key, dot, cause) for cause in causes) or self.unprotected(key, dot)

    def is_under_lapsed_invalidation(self, key: bytes, dot: Dot) -> bool:
        """Return whether only unacknowledged invalidations cover a version, and faults outlasted their grace period."""
        mint, evidence = self.ledger.mints.get((key, dot)), self.evidence
        if mint is None:
            return False
        tags = self.invalidations.tags_of(value_of(mint.version))
        covering = [
            each
            for each in self.invalidations.operations
            if each.outcome is not Outcome.FAILED
            and concerns(each, key, tags)
            and (each.return_s or evidence.end_s) >= mint.event.at_s
        ]
        grace_s = config(evidence.options).storage.gc_grace_max_ms / 1000
        healed_s = max(evidence.faults_end_s, evidence.linked_s)
        return bool(covering) and all(
            each.outcome is Outcome.UNKNOWN and each.call_s + grace_s < healed_s for each in covering
        )


def _time_of(record: bytes) -> int:
    """Return the hybrid time of a record, by which a store remembers it."""
    time: int = packed.HEADER.unpack_from(record)[5]
    return time


def _listed_times(record: bytes) -> tuple[int, int]:
    """Return the times by which a store may be asked to remember a record: its own, and the whole millisecond, which is
    all that owners tell each other when they compare (seed 2100)."""
    time = _time_of(record)
    return time, time >> 16 << 16


def value_of(version: Version) -> bytes | None:
    """Return the bytes that a version's reader gets; None where there are none."""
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
"""The case of the last evidence. One is kept, so that the judges of one run share it."""
