"""Loads a data directory into a new node.

It replays the log, then settles the store's memory, and last clears the partitions that the node does not keep.
"""

import struct
import sys
import zlib
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager, suppress

import attrs
import msgpack
from pyroaring import BitMap

from dynacache.config.memory import MemoryConfig
from dynacache.core.node import Node
from dynacache.core.persistence.reader import Stored
from dynacache.core.persistence.records import RecordLoader
from dynacache.core.persistence.state import StateLoader
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.memory.governor import FIRST_SHARE, Governor
from dynacache.core.storage.records import is_tombstone
from dynacache.core.storage.store import DEAD_LOG, Store
from dynacache.errors import DataDirectoryRefused, DynacacheError, InvalidRequest, OutOfMemory

__all__ = ["count_untrusted", "load", "refusing_malformed"]

_MALFORMED = (
    *(ValueError, TypeError, LookupError, ArithmeticError, AttributeError, AssertionError),
    *(struct.error, zlib.error, msgpack.UnpackException, DynacacheError),
)

_FRAME_COPIES = 4
"""A frame is in memory as read, as decoded and as copied for the store, and the one before it may still be held."""

_PEAK_SHARE = 1.04
"""The share of the memory limit that the process may reach while it loads."""


@attrs.frozen(kw_only=True)
class _Limits:
    """The memory limits of a store that is loaded."""

    loading_bytes: int
    """It leaves room for frames and dead entries."""
    serving_bytes: int
    most_bytes: int
    """For entries that may not be evicted."""


@contextmanager
def refusing_malformed() -> Iterator[None]:
    """Refuse content that has a valid checksum but makes no sense. No crash or disk fault produces that."""
    try:
        yield
    except DataDirectoryRefused:
        raise
    except _MALFORMED as error:
        raise DataDirectoryRefused(f"has content that this release cannot read ({error!r:.200})") from error


def load(node: Node, stored: Stored) -> Generator[int, None, bool]:
    """Restore a node. Yields the bytes read so far, and returns whether the node now holds exactly what the log does.

    Raises ``DataDirectoryRefused`` or ``OSError``.
    """
    engine = node.engine
    state = StateLoader(node, stored)
    limits = _limits(engine.budget.limit_bytes, node.config.memory, stored)
    engine.store.set_limit(limits.loading_bytes)
    with refusing_malformed():
        state.before_records()
        shift = node.cluster.partition_shift
        records = RecordLoader(engine, shift, node.turn.now_ms, state.unsaved, limits.most_bytes, state.uses())
        read_bytes = yield from _replay(stored, records)
        for _ in _settle_memory(engine.store, node.memory.governor, limits):
            yield read_bytes
        state.after_records()
    has_cleared = _clear_others(engine, node.anti_entropy.context.owned | node.anti_entropy.departing)
    dropped = _dropped(engine, records, state)
    for reason, count in dropped.items():
        node.turn.note("disk.dropped", "warning", entries=count, reason=reason)
    return not (stored.damaged or has_cleared or engine.expired or dropped)


def _limits(first_bytes: int, memory: MemoryConfig, stored: Stored) -> _Limits:
    """The governor raises a store's cautious first limit. The earlier process had the raised one."""
    if not memory.limit_bytes:
        return _Limits(loading_bytes=first_bytes, serving_bytes=first_bytes, most_bytes=first_bytes)
    limit_bytes = int(first_bytes / FIRST_SHARE)
    peak_bytes = limit_bytes + int(memory.limit_bytes * (_PEAK_SHARE - memory.aim_share))
    room_bytes = peak_bytes - _FRAME_COPIES * stored.largest_bytes - (limit_bytes >> DEAD_LOG)
    return _Limits(
        loading_bytes=min(limit_bytes, max(room_bytes, int(first_bytes * memory.floor_share))),
        serving_bytes=limit_bytes,
        most_bytes=max(limit_bytes, memory.limit_bytes),
    )


def _replay(stored: Stored, records: RecordLoader) -> Generator[int, None, int]:
    """Load the log's records. Yields the bytes read so far, and returns their total."""
    read_bytes = 0
    for frame in stored.frames():
        try:
            records.load(frame.records)
        except (OutOfMemory, InvalidRequest) as error:
            text = f"has noeviction entries that do not fit ({error}); restore the earlier memory limit"
            raise DataDirectoryRefused(text) from error
        except MemoryError as error:
            raise DataDirectoryRefused("does not fit in the memory that the system grants this process") from error
        read_bytes += len(frame.records)
        yield read_bytes
    return read_bytes


def _settle_memory(store: Store, governor: Governor | None, limits: _Limits) -> Iterator[None]:
    """Give the loaded store the limit with which it serves. Yields between long steps."""
    store.set_limit(limits.serving_bytes if store.budget.used_bytes <= limits.serving_bytes else limits.most_bytes)
    if governor is not None:
        governor.store_limit_bytes = limits.serving_bytes
        yield from _compact(store)


def _compact(store: Store) -> Iterator[None]:
    """Free the dead entries that the replay has left in a full store, or the governor would evict for them."""
    log = store.log
    is_full = store.budget.used_bytes + log.dead_bytes > FIRST_SHARE * store.budget.limit_bytes
    while is_full and log.dead_bytes > log.segment_bytes:
        segment = log.emptiest()
        segment.queue.table.clean(segment, sys.maxsize)
        yield


def _clear_others(engine: Engine, kept: BitMap) -> bool:
    """Clear the partitions that the node does not keep, and return whether any had entries."""
    store = engine.store
    others = [partition for numbers in store.partitions for partition in numbers if partition not in kept]
    had_entries = False
    for partition in others:
        had_entries |= any(table.shards[partition].count for table in (store.live, store.tombstones))
        engine.replica.clear(partition)
        engine.purges.advance(partition, sys.maxsize)
    return had_entries


def _dropped(engine: Engine, records: RecordLoader, state: StateLoader) -> dict[str, int]:
    """Return how many entries were not loaded, for each reason that occurred."""
    counts = {
        "the entries do not fit in memory": engine.evicted + records.too_large,
        "the tombstones do not fit in their share of memory": engine.absence.tombstones_evicted,
        "their namespaces are not persistent": records.left_out,
        "the hints do not fit in memory, or their namespaces are not persistent": state.left_out,
    }
    return {reason: count for reason, count in counts.items() if count}


def count_untrusted(stored: Stored, is_loaded: bool, progress: Callable[[], None]) -> int:
    """Return about how many readable entries of a damaged log are not loaded. Without ``is_loaded``, none is."""
    keys = BitMap()
    with suppress(OSError, *_MALFORMED):  # loading reports these
        for frame, is_trusted in stored.all_frames():
            progress()
            records, collections, _ = msgpack.unpackb(frame.records)
            for key, record in [*records.items(), *(each[:2] for each in collections)]:
                if (is_trusted and is_loaded) or record is None or is_tombstone(record):
                    keys.discard(zlib.crc32(key))
                else:
                    keys.add(zlib.crc32(key))
    return len(keys)
