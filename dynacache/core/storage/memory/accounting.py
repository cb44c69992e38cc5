"""What entries cost, and the store's memory by use."""

import sys
from typing import Final

import attrs

ENTRY_BYTES: Final = 32
"""What an entry takes beside its key and record: a header, a slot in the index, a share of its bucket, and a timer."""

TIMER_BYTES: Final = 8

UNLIMITED: Final = sys.maxsize


def stored_bytes(key: bytes, record: bytes) -> int:
    """Return the memory that an entry takes."""
    return len(key) + len(record) + ENTRY_BYTES


@attrs.frozen
class Usage:
    """Bytes by share. Their sum is what the limit bounds."""

    base_bytes: int
    """Memory used by an empty store: indexes and the eviction policy's cells."""

    entries_bytes: int
    """Live entries and their index."""

    tombstones_bytes: int
    """Tombstones and their index."""

    expiry_bytes: int
    """The timers of entries with a TTL."""

    ghosts_bytes: int
    """Ghosts."""

    trees_bytes: int
    """The leaves of the Merkle trees."""

    @property
    def total_bytes(self) -> int:
        """All shares together."""
        held = self.base_bytes + self.entries_bytes + self.tombstones_bytes
        return held + self.expiry_bytes + self.ghosts_bytes + self.trees_bytes
