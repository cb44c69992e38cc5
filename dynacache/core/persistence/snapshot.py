"""A snapshot: the whole state, logged again in slices at the start of a new segment.

Slices and ordinary changes share the log, in the order in which they happened. So no copy of the store is needed, and
once the last slice is synced the new segment alone reproduces the node.

Partitions are repeated in ascending order, and the log records how far that has come. A process that is killed during a
snapshot therefore leaves one that the next process finishes.
"""

from collections.abc import Callable, Iterator
from itertools import chain, repeat
from typing import TypeVar

from dynacache.core.persistence.layout import Frame, Kind
from dynacache.core.persistence.records import RecordChanges
from dynacache.core.persistence.state import StateChanges
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.engine import Engine

__all__ = ["SLICE_BYTES", "snapshot_slices"]

T = TypeVar("T")

SLICE_BYTES = 256 * 1024
_SLICE_COUNT = 1_000


def snapshot_slices(
    state: StateChanges,
    cut: Callable[[], None],
    add: Callable[[Frame], None],
    parts: Callable[[], int],
    first_partition: int = 0,
) -> Iterator[None]:
    """Log one slice in each step, or one of its ``parts``.

    ``cut`` turns the pending changes into a frame, and ``add`` appends a frame.
    """
    state.log_snapshot_progress(first_partition)
    for _ in _in_slices(state.restate(), state.records, parts):
        cut()
        yield
    repeated = RecordChanges()
    steps = _repeat_records(state.node.engine, state.records, repeated, first_partition)
    reached = first_partition
    for partition in _in_slices(steps, repeated, parts):
        cut()  # a slice holds the newest records, so it must follow all pending changes
        frame = repeated.take(Kind.SNAPSHOT)
        if frame.records:
            add(frame)
        del frame  # it may be large, and must not outlive its batch
        if partition is not None and partition > reached:
            reached = partition
            state.log_snapshot_progress(partition)
        yield


def _in_slices(steps: Iterator[T], filled: RecordChanges, parts: Callable[[], int]) -> Iterator[T | None]:
    """Run steps. Yield the latest one's value whenever they have made a slice, and None after the last."""
    while True:
        last_count = _SLICE_COUNT // parts()
        end = filled.position + SLICE_BYTES // parts()
        for count, value in enumerate(steps, 1):
            if count >= last_count or filled.position > end:
                yield value
                break
        else:
            yield None
            return


def _repeat_records(
    engine: Engine, changes: RecordChanges, repeated: RecordChanges, first_partition: int
) -> Iterator[int]:
    """Collect one record in each step, and yield its partition."""
    repeated.skipped = changes.skipped
    collect = repeated.changed_unless_skipped if repeated.skipped else repeated.changed
    store = engine.store
    invalidation = engine.invalidation
    cause = Cause.WRITE
    remaining = [partition for partition in chain(*store.partitions) if partition >= first_partition]
    for partition in remaining:
        for key in chain(store.live.walk(partition), store.tombstones.walk(partition)):
            record = store.peek(partition, key)
            if record is not None and invalidation.unswept:
                record = invalidation.check(partition, key, record)
            if record is not None:
                collect(partition, key, None, record, cause)
            del record  # or it would stay while the next one is copied
            yield partition
        for ghosts in store.ghosts.batches(partition):
            repeated.add_ghosts([(partition, *ghost) for ghost in ghosts])
            yield from repeat(partition, len(ghosts) >> 1)
        yield partition
