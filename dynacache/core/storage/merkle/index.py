"""The Merkle trees of a store, addressed by key, with deferred updates.

Hashing two versions and updating a leaf costs as much as the write itself, and hot keys are usually written again
before any comparison. So the leaf of an overwritten record may keep its old hash for a while. Call ``settle`` before
reading the trees.

A deferred update must look its key up again, so it pays only if the key is written several times meanwhile. Once a
slice of them waits, only those of keys that were just written are added.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

from dynacache.core.storage import primitives
from dynacache.core.storage.eviction.ghost_shard import Ghost
from dynacache.core.storage.merkle import contributions as hashes
from dynacache.core.storage.merkle.contributions import (
    DELETED,
    REST_BITS,
)
from dynacache.core.storage.merkle.trees import Trees
from dynacache.core.storage.segments import Budget
from dynacache.core.storage.tables import Table

PENDING_LIMIT_COUNT: Final = 16_384
"""Most updates that are ever deferred."""

PENDING_BYTES: Final = 320
"""Memory charged for one deferred update."""

SETTLED_PER_SLICE: Final = 128
"""Deferred updates that a slice of clean-up applies while more than this wait."""

_COARSE_SHIFT: Final = 24
"""Without so many low bits, a timestamp advances in steps of 256 ms."""

_SHARD_SHIFT: Final = 64
_COUNTED_MASK: Final = (1 << _SHARD_SHIFT) - 1


class MerkleIndex:
    """Keeps ``trees`` in step with the records. ``live`` has the live records and is only read."""

    trees: Trees
    live: Table
    budget: Budget
    pending_limit: int
    hash_seed: int
    """32 bits, the same on every node of a cluster. Set it before anything is stored."""

    pending: dict[bytes, int]
    """By key, its shard, followed by the contribution that its leaf still counts. Tuples here would double the pause
    of a garbage collection."""

    is_awaited: bool
    """Somebody waits for ``pending`` to empty. Until then nothing is deferred, or a busy node would never get there."""

    def __init__(self, trees: Trees, live: Table, budget: Budget, pending_limit: int) -> None:
        self.trees = trees
        self.live = live
        self.budget = budget
        self.pending_limit = pending_limit
        self.hash_seed = 0
        self.pending = {}
        self.is_awaited = False

    def prefix(self, key: bytes) -> int:
        """Return a key's position in its tree."""
        return self.trees.prefix(primitives.key_hash(key))

    def fingerprint(self, key: bytes) -> int:
        """Return the number that identifies a key in listings and ghosts."""
        return hashes.fingerprint(key, self.trees.prefix(primitives.key_hash(key)))

    def contribution(self, key: bytes, record: bytes | None) -> int:
        """Return what a record adds to its leaf."""
        return 0 if record is None else hashes.contribution(record, primitives.key_hash(key) ^ self.hash_seed)

    def contributions(self, records: Iterable[tuple[bytes, bytes]], ghosts: list[Ghost]) -> Iterator[tuple[int, int]]:
        """Yield (tree position, contribution) of some records and ghosts, and apply their deferred updates."""
        seed = self.hash_seed
        for key, record in records:
            if key in self.pending:
                self.settle_key(key, record)
            hashed = primitives.key_hash(key)
            yield self.trees.prefix(hashed), hashes.contribution(record, hashed ^ seed)
        for number, _, added, _ in ghosts:
            yield number >> REST_BITS, added & ~DELETED

    def toggle(self, shard: int, key: bytes, difference: int, marked: bool = True) -> None:
        """XOR a difference into a key's leaf. Anti-entropy treats a ``marked`` leaf as recently changed."""
        if difference:
            trees = self.trees
            growth = trees.toggle(shard, trees.prefix(primitives.key_hash(key)), difference, marked)
            if growth:
                self.budget.used_bytes += growth

    def replace(self, shard: int, key: bytes, old: bytes, record: bytes) -> None:
        """Account for an overwritten key that is not in ``pending``: later if that may pay, otherwise now."""
        hashed = primitives.key_hash(key)
        seed = hashed ^ self.hash_seed
        counted = hashes.contribution(old, seed)
        changed_bits = primitives.read_times(old)[0] ^ primitives.read_times(record)[0]
        may_pay = not changed_bits >> _COARSE_SHIFT or len(self.pending) < SETTLED_PER_SLICE
        if may_pay and len(self.pending) < self.pending_limit and not self.is_awaited:
            self.pending[key] = shard << _SHARD_SHIFT | counted
            self.budget.used_bytes += PENDING_BYTES
            return
        difference = counted ^ hashes.contribution(record, seed)
        if difference:
            self.trees.toggle(shard, self.trees.prefix(hashed), difference)

    def settle(self, count: int = PENDING_LIMIT_COUNT) -> bool:
        """Apply up to ``count`` deferred updates; return whether none is left."""
        for key in list(islice(self.pending, count)):
            self.settle_key(key)
        self.is_awaited &= bool(self.pending)
        return not self.pending

    def settle_key(self, key: bytes, record: bytes | None = None) -> None:
        """Apply the deferred update of a key in ``pending``. Passing its ``record`` saves a lookup."""
        deferred = self.pending.pop(key)
        self.budget.used_bytes -= PENDING_BYTES
        shard = deferred >> _SHARD_SHIFT
        if record is None:
            record = self.live.get(shard, key)
            assert record is not None
        self.toggle(shard, key, deferred & _COUNTED_MASK ^ self.contribution(key, record))
