"""The interfaces through which the coordinator uses the hint store, the catalogue and the log.

The coordinator does not import those packages. ``node.parts`` passes the implementations in.
"""

from collections.abc import Sequence
from typing import Protocol

from pyroaring import BitMap

from dynacache.types import NodeId


class Completeness(Protocol):
    """The partitions whose local replica may lack data.

    ``warming`` ones are receiving a state transfer. ``stale`` ones have not synchronised for so long that they may lack
    deletes.
    """

    warming: BitMap
    stale: BitMap


class WriteLog(Protocol):
    """The data directory, as the direct write needs it."""

    def takes_writes_until_s(self, now_s: float) -> float:
        """Return until when a write counts at once, and its messages need not wait."""

    def note_writes(self, since_s: float) -> None:
        """Schedule the changes that have been made without a turn."""


class HintPort(Protocol):
    """Records kept for unreachable owners."""

    total_bytes: int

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
        by_key: bool = False,
    ) -> bool:
        """Keep a record, ``age_ms`` old, for ``target``. Return False if there is no room.

        ``counted`` says that the hint counts toward a write's quorum. ``by_key`` says that the key is enough, if the
        local replica has the record.
        """
        ...

    def admits(self, target: NodeId, records: Sequence[tuple[bytes, bytes]], now_ms: int) -> bool:
        """Return whether ``add`` will accept all these records, which have distinct keys, in this order."""
        ...

    def refresh(self, key: bytes, record: bytes, now_ms: int, held: bytes | None = None) -> None:
        """Merge a record into the existing hints for its key. ``held`` is the local record of a collection."""
        ...

    def has(self, key: bytes) -> bool:
        """Return whether a key has a hint for any target."""
        ...

    def find(self, key: bytes, now_ms: int) -> bytes | None:
        """Return the merge of all hints for a key, or None."""
        ...


class CatalogueWaiter(Protocol):
    """Waits until this node has a peer's catalogue changes."""

    def caught_up(self, reached: bool) -> None:
        """Resume the work. ``reached`` is False if the changes could not be pulled."""
        ...


class CataloguePort(Protocol):
    """The catalogue's protocol (``node.catalogue.sync``)."""

    def has_markers(self, node_id: NodeId, sequence: int, summary: object) -> bool:
        """Return whether a peer's unpulled changes up to ``sequence`` are markers that this node has."""
        ...

    def is_behind(self, node_id: NodeId, sequence: int) -> bool:
        """Return whether a peer has changes up to ``sequence`` that were not pulled yet."""
        ...

    def wait(self, node_id: NodeId, sequence: int, waiter: CatalogueWaiter) -> None:
        """Pull the changes up to ``sequence``, and call the waiter once when that has succeeded or failed."""
        ...
