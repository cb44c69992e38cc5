"""Records what a node's storage engine does.

Changes to records come from the engine's change hook. Some outcomes change no record: a merge is refused, a version is
only witnessed, a sibling is discarded, or a write is invalidated on arrival. The store's ``Hooks`` report those.
"""

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager

import attrs

from dynacache.common.namespaces.names import without_factor
from dynacache.core.storage.absence import Absence
from dynacache.core.storage.changes import Cause, Hooks, Repair
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.eviction.ghost_shard import GHOST_FINGERPRINT_AT, GHOST_TIME_AT, Ghost
from dynacache.core.storage.merkle.listing import NEAR_MS, ListedGhost
from dynacache.core.storage.records import deleted_s, is_tombstone

from ..recording.history import StoreCause
from .observer import Observer
from .repairs import attributed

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
    engine.absence.__class__ = _ObservedAbsence  # several parts of the engine already refer to this object


class _ObservedAbsence(Absence):
    """Reports what no hook does: who ordered an eviction, and which ghost raised a watermark."""

    __slots__ = ()

    def evict(self, partition: int, key: bytes) -> None:
        observer = self._hooks.observer
        observer.note_watermarks()  # only the earlier ones can explain this eviction
        observer.ordered_eviction = None if self._hooks.was_just_refused(key) else key
        super().evict(partition, key)
        observer.ordered_eviction = None

    def witness(self, partition: int, ghost: Ghost) -> bool:
        watermark = self.watermark(partition)
        # A purge may forget a ghost that is already held.
        is_new = self._ghosts.find(partition, ghost[GHOST_FINGERPRINT_AT], 0) is None
        is_kept = super().witness(partition, ghost)
        if is_new and watermark < self.watermark(partition) == ghost[GHOST_TIME_AT]:
            self._hooks.observer.dropped_ghost(partition, ghost[GHOST_TIME_AT])
        return is_kept

    @property
    def _hooks(self) -> "_Hooks":
        hooks = self._store.hooks
        assert isinstance(hooks, _Hooks)
        return hooks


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

    def repairing(self, repair: Repair, source: str = "") -> AbstractContextManager[None]:
        return attributed(self.observer.recorder, repair, source)

    def merge_refused(self, key: bytes) -> None:
        self.observer.refused.add(key)
        recorder = self.observer.recorder
        recorder.refused_merges.append((recorder.heap.now_s, self.observer.node_id, without_factor(key)))

    def not_taken(self, partition: int, key: bytes, ghost: Ghost, is_kept: bool) -> None:
        if partition in self.engine.warming or self.was_just_refused(key):
            self.observer.declined(key, ghost[GHOST_TIME_AT])
        self.observer.refused.add(key)
        # Without room for a ghost, the watermark says that a miss may be an eviction.
        if is_kept or self.engine.absence.watermark(partition):
            self.observer.note_witnessed([(ghost[GHOST_FINGERPRINT_AT], 0, ghost[GHOST_TIME_AT], 0, False)])

    def offered_ghosts(self, versions: Iterable[ListedGhost]) -> None:
        if self.engine.admission.room() is not True:
            self.observer.note_witnessed(versions)

    def discarded(self, key: bytes, count: int) -> None:
        self.observer.discarded(key, count)

    def was_just_refused(self, key: bytes) -> bool:
        """Return whether the store has had no room for a merge of this key at this very moment."""
        recorder = self.observer.recorder
        return recorder.refused_merges[-1:] == [(recorder.heap.now_s, self.observer.node_id, without_factor(key))]
