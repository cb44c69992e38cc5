"""What coordination needs of its neighbours, stated as protocols.

What: the store (``storage.engine``) and the hint store (``repair.hints.store``), as far as reads and writes use them.

Invariant: packages of one rank never import each other; ``node.core`` hands the real objects in.

Why: the coordinator can then be tested on a store of ten lines, and storage can change without it.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from pyroaring import BitMap

from dynacache.types import MissReason, NodeId

__all__ = [
    "CataloguePort",
    "CatalogueWaiter",
    "Completeness",
    "HintPort",
    "StorePort",
]


class Completeness(Protocol):
    """Which copies of this node may lack something.

    ``warming``: partitions being filled; ``stale``: those that have not met a complete owner for too long, so that they
    may lack deletions.
    """

    warming: BitMap
    stale: BitMap


class StorePort(Protocol):
    """Records of the partitions this node owns."""

    warming: BitMap
    stale: BitMap
    dirty: BitMap

    @property
    def is_swept(self) -> bool:
        """Whether nothing that has been invalidated is held any more."""
        ...

    def get(self, partition: int, key: bytes, now_ms: int) -> bytes | None:
        """Return the record (live or tombstone) and mark it as used, None when there is none."""
        ...

    def peek(self, partition: int, key: bytes) -> bytes | None:
        """Return the record without marking it as used."""
        ...

    def put(self, partition: int, key: bytes, record: bytes) -> None:
        """Store a record; raises ``OutOfMemory`` before anything changed."""
        ...

    def at_once(self, partition: int, records: Sequence[tuple[bytes, bytes]]) -> AbstractContextManager[None]:
        """Make room for all that a block is going to store of a partition; raises ``OutOfMemory`` before it begins,
        and nothing within it is refused for want of room."""
        ...

    def merge(self, partition: int, key: bytes, incoming: bytes, now_ms: int) -> bytes | None:
        """Merge a record from elsewhere and return what is held now; raises ``OutOfMemory``."""
        ...

    def insert(self, partition: int, key: bytes, record: bytes) -> None:
        """Store a record of a key for which the caller has just peeked in vain; raises ``OutOfMemory``."""
        ...

    def replace(self, partition: int, key: bytes, old: bytes, record: bytes) -> None:
        """Store a record in place of ``old``, which the caller has just peeked; raises ``OutOfMemory``."""
        ...

    def merge_newer(self, partition: int, key: bytes, incoming: object, now_ms: int) -> bool:
        """Merge a plain successor of what is held; False, and nothing done, for anything else."""
        ...

    def missing(self, partition: int, key: bytes) -> int | None:
        """Return why there is no record: None absent, else the evicted version's time (0 not remembered)."""
        ...

    def why_gone(self, partition: int, key: bytes) -> MissReason:
        """Return why a key is not found for which ``missing`` has no time, as far as is remembered."""
        ...

    def newest_alone(self, key: bytes, record: bytes) -> bytes:
        """Return what is kept of several versions in the namespace of a key; counts the others."""
        ...

    def keys_behind(
        self, partition: int, prefix: bytes, after: bytes, now_ms: int
    ) -> tuple[Iterator[bytes], int] | None:
        """Return the keys with a prefix behind one, in order, perhaps among some that have gone, and how many were
        looked at to begin; None while a large partition is being put in order, which each call brings on."""
        ...

    def left(self, key: bytes, record: bytes) -> bytes | None:
        """Return what invalidations leave of a record: the record itself, a smaller one, or None for nothing."""
        ...

    def has_just_ended(self, key: bytes, record: bytes, time: int) -> bool:
        """Tell whether a record that is being written at a hybrid time is invalid already, by an invalidation that is
        dated ahead."""
        ...

    def ended_until(self, key: bytes, tags: tuple[bytes, ...]) -> int:
        """Return up to which hybrid time values of a key with these tags have been invalidated, 0 for never."""
        ...

    def superseded_before(self, partition: int, key: bytes) -> int | None:
        """Return the hybrid time below which a version of a key that is not held was overwritten, deleted or expired
        here; None when nothing of the kind is remembered."""
        ...

    def may_have_held_until(self, partition: int, key: bytes) -> int:
        """Return the hybrid time up to which a version of a key may have been here that is not held, 0 for none."""
        ...

    def watermark_of(self, partition: int, key: bytes) -> int:
        """Return the timestamp below which this replica abstains on a key that it does not hold, or 0."""
        ...

    def doubts(self, partition: int, key: bytes, record: bytes) -> bool:
        """Return whether a record is below the watermark, and nothing is known here about its key."""
        ...

    def evict(self, partition: int, key: bytes) -> None:
        """Evict a value that may be outdated. Values of ``noeviction`` namespaces stay."""
        ...

    def merge_cold(self, partition: int, key: bytes, record: bytes, now_ms: int) -> int:
        """Merge a record if nothing has to be evicted for it."""
        ...


class HintPort(Protocol):
    """Records kept for owners that are away."""

    def add(
        self,
        target: NodeId,
        partition: int,
        key: bytes,
        record: bytes,
        now_ms: int,
        *,
        counted: bool,
        age_ms: int = 0,
    ) -> bool:
        """Keep a record for ``target``, as one that is ``age_ms`` old; False when the budget refuses it."""
        ...

    def admits(self, target: NodeId, records: Sequence[tuple[bytes, bytes]], now_ms: int) -> bool:
        """Tell whether ``add`` will take all of some records, each of another key, in this order."""
        ...

    total_bytes: int

    def refresh(self, key: bytes, record: bytes, now_ms: int, held: bytes | None = None) -> None:
        """Bring the hints of a key up to a record that this node has taken; a collection is ``held`` here since."""
        ...

    def find(self, key: bytes, now_ms: int) -> bytes | None:
        """Return the record held for whichever absent owner of ``key``, None when there is none."""
        ...


class CatalogueWaiter(Protocol):
    """Whoever must know a peer's part of the catalogue before it goes on."""

    def caught_up(self, reached: bool) -> None:
        """Go on; ``reached`` is False when the peer could not be asked."""
        ...


class CataloguePort(Protocol):
    """The catalogue's protocol (``node.catalogue_sync``)."""

    def is_behind(self, node_id: NodeId, sequence: int) -> bool:
        """Tell whether a peer has changes up to ``sequence`` that were not pulled yet."""
        ...

    def wait(self, node_id: NodeId, sequence: int, waiter: CatalogueWaiter) -> None:
        """Call the waiter once, later, when that much was pulled, or cannot be."""
        ...
