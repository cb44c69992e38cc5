"""Records what a node's storage engine does.

Changes to records come from the engine's change hook. Some outcomes change no record: a merge is refused, a version is
only witnessed, a sibling is discarded, or a write is invalidated on arrival. The store's ``Hooks`` report those.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import attrs

from dynacache.namespaces.names import without_factor
from dynacache.storage.changes import Cause, Hooks
from dynacache.storage.engine import Engine
from dynacache.storage.eviction.ghost_shard import GHOST_FINGERPRINT_AT, GHOST_TIME_AT, Ghost
from dynacache.storage.merkle.listing import NEAR_MS, ListedGhost
from dynacache.storage.records import deleted_s, is_tombstone

from ..recording.history import StoreCause
from .observer import Observer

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
        """Repair does not send such a tombstone."""
        last_s = (observer.node.turn.now_ms + NEAR_MS) // 1000 - engine.store.reaper.grace_s
        return is_tombstone(record) and deleted_s(record) <= last_s

    engine.store.listen("simulator", changed)
    engine.store.hooks = _Hooks(engine, observer)


@attrs.define(eq=False)
class _Hooks(Hooks):
    engine: Engine
    observer: Observer

    @contextmanager
    def invalid_write(self, partition: int, key: bytes, record: bytes, cause: Cause) -> Iterator[None]:
        # The record is never stored, but its version was issued, unless what is left of it is refused.
        with self.observer.unless_refused(key):
            self.observer.replaced(key, record, _CAUSES[cause])
            yield
        self.observer.changed("", key, self.engine.peek(partition, key), StoreCause.INVALIDATE)

    def merge_refused(self, key: bytes) -> None:
        self.observer.refused.add(key)
        self.observer.recorder.refused_merges.add((self.observer.node_id, without_factor(key)))

    def not_taken(self, partition: int, key: bytes, ghost: Ghost, is_kept: bool) -> None:
        self.observer.refused.add(key)
        # Without room for a ghost, the watermark says that a miss may be an eviction.
        if is_kept or self.engine.absence.watermark(partition):
            self.observer.note_witnessed([(ghost[GHOST_FINGERPRINT_AT], 0, ghost[GHOST_TIME_AT], 0, False)])

    def offered_ghosts(self, versions: Iterable[ListedGhost]) -> None:
        if self.engine.admission.room() is not True:
            self.observer.note_witnessed(versions)

    def discarded(self, key: bytes, count: int) -> None:
        self.observer.discarded(key, count)
