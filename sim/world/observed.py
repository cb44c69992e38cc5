"""Observed parts: a node's stores and services in classes of their own, which tell an ``Observer`` what they do.

What: ``observe`` gives a node's hint store and what else there is to hear a subclass with the same slots, whose
methods call the originals and then tell what changed, and why.

Invariant: the product's code is neither changed nor asked for help, and a run with an observer takes the same steps as
one without. A planted bug that replaces a method of the product stays in force, because the originals are looked up
when they are called.

Why inside the store and not by comparing it after each turn: a turn may change a key twice, and visiting every key
after every turn would cost more than the turn.
"""

from typing import Any

from dynacache.coordinator.key_events import KeyEvents
from dynacache.coordinator.local_store import LocalStore
from dynacache.coordinator.replica import Replica
from dynacache.node import Node
from dynacache.node.clock_watch import ClockWatch
from dynacache.repair.hints.store import HintStore
from dynacache.types import Instant, NodeId
from dynacache.versioning import packed

from ..recording.history import HINT, StoreCause
from .observed_engine import observe_engine
from .observer import Observer
from .recorder import Recorder

__all__ = ["observe"]

_PLAIN_FIELDS = 7
"""Fields of a WRITE that brings no batch."""


def observe(node_id: str, node: Node, recorder: Recorder) -> Observer:
    """Observe a node from its start on. Call ``lost`` of the result when the process ends."""
    observer = Observer(node_id, node, recorder)
    node.catalogue.listeners.append(observer.catalogued)
    node.local.__class__ = _local_class(observer)
    observe_engine(node.engine, observer)
    node.hints.__class__ = _hints_class(observer)
    node.observed.key_events.__class__ = _events_class(observer)
    node.replica.__class__ = _replica_class(observer)
    node.quarantine.watch.__class__ = _watch_class(observer)
    return observer


def _hints_class(observer: Observer) -> type[HintStore]:
    class ObservedHints(HintStore):
        __slots__ = ()

        def tell_ended(self, target: str, key: bytes, record: bytes | None, now_ms: int) -> None:
            """Tell what had been invalidated or had expired in a hint before something was merged with it."""
            if record is None:
                return
            valid = self.uninvalidated(key, record)
            if valid is not record:
                observer.changed(HINT + target, key, valid, StoreCause.INVALIDATE)
            left = packed.clean(valid, now_ms) if valid is not None and record[1] == packed.MANY else valid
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

        def revalidate(self, target: str, key: bytes) -> bool:
            hint = self.get(target, key)
            if hint is not None and (valid := self.uninvalidated(key, hint.record)) is not hint.record:
                observer.changed(HINT + target, key, valid, StoreCause.INVALIDATE)
            return HintStore.revalidate(self, target, key)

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


def _local_class(observer: Observer) -> type[LocalStore]:
    class ObservedLocal(LocalStore):
        __slots__ = ()

        def incomplete_answer(self, partition: int, record: bytes) -> list[Any]:
            answer: list[Any] = LocalStore.incomplete_answer(self, partition, record)
            if len(answer) > 1:
                observer.answered_stale(*answer)
            return answer

    return ObservedLocal


def _watch_class(observer: Observer) -> type[ClockWatch]:
    class ObservedWatch(ClockWatch):
        __slots__ = ()

        def answered(self, node_id: NodeId, sequence: int, wall_ms: int, now: Instant) -> None:
            ClockWatch.answered(self, node_id, sequence, wall_ms, now)
            samples = self._samples.get(node_id)
            if samples and samples[-1].at_s == now.monotonic_s:
                observer.recorder.clock_answers.setdefault(observer.node_id, []).append(now.monotonic_s)

    return ObservedWatch
