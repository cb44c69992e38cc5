"""The interface of eviction policies, their common base, and ``noeviction``.

A policy keeps an array of one-byte *cells*, indexed by key hash. Every use of an entry is ``cells[slot] =
steps[cells[slot]]``, where ``steps`` is the policy's 256-byte table, so the hot path is the same for all policies. A
policy never picks the key that is being written.

Exact per-key state would cost 50 bytes or more per entry. Keys that share a cell cost LRU up to two points of hit ratio
with few cells per entry and half a point with many, so the array has four to eight cells per entry, and more while it
is small. It doubles by copying itself.
"""

import sys
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from math import inf
from typing import Protocol

import attrs

__all__ = [
    "LEAST_CELLS",
    "MOST_CELLS",
    "PATIENCE_COUNT",
    "READS_LIMIT",
    "READ_SAMPLE_SPAN",
    "Cells",
    "EvictionPolicy",
    "NoEviction",
    "Owner",
    "Victim",
    "cell_limit",
    "first_cells",
]

LEAST_CELLS = 1 << 17
"""Cells of a policy before it grows, where the limit has room for them."""

MOST_CELLS = 1 << 24
"""Cells beyond which a policy does not grow: to copy more would be a pause."""

PATIENCE_COUNT = 256
"""Entries that the search for the victims of one step looks at and leaves: a quarter of a millisecond."""

READ_SAMPLE_SPAN = 15
"""The next read that is remembered for other replicas (``coordinator.read.touch_digests``) is one of so many, by
chance: one in eight on average. Those that a policy calls ``news`` are remembered anyway."""

READS_LIMIT = 32_768
"""Reads remembered, the latest; while there are so many they take a megabyte."""

_CELLS_AN_ENTRY = 4
_BYTES_A_FIRST_CELL = 16
_BYTES_A_CELL = 32

Owner = Callable[[int, bytes], bool]
"""Tells of (shard, key) whether the policy that asks is responsible for it."""

Victim = tuple[int, bytes, int, bytes, int]
"""An entry that has been taken out: (shard, key, hash, record, size)."""


class EvictionPolicy(Protocol):
    """What the engine asks of a policy. Shards and keys are those of ``TableSet``, a hash is the key's ``key_hash``.

    Hot calls note that an entry was read or overwritten by ``cells[hash & mask] = steps[cells[hash & mask]]``.
    """

    cells: bytearray
    mask: int
    steps: bytes
    reads: "deque[int]"
    """``partition << 32 | hash`` of some keys that were read."""

    news: bytes
    """Says of each cell, by 1, that a read is always remembered: it may be what saves the entry, here and elsewhere."""

    count: int
    entry_bytes: int
    size_bytes: int
    """The memory of the policy's own data, not to be changed by others."""

    patience: int
    """Entries that may still be looked at and left in place; whoever asks for victims sets it, once for several. At 0
    the next one goes."""

    evicts: bool
    """Whether this policy ever names a victim."""

    evicted: int
    """Entries evicted since ``Groups.take_turnovers`` was called."""

    newcomer_share: float
    """As a part of all entries, how many go before an unused newcomer does; infinite where uses do not matter."""

    def inserted(self, shard: int, key: bytes, hashed: int, size: int, returned: bool) -> int:
        """Note that an entry of ``size`` bytes was added; ``returned`` says that it was evicted not long ago. Returns
        by how much the policy's own data and the dictionaries grew."""
        ...

    def removed(self, shard: int, key: bytes, hashed: int, size: int) -> int:
        """Note that an entry is gone, for whatever reason; return the growth."""
        ...

    def removed_many(self, shards: Sequence[int], keys: Sequence[bytes], hashes: Sequence[int], size: int) -> int:
        """Note that entries of ``size`` bytes together are gone from the tables; return the growth."""
        ...

    def victim(self, spared: bytes | None, owns: Owner | None) -> tuple[int, bytes] | None:
        """Return (shard, key) of the entry to evict, never the key ``spared``; None when nothing may go.

        May reorder entries within shards. ``owns`` is given when other policies have entries in the same shards.
        """
        ...

    def touch(self, hashes: Iterable[int]) -> None:
        """Count a use of each of these."""

    def recount_bytes(self) -> int:
        """Return ``size_bytes`` by visiting everything."""
        ...


def first_cells(limit_bytes: int) -> int:
    """Return the number of cells that a policy under a limit begins with: a power of two."""
    return 1 << (max(1 << 10, min(LEAST_CELLS, limit_bytes // _BYTES_A_FIRST_CELL)).bit_length() - 1)


def cell_limit(limit_bytes: int) -> int:
    """Return the number of cells that a policy under a limit may grow to: a power of two."""
    return 1 << (max(first_cells(limit_bytes), min(MOST_CELLS, limit_bytes // _BYTES_A_CELL)).bit_length() - 1)


@attrs.define(eq=False)
class Cells:
    """The cells and counts of a policy; a base class."""

    cell_count: int
    cell_limit: int
    cells: bytearray = attrs.field(init=False, repr=False)
    mask: int = attrs.field(init=False)
    steps: bytes = attrs.field(init=False, default=bytes(range(256)), repr=False)
    reads: "deque[int]" = attrs.field(init=False, factory=lambda: deque(maxlen=READS_LIMIT), repr=False)
    count: int = attrs.field(init=False, default=0)
    entry_bytes: int = attrs.field(init=False, default=0)
    size_bytes: int = attrs.field(init=False, default=0)
    patience: int = attrs.field(init=False, default=PATIENCE_COUNT)
    evicts: bool = attrs.field(init=False, default=True)
    news: bytes = attrs.field(init=False, default=bytes(256), repr=False)
    evicted: int = attrs.field(init=False, default=0)
    newcomer_share: float = attrs.field(init=False, default=inf)
    _most_count: int = attrs.field(init=False, default=0)
    """Entries beyond which the cells double."""

    def __attrs_post_init__(self) -> None:
        assert self.cell_count & (self.cell_count - 1) == 0, "slots are addressed by mask"
        self.cells = bytearray(self.cell_count)
        self._cells_changed()
        self.size_bytes = self.cell_count

    def touch(self, hashes: Iterable[int]) -> None:
        """Count a use of each of these."""
        cells, mask, steps = self.cells, self.mask, self.steps
        for hashed in hashes:
            slot = hashed & mask
            cells[slot] = steps[cells[slot]]

    def _added(self, size: int) -> int:
        """Count one more entry; return the growth."""
        self.count = count = self.count + 1
        self.entry_bytes += size
        return self._grow() if count > self._most_count else 0

    def _grow(self) -> int:
        """Double the cells; return the growth."""
        growth = len(self.cells)
        self.cells *= 2
        self._cells_changed()
        self.size_bytes += growth
        return growth

    def _cells_changed(self) -> None:
        cells = len(self.cells)
        self.mask = cells - 1
        self._most_count = cells // _CELLS_AN_ENTRY if cells < self.cell_limit else sys.maxsize

    def removed_many(self, shards: Sequence[int], keys: Sequence[bytes], hashes: Sequence[int], size: int) -> int:
        """Count them; for a policy that keeps nothing else of an entry but its cell."""
        self.count -= len(keys)
        self.entry_bytes -= size
        return 0

    def _taken(self, size: int) -> None:
        self.count -= 1
        self.entry_bytes -= size


@attrs.define(eq=False)
class NoEviction(Cells):
    """The policy ``noeviction``: nothing is ever evicted, so a write that needs more room is refused."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self.evicts = False

    def inserted(self, shard: int, key: bytes, hashed: int, size: int, returned: bool) -> int:
        """Count it."""
        self.count += 1
        self.entry_bytes += size
        return 0

    def removed(self, shard: int, key: bytes, hashed: int, size: int) -> int:
        """Count it."""
        self._taken(size)
        return 0

    def victim(self, spared: bytes | None, owns: Owner | None) -> tuple[int, bytes] | None:
        """Nothing may go."""
        return None

    def recount_bytes(self) -> int:
        """The one cell."""
        return len(self.cells)
