"""Observed parts: a node's stores and services in classes of their own, which tell an ``Observer`` what they do.

What: ``observe`` gives a node's engine, hint store and what else there is to hear a subclass with the same slots, whose
methods call the originals and then tell what changed, and why.

Invariant: the product's code is neither changed nor asked for help, and a run with an observer takes the same steps as
one without. A planted bug that replaces a method of the product stays in force, because the originals are looked up
when they are called.

Why inside the store and not by comparing it after each turn: a turn may change a key twice, and visiting every key
after every turn would cost more than the turn.
"""

from collections.abc import Iterable, Sequence
from typing import Any

from dynacache.coordinator.key_events import KeyEvents
from dynacache.coordinator.replica import Replica
from dynacache.coordinator.shared import Shared
from dynacache.node import Node
from dynacache.node.clock_watch import ClockWatch
from dynacache.repair.hints.store import HintStore
from dynacache.storage.engine import REFUSED, TAKEN, WITNESSED, Engine
from dynacache.storage.eviction.policy import Victim
from dynacache.storage.listing import NEAR_MS
from dynacache.storage.records import deleted_s, is_tombstone, read_times
from dynacache.types import Instant, NodeId
from dynacache.versioning import packed

from ..recording.history import HINT, StoreCause
from .observer import Observer
from .recorder import Recorder

__all__ = ["observe"]

_PLAIN_FIELDS = 7
"""Fields of a WRITE that brings no batch."""


def observe(node_id: str, node: Node, recorder: Recorder) -> Observer:
    """Observe a node from its start on. Call ``lost`` of the result when the process ends."""
    observer = Observer(node_id, node, recorder)
    node.shared.catalogue.listeners.append(observer.catalogued)
    node.shared.__class__ = _shared_class(observer)
    node.engine.__class__ = _engine_class(observer)
    node.hints.__class__ = _hints_class(observer)
    node.observed.key_events.__class__ = _events_class(observer)
    node.replica.__class__ = _replica_class(observer)
    node.quarantine.watch.__class__ = _watch_class(observer)
    return observer


def _engine_class(observer: Observer) -> type[Engine]:
    """Return an engine that tells what comes to it, built on one that tells what leaves it."""

    class ObservedEngine(_leaving_class(observer)):  # type: ignore[misc]
        __slots__ = ()

        def put(self, partition: int, key: bytes, record: bytes) -> None:
            if not self._judging or self.epochs.left(key, record) is record:
                Engine.put(self, partition, key, record)
                return
            # What an epoch ends as it comes is stored for no moment, and has been minted all the same, if it was not
            # refused: of what it leaves there may be too much.
            with observer.unless_refused(key):
                observer.replaced(key, record)
                with observer.during(StoreCause.INVALIDATE):
                    Engine.put(self, partition, key, record)
            observer.changed("", key, self.peek(partition, key), StoreCause.INVALIDATE)

        def merge(self, partition: int, key: bytes, incoming: bytes, now_ms: int) -> bytes | None:
            with observer.merging(key):
                return Engine.merge(self, partition, key, incoming, now_ms)

        def merge_cold(self, partition: int, key: bytes, record: bytes, now_ms: int) -> int:
            # The store calls its own merge for what it takes; what it has no room for is remembered at most.
            outcome = Engine.merge_cold(self, partition, key, record, now_ms)
            if outcome != TAKEN:
                observer.refused.add(key)
            # Without room to remember it a store takes note that what it misses may have been evicted, and says so.
            if outcome == WITNESSED or (outcome == REFUSED and self.has_forgotten(partition)):
                time, _ = read_times(record)
                observer.note_witnessed([(self.fingerprint(partition, key), 0, time, 0, False)])
            return outcome

        def witness_many(
            self, partition: int, versions: Iterable[tuple[int, int, int, int, bool]], superseding: bool = False
        ) -> int:
            versions = list(versions)
            if not superseding and self.room() is not True:
                observer.note_witnessed(versions)
            return Engine.witness_many(self, partition, versions, superseding)

        def merge_newer(self, partition: int, key: bytes, incoming: object, now_ms: int) -> bool:
            with observer.merging(key):
                return Engine.merge_newer(self, partition, key, incoming, now_ms)

        def remove(self, partition: int, key: bytes) -> bool:
            removed = Engine.remove(self, partition, key)
            ended = observer.cause is StoreCause.INVALIDATE  # the store itself removes what a merge finds to be over
            observer.changed("", key, None, StoreCause.INVALIDATE if ended else StoreCause.CLEANSE)
            return removed

        def _insert(self, shard: int, key: bytes, record: bytes, buried: bool = False) -> None:
            Engine._insert(self, shard, key, record, buried)
            observer.changed("", key, record, observer.cause)

        def _replace(self, shard: int, key: bytes, old: bytes, record: bytes) -> None:
            Engine._replace(self, shard, key, old, record)
            observer.replaced(key, record)

        def _put_tombstone(self, shard: int, key: bytes, record: bytes) -> None:
            Engine._put_tombstone(self, shard, key, record)
            observer.replaced(key, record)

    return ObservedEngine


def _judged_class(observer: Observer) -> type[Engine]:
    """Return an engine that tells what epochs end."""

    class Judged(Engine):
        __slots__ = ()

        def _bury(self, shard: int, key: bytes, record: bytes, left: bytes | None) -> None:
            with observer.during(StoreCause.INVALIDATE):
                Engine._bury(self, shard, key, record, left)
            observer.changed("", key, left, StoreCause.INVALIDATE)

        def _bury_plain(self, shard: int, keys: list[bytes], records: list[bytes]) -> None:
            Engine._bury_plain(self, shard, keys, records)
            for key in keys:
                observer.changed("", key, None, StoreCause.INVALIDATE)

        def _meet_tombstone(self, shard: int, key: bytes) -> bool:
            met = Engine._meet_tombstone(self, shard, key)
            if met:
                observer.changed("", key, self._tombstones.tables[shard].entries.get(key), StoreCause.INVALIDATE)
            return met

        def _merge_dead(self, *given: Any) -> Any:
            observer.cause = StoreCause.INVALIDATE  # until the merge ends
            return Engine._merge_dead(self, *given)

    return Judged


def _leaving_class(observer: Observer) -> type[Engine]:
    class Leaving(_judged_class(observer)):  # type: ignore[misc]
        __slots__ = ()

        def _expire(self, shard: int, key: bytes, record: bytes, now_ms: int, scheduled: bool = True) -> bytes | None:
            with observer.during(StoreCause.EXPIRE):
                left = Engine._expire(self, shard, key, record, now_ms, scheduled)
            observer.changed("", key, left, StoreCause.EXPIRE)
            return left

        def _drop_plain(self, keys: Sequence[bytes], shards: Sequence[int], records: Sequence[bytes]) -> None:
            Engine._drop_plain(self, keys, shards, records)
            for key in keys:
                observer.changed("", key, None, StoreCause.EXPIRE)

        def _merge_expired(self, shard: int, key: bytes, held: bytes, incoming: bytes, now_ms: int) -> bytes | None:
            left = Engine._merge_expired(self, shard, key, held, incoming, now_ms)
            if left is None:
                observer.changed("", key, None, StoreCause.EXPIRE)
            return left

        def _evicted(self, victims: list[Victim], expired: list[bytes]) -> None:
            Engine._evicted(self, victims, expired)
            for _, key, *_ in victims:
                observer.changed("", key, None, StoreCause.EXPIRE if key in expired else StoreCause.EVICT)

        def newest_alone(self, key: bytes, record: bytes) -> bytes:
            counted = self.discarded
            left = Engine.newest_alone(self, key, record)
            if self.discarded > counted:
                observer.discarded(key, self.discarded - counted)
            return left

        def _reap(self, now_ms: int, budget: int) -> int:
            with observer.during(StoreCause.REAP):
                return Engine._reap(self, now_ms, budget)

        def _drop_tombstone(self, shard: int, key: bytes) -> bytes:
            dropped = Engine._drop_tombstone(self, shard, key)
            if observer.cause is StoreCause.REAP:
                observer.changed("", key, None, StoreCause.REAP)
            return dropped

        def _reap_one(self, shard: int, key: bytes, is_early: bool) -> None:
            with observer.during(StoreCause.REAP):
                Engine._reap_one(self, shard, key, is_early)

        def _evict_tombstone(self, shard: int, key: bytes) -> None:
            Engine._evict_tombstone(self, shard, key)
            observer.changed("", key, None, StoreCause.EVICT)

        def _discard_before(self, partition: int, key: bytes, time: int) -> bool:
            with observer.during(StoreCause.DISCARD):
                gone = Engine._discard_before(self, partition, key, time)
            observer.changed("", key, self.peek(partition, key), StoreCause.DISCARD)
            return gone

        def clear(self, partition: int) -> None:
            held = self.items(partition)
            Engine.clear(self, partition)
            # What is about to be reaped is handed over to nobody, as repair leaves it alone (seed 3266).
            last_s = (observer.node.shared.now_ms + NEAR_MS) // 1000 - self._reaper.grace_s
            for key, record in held:
                is_due = is_tombstone(record) and deleted_s(record) <= last_s
                observer.changed("", key, None, StoreCause.REAP if is_due else StoreCause.REMOVE)

    return Leaving


def _hints_class(observer: Observer) -> type[HintStore]:
    class ObservedHints(HintStore):
        __slots__ = ()

        def tell_ended(self, target: str, key: bytes, record: bytes | None, now_ms: int) -> None:
            """Tell what had been invalidated or had expired in a hint before something was merged with it."""
            if record is None or record[1] != packed.MANY:
                return
            valid = self.uninvalidated(key, record)
            if valid is not record:
                observer.changed(HINT + target, key, valid, StoreCause.INVALIDATE)
            left = None if valid is None else packed.clean(valid, now_ms)
            if left is not valid:
                observer.changed(HINT + target, key, left, StoreCause.EXPIRE)

        def add(
            self, target: str, partition: int, key: bytes, record: bytes, now_ms: int, *, counted: bool, age_ms: int = 0
        ) -> bool:
            known = self.get(target, key)
            before = None if known is None else known.record
            taken = HintStore.add(self, target, partition, key, record, now_ms, counted=counted, age_ms=age_ms)
            hint = self.get(target, key)
            if taken and hint is not None:
                self.tell_ended(target, key, before, now_ms)
                cause = StoreCause.PUT if record[0] & packed.OWN_BASE else StoreCause.MERGE
                observer.changed(HINT + target, key, hint.record, cause)
            return taken

        def refresh(self, key: bytes, record: bytes, now_ms: int, held: bytes | None = None) -> None:
            before = [(target, hint, hint.record) for target, hint in self.of_key(key)]
            HintStore.refresh(self, key, record, now_ms, held)
            for target, hint, known in before:
                if hint.record is not known:
                    self.tell_ended(target, key, known, now_ms)
                    observer.changed(HINT + target, key, hint.record, StoreCause.MERGE)

        def remove(self, target: str, key: bytes) -> None:
            HintStore.remove(self, target, key)
            observer.changed(HINT + target, key, None, StoreCause.REMOVE)

    return ObservedHints


def _events_class(observer: Observer) -> type[KeyEvents]:
    class ObservedEvents(KeyEvents):
        __slots__ = ()

        def happened(self, change: int, key: bytes) -> None:
            observer.happened(change, key)
            KeyEvents.happened(self, change, key)

        def _follow(self) -> None:
            KeyEvents._follow(self)
            observer.happened(int(len(self) > 0), b"")

    return ObservedEvents


def _replica_class(observer: Observer) -> type[Replica]:
    class ObservedReplica(Replica):
        __slots__ = ()

        def write(self, connection: int, message: Any) -> None:
            if len(message) <= _PLAIN_FIELDS:
                Replica.write(self, connection, message)
                return
            begin_sequence = observer.recorder.next_sequence()
            Replica.write(self, connection, message)
            observer.batched(begin_sequence, message[5] or "", message[6])

    return ObservedReplica


def _shared_class(observer: Observer) -> type[Shared]:
    class ObservedShared(Shared):
        __slots__ = ()

        def incomplete_answer(self, partition: int, record: bytes) -> list[Any]:
            answer: list[Any] = Shared.incomplete_answer(self, partition, record)
            if len(answer) > 1:
                observer.answered_stale(*answer)
            return answer

    return ObservedShared


def _watch_class(observer: Observer) -> type[ClockWatch]:
    class ObservedWatch(ClockWatch):
        __slots__ = ()

        def answered(self, node_id: NodeId, sequence: int, wall_ms: int, now: Instant) -> None:
            ClockWatch.answered(self, node_id, sequence, wall_ms, now)
            samples = self._samples.get(node_id)
            if samples and samples[-1].at_s == now.monotonic_s:
                observer.recorder.clock_answers.setdefault(observer.node_id, []).append(now.monotonic_s)

    return ObservedWatch
