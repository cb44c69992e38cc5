"""Records what a node's storage engine does.

Changes to records come from the engine's change hook. Some outcomes change no record: a merge is refused, a version is
only witnessed, a sibling is discarded, or a write is invalidated on arrival. Those are seen by wrapping the engine's
public methods.
"""

from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from dynacache.errors import OutOfMemory
from dynacache.storage.changes import Cause
from dynacache.storage.engine import REFUSED, TAKEN, WITNESSED, Engine
from dynacache.storage.merkle.listing import NEAR_MS
from dynacache.storage.records import deleted_s, is_tombstone, read_times

from ..recording.history import StoreCause
from .observer import Observer

__all__ = ["observe_engine"]

_R = TypeVar("_R")

_CAUSES = {
    Cause.WRITE: StoreCause.PUT,
    Cause.MERGE: StoreCause.MERGE,
    Cause.EXPIRE: StoreCause.EXPIRE,
    Cause.INVALIDATE: StoreCause.INVALIDATE,
    Cause.EVICT: StoreCause.EVICT,
    Cause.REAP: StoreCause.REAP,
    Cause.DISCARD: StoreCause.DISCARD,
    Cause.REMOVE: StoreCause.CLEANSE,
    Cause.CLEAR: StoreCause.REMOVE,
}


def observe_engine(engine: Engine, observer: Observer) -> None:
    """Report everything that an engine does from now on to an observer."""

    def changed(partition: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause) -> None:
        if cause is Cause.MERGE and after is None:
            observer.changed("", key, None, StoreCause.EXPIRE)
        elif after is not None and cause in (Cause.WRITE, Cause.MERGE):
            observer.replaced(key, after, _CAUSES[cause])
        elif cause is Cause.CLEAR and before is not None and is_nearly_reaped(before):
            observer.changed("", key, None, StoreCause.REAP)
        else:
            observer.changed("", key, after, _CAUSES[cause])

    def is_nearly_reaped(record: bytes) -> bool:
        """Repair hands such a tombstone to nobody."""
        last_s = (observer.node.turn.now_ms + NEAR_MS) // 1000 - engine.store.reaper.grace_s
        return is_tombstone(record) and deleted_s(record) <= last_s

    engine.listen("simulator", changed)
    for name, wrapper in _wrappers(engine, observer).items():
        setattr(engine, name, wrapper)


def _wrappers(engine: Engine, observer: Observer) -> dict[str, Callable[..., Any]]:
    put, merge_cold, witness_many, newest_alone = (
        engine.put,
        engine.merge_cold,
        engine.witness_many,
        engine.newest_alone,
    )

    def observed_put(partition: int, key: bytes, record: bytes, cause: Cause = Cause.WRITE) -> None:
        if engine.left(key, record) is record:
            put(partition, key, record, cause)
            return
        # The record is never stored, but its version was issued, unless what is left of it is refused.
        with observer.unless_refused(key):
            observer.replaced(key, record, _CAUSES[cause])
            put(partition, key, record, cause)
        observer.changed("", key, engine.peek(partition, key), StoreCause.INVALIDATE)

    def noting_refusal(merge: Callable[[int, bytes, Any, int], _R]) -> Callable[[int, bytes, Any, int], _R]:
        def observed_merge(partition: int, key: bytes, incoming: Any, now_ms: int) -> _R:
            try:
                return merge(partition, key, incoming, now_ms)
            except OutOfMemory:
                observer.refused.add(key)
                raise

        return observed_merge

    def observed_merge_cold(partition: int, key: bytes, record: bytes, now_ms: int) -> int:
        outcome = merge_cold(partition, key, record, now_ms)
        if outcome != TAKEN:
            observer.refused.add(key)
        # Without room for a ghost, the watermark says that a miss may be an eviction.
        if outcome == WITNESSED or (outcome == REFUSED and engine.watermark(partition)):
            observer.note_witnessed([(engine.fingerprint(partition, key), 0, read_times(record)[0], 0, False)])
        return outcome

    def observed_witness_many(
        partition: int, versions: Iterable[tuple[int, int, int, int, bool]], superseding: bool = False
    ) -> int:
        versions = list(versions)
        if not superseding and engine.room() is not True:
            observer.note_witnessed(versions)
        return witness_many(partition, versions, superseding)

    def observed_newest_alone(key: bytes, record: bytes) -> bytes:
        counted = engine.discarded
        left = newest_alone(key, record)
        if engine.discarded > counted:
            observer.discarded(key, engine.discarded - counted)
        return left

    return {
        "put": observed_put,
        "merge": noting_refusal(engine.merge),
        "merge_newer": noting_refusal(engine.merge_newer),
        "merge_cold": observed_merge_cold,
        "witness_many": observed_witness_many,
        "newest_alone": observed_newest_alone,
    }
