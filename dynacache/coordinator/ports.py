"""The interfaces through which the coordinator uses the storage engine, the hint store and the catalogue.

The coordinator does not import those packages. ``node.core`` passes the implementations in.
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
    """The partitions whose local replica may lack data.

    ``warming`` ones are receiving a state transfer. ``stale`` ones have not synchronised for so long that they may lack
    deletes.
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
        """Whether all invalidated records have been removed."""
        ...

    def get(self, partition: int, key: bytes, now_ms: int) -> bytes | None:
        """Return the record (live or tombstone) and mark it as used, None when there is none."""
        ...

    def peek(self, partition: int, key: bytes) -> bytes | None:
        """Return the record without marking it as used."""
        ...

    def put(self, partition: int, key: bytes, record: bytes) -> None:
        """Store a record, or raise ``OutOfMemory`` with nothing changed."""
        ...

    def at_once(self, partition: int, records: Sequence[tuple[bytes, bytes]]) -> AbstractContextManager[None]:
        """Reserve room for storing several records within a block. Raises ``OutOfMemory`` before the block begins."""
        ...

    def merge(self, partition: int, key: bytes, incoming: bytes, now_ms: int) -> bytes | None:
        """Merge another node's record and return the result. Raises ``OutOfMemory``."""
        ...

    def insert(self, partition: int, key: bytes, record: bytes) -> None:
        """Store a record for a key that the caller has just found absent. Raises ``OutOfMemory``."""
        ...

    def replace(self, partition: int, key: bytes, old: bytes, record: bytes) -> None:
        """Store a record in place of ``old``, which the caller has just peeked; raises ``OutOfMemory``."""
        ...

    def merge_newer(self, partition: int, key: bytes, incoming: object, now_ms: int) -> bool:
        """Merge a direct successor of the stored record. Return False, with nothing changed, for any other record."""
        ...

    def missing(self, partition: int, key: bytes) -> int | None:
        """Return the timestamp of a key's evicted version, 0 if that is forgotten, or None if the key is absent."""
        ...

    def why_gone(self, partition: int, key: bytes) -> MissReason:
        """Return the miss reason of a key for which ``missing`` has no timestamp."""
        ...

    def newest_alone(self, key: bytes, record: bytes) -> bytes:
        """Drop and count a record's siblings if its namespace is last-write-wins."""
        ...

    def keys_behind(
        self, partition: int, prefix: bytes, after: bytes, now_ms: int
    ) -> tuple[Iterator[bytes], int] | None:
        """Return the sorted keys with a prefix after ``after``, and how many were examined to find the first.

        Some may have been removed since. Returns None while a large partition is being sorted; each call advances that.
        """
        ...

    def left(self, key: bytes, record: bytes) -> bytes | None:
        """Return a record without its invalidated versions: the same object, a smaller record, or None."""
        ...

    def has_just_ended(self, key: bytes, record: bytes, time: int) -> bool:
        """Return whether a record written at ``time`` is already invalid, by an invalidation dated in the future."""
        ...

    def ended_until(self, key: bytes, tags: tuple[bytes, ...]) -> int:
        """Return the timestamp up to which values with this key and these tags are invalidated, or 0."""
        ...

    def superseded_before(self, partition: int, key: bytes) -> int | None:
        """Return the timestamp below which versions of an absent key were overwritten, deleted or expired here."""
        ...

    def may_have_held_until(self, partition: int, key: bytes) -> int:
        """Return the newest timestamp that a removed version of a key may have had, or 0."""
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
    """Records kept for unreachable owners."""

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
        """Keep a record, ``age_ms`` old, for ``target``. Return False if there is no room."""
        ...

    def admits(self, target: NodeId, records: Sequence[tuple[bytes, bytes]], now_ms: int) -> bool:
        """Return whether ``add`` will accept all these records, which have distinct keys, in this order."""
        ...

    total_bytes: int

    def refresh(self, key: bytes, record: bytes, now_ms: int, held: bytes | None = None) -> None:
        """Merge a record into the existing hints for its key. ``held`` is the local record of a collection."""
        ...

    def find(self, key: bytes, now_ms: int) -> bytes | None:
        """Return the merge of all hints for a key, or None."""
        ...


class CatalogueWaiter(Protocol):
    """Waits until this node has a peer's catalogue changes."""

    def caught_up(self, reached: bool) -> None:
        """Go on; ``reached`` is False when the peer could not be asked."""
        ...


class CataloguePort(Protocol):
    """The catalogue's protocol (``node.catalogue_sync``)."""

    def is_behind(self, node_id: NodeId, sequence: int) -> bool:
        """Return whether a peer has changes up to ``sequence`` that were not pulled yet."""
        ...

    def wait(self, node_id: NodeId, sequence: int, waiter: CatalogueWaiter) -> None:
        """Call the waiter once, later, when that much was pulled, or cannot be."""
        ...
