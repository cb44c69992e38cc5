"""Reports what a node's stores and services do to an ``Observer``.

An observed node takes the same steps as any other. Changes are recorded as they happen, because one turn can change a
key twice, and comparing every key after each turn would cost more than the turn.
"""

from typing import Any

from dynacache.node import Node
from dynacache.repair.hints.store import HintStore
from dynacache.types import Instant, NodeId
from dynacache.versioning import packed

from ..recording.history import HINT, StoreCause
from .observed_engine import observe_engine
from .observer import Observer
from .recorder import Recorder
from .wrapping import Method, around

__all__ = ["observe"]

_PLAIN_FIELDS = 7
"""Fields of a WRITE that brings no batch."""


def observe(node_id: str, node: Node, recorder: Recorder) -> Observer:
    """Observe a node from its start on. Call ``lost`` of the result when the process ends."""
    observer = Observer(node_id, node, recorder)
    node.catalogue.listeners.append(observer.catalogued)
    observe_engine(node.engine, observer)
    _observe_hints(node.hints, observer)
    _observe_services(node, observer)
    return observer


def _observe_hints(hints: HintStore, observer: Observer) -> None:
    def report_removed(target: str, key: bytes, record: bytes, now_ms: int) -> None:
        """Report what had been invalidated or had expired in a hint before something was merged with it."""
        valid = hints.uninvalidated(key, record)
        if valid is not record:
            observer.changed(HINT + target, key, valid, StoreCause.INVALIDATE)
        left = packed.clean(valid, now_ms) if valid is not None and record[1] == packed.MANY else valid
        if left is not valid:
            observer.changed(HINT + target, key, left, StoreCause.EXPIRE)

    @around(hints, "add")
    def add(original: Method, target: str, partition: int, key: bytes, record: bytes, now_ms: int, **how: Any) -> bool:
        known = hints.get(target, key)
        before = None if known is None else known.record
        taken: bool = original(target, partition, key, record, now_ms, **how)
        if taken and (hint := hints.get(target, key)) is not None:
            if before is not None:
                report_removed(target, key, before, now_ms)
            cause = StoreCause.PUT if record[0] & packed.OWN_BASE else StoreCause.MERGE
            observer.changed(HINT + target, key, hint.record, cause)
        return taken

    @around(hints, "refresh")
    def refresh(original: Method, key: bytes, record: bytes, now_ms: int, held: bytes | None = None) -> None:
        before = [(target, hint, hint.record) for target, hint in hints.of_key(key)]
        original(key, record, now_ms, held)
        for target, hint, known in before:
            if hint.record is not known:
                report_removed(target, key, known, now_ms)
                observer.changed(HINT + target, key, hint.record, StoreCause.MERGE)

    @around(hints, "revalidate")
    def revalidate(original: Method, target: str, key: bytes) -> Any:
        hint = hints.get(target, key)
        if hint is not None and (valid := hints.uninvalidated(key, hint.record)) is not hint.record:
            observer.changed(HINT + target, key, valid, StoreCause.INVALIDATE)
        return original(target, key)

    @around(hints, "remove")
    def remove(original: Method, target: str, key: bytes) -> None:
        original(target, key)
        observer.changed(HINT + target, key, None, StoreCause.REMOVE)


def _observe_services(node: Node, observer: Observer) -> None:
    events, watch = node.observed.key_events, node.quarantine.watch

    @around(events, "happened")
    def happened(original: Method, change: int, key: bytes) -> None:
        observer.happened(change, key)
        original(change, key)

    @around(events, "_follow")
    def follow(original: Method) -> None:
        original()
        observer.happened(int(len(events) > 0), b"")

    @around(node.replica, "write")
    def write(original: Method, connection: int, message: Any) -> None:
        if len(message) <= _PLAIN_FIELDS or not message[_PLAIN_FIELDS]:
            original(connection, message)
            return
        begin_sequence = observer.recorder.next_sequence()
        original(connection, message)
        observer.batched(begin_sequence, message[5] or "", message[6])

    @around(node.local, "incomplete_answer")
    def incomplete_answer(original: Method, partition: int, record: bytes) -> Any:
        answer = original(partition, record)
        if len(answer) > 1:
            observer.answered_stale(*answer)
        return answer

    @around(watch, "answered")
    def answered(original: Method, node_id: NodeId, sequence: int, wall_ms: int, now: Instant) -> None:
        original(node_id, sequence, wall_ms, now)
        samples = watch._samples.get(node_id)
        if samples and samples[-1].at_s == now.monotonic_s:
            observer.recorder.clock_answers.setdefault(observer.node_id, []).append(now.monotonic_s)
