"""Transfers only the Merkle leaves that differ, for a replica that was loaded from disk and lacks little.

The puller sends its leaves' digests. The source leaves out those that equal its own, and names them in the last page.
"""

import struct
from functools import reduce
from operator import xor

import attrs
from pyroaring import BitMap

from dynacache.core.storage.engine import Engine
from dynacache.core.storage.snapshot import Snapshot

LEVEL_LIMIT = 11
LEAVES_PER_PULL = 1 << LEVEL_LIMIT
"""Bounds a pull's size."""


def leaf_digests(store: Engine, partition: int) -> bytes:
    """Return a partition's packed leaf digests."""
    level = min(LEVEL_LIMIT, store.trees.level(partition))
    return struct.pack(f">{1 << level}Q", *store.replica.leaf_digests(partition, level, range(1 << level)))


@attrs.frozen
class EqualLeaves:
    """The leaves of one partition, at a level, in which source and puller are equal."""

    level: int
    leaves: BitMap

    @classmethod
    def compare(cls, store: Engine, partition: int, digests: bytes) -> "EqualLeaves":
        """Compare a puller's digests, a power of two of them, at the finest level that both trees have."""
        theirs = struct.unpack(f">{len(digests) >> 3}Q", digests)
        level = min(len(theirs).bit_length() - 1, store.trees.level(partition))
        width = len(theirs) >> level
        ours = enumerate(store.replica.leaf_digests(partition, level, range(1 << level)))
        return cls(
            level,
            BitMap(leaf for leaf, digest in ours if digest == reduce(xor, theirs[leaf * width : (leaf + 1) * width])),
        )

    def __contains__(self, fingerprint: object) -> bool:
        return isinstance(fingerprint, int) and fingerprint >> 64 - self.level in self.leaves

    def others(self, store: Engine, partition: int) -> Snapshot:
        """Return a snapshot of the leaves that differ."""
        pages = store.replica.snapshot(partition)
        pages.is_wanted = lambda number: number not in self
        return pages
