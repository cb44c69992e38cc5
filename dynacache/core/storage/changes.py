"""The change hook: one report for every record that is stored, replaced or removed.

A listener is called with (partition, key, before, after, cause) once the change is complete. ``before`` and ``after``
are packed records, live or tombstones; None means that the key is not held. Applying the reports in order to an empty
dictionary reproduces the store. A listener must not raise or change the store.

Eviction does not copy a large value, so its ``before`` may lack the end of the payload (``Table.abridged``).
"""

import enum
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, nullcontext

from dynacache.core.storage.eviction.ghost_shard import Ghost
from dynacache.core.storage.merkle.listing import ListedGhost
from dynacache.core.storage.records import expired_before, is_tombstone
from dynacache.types import KeyChange


class Cause(enum.Enum):
    """Why a record changed."""

    WRITE = "write"
    """Stored as given."""

    MERGE = "merge"
    """Merged from another node. ``after`` is None if an expired record superseded the one held."""

    EXPIRE = "expire"
    """Its TTL passed. ``after`` is what remains: unexpired siblings, a tombstone or nothing."""

    INVALIDATE = "invalidate"
    """An invalidation covers it, or covers the record that was to replace it. ``after`` is what remains."""

    EVICT = "evict"
    """A value or tombstone was evicted, to free memory or because it may be outdated."""

    REAP = "reap"
    """A tombstone reached the end of its grace period, or every owner is known to hold it."""

    DISCARD = "discard"
    """Repair found its versions too old to trust. ``after`` has the newer ones."""

    REMOVE = "remove"
    """Removed by ``Store.remove``."""

    CLEAR = "clear"
    """Removed with its whole partition."""


Listener = Callable[[int, bytes, bytes | None, bytes | None, Cause], None]


class Repair(enum.StrEnum):
    """A mechanism that brings a replica what it has missed."""

    HINT = "hint"
    READ = "read repair"
    ANTI_ENTROPY = "anti-entropy"
    TRANSFER = "state transfer"


class Hooks:
    """Reports the rare events that a listener cannot see. These do nothing; the simulator sets a subclass."""

    def repairing(self, repair: Repair, source: str = "") -> AbstractContextManager[None]:
        """Enclose the merges of a repair. ``source`` is the node that the records come from, if there is only one."""
        return nullcontext()

    def invalid_write(self, partition: int, key: bytes, record: bytes, cause: Cause) -> AbstractContextManager[None]:
        """Enclose the storing of what is left of a record that was invalidated before it arrived."""
        return nullcontext()

    def merge_refused(self, key: bytes) -> None:
        """A merge raises ``OutOfMemory``."""

    def not_taken(self, partition: int, key: bytes, ghost: Ghost, is_kept: bool) -> None:
        """A record from repair did not fit. ``is_kept`` says whether its ghost did."""

    def offered_ghosts(self, versions: Iterable[ListedGhost]) -> None:
        """Anti-entropy is about to keep ghosts of these versions."""

    def discarded(self, key: bytes, count: int) -> None:
        """Siblings were discarded in a last-write-wins namespace."""


def combined(listeners: Sequence[Listener]) -> Listener | None:
    """Return one listener that calls all of these in order, or None if there are none."""
    if len(listeners) < 2:
        return listeners[0] if listeners else None

    def report(partition: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause) -> None:
        for listener in listeners:
            listener(partition, key, before, after, cause)

    return report


def departures(notify: Callable[[int, bytes, int], None]) -> Listener:
    """Return a listener that calls ``notify(partition, key, KeyChange)`` when a value expires or is evicted."""

    def report(partition: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause) -> None:
        if before is None:
            return
        if cause is Cause.EVICT:
            change = KeyChange.EVICT
            is_gone = True
        elif cause is Cause.EXPIRE:
            change = KeyChange.EXPIRE
            is_gone = after is None or is_tombstone(after)
        else:  # An expired value may be overwritten before cleanup reaches it.
            change = KeyChange.EXPIRE
            is_gone = after is not None and expired_before(before, after)
        if is_gone and not is_tombstone(before):
            notify(partition, key, change)

    return report
