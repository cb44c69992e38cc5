"""Merkle trees for anti-entropy, one per shard (a partition's part of the store), after Riak's TicTac trees.

Two replicas with equal roots need no repair. If the roots differ, the leaves show which few keys to compare. Each
record adds a hash, its *contribution*. So does a *ghost*, the trace of an evicted record, so that an eviction does not
look like a missed write.

A tree is a flat array of ``2**level`` leaves. A leaf is the XOR of the contributions of its records and ghosts, and the
root is the XOR of all leaves. A key's leaf is given by the top bits of its *prefix*: the ``PREFIX_BITS`` of its hash
below the partition's bits. *Folding* XORs neighboring leaves to give the next lower level, so trees of different sizes
can be compared. There are no inner nodes: a write updates one leaf and the root.

Each write or merge also records its key's prefix, so that anti-entropy can look there first (``take_changed``).
Forgetting an entry records nothing, and neither does a removal that every replica makes in the same second.

A tree grows without stopping writes. They go to an empty array of the new size, while the leaves are rebuilt from the
store in slices. A rebuilt leaf leaves out the writes in that array, so the XOR of the two arrays is the new tree.

Read ``dynacache.core.repair.anti_entropy.core`` next, which compares the trees of two nodes.
"""

import sys
from array import array
from collections.abc import Callable, Iterable
from typing import Final

import attrs
from pyroaring import BitMap

from dynacache.core.storage import primitives
from dynacache.core.storage.merkle.contributions import PREFIX_BITS, PREFIX_MASK

LEAST_LEVEL: Final = 3
MOST_LEVEL: Final = PREFIX_BITS
KEYS_PER_LEAF: Final = 10
"""Target number of entries per leaf. A tree grows at twice as many, and shrinks at a quarter."""

SHARD_TREE_BYTES: Final = 24
"""Memory of an empty tree: its root and two list slots."""

GROWTH_COST: Final = 3
"""Work units for hashing one entry into a growing tree."""

_GROWTH_LEAVES: Final = 4
"""Leaves rebuilt between two checks of the work budget."""

_JOURNAL_COUNT: Final = 4_096
"""Journal length above which ``shorten`` runs, and the fewest changes that it moves (a few tenths of a millisecond)."""

_JOURNAL_PART_LOG: Final = 2
"""``shorten`` moves a quarter of a longer journal, to keep up with writes."""

_JOURNAL_MOST_COUNT: Final = 8_192
"""The most changes that ``shorten`` moves in one call (a millisecond or two)."""

_HASH_BITS: Final = 32
_LEAF_BYTES: Final = 8
_NONE: "array[int]" = array("Q")
_EMPTY_BYTES: Final = sys.getsizeof(_NONE)


def leaves_bytes(level: int) -> int:
    """Return the memory used by the leaves of a tree of this level."""
    return _EMPTY_BYTES + (_LEAF_BYTES << level)


def wanted_level(count: int) -> int:
    """Return the level for ``count`` entries."""
    return max(LEAST_LEVEL, min(MOST_LEVEL, (count // KEYS_PER_LEAF).bit_length() - 1))


def fold(leaves: "array[int]", times: int) -> "array[int]":
    """Return the leaves of the tree that is ``times`` levels lower."""
    for _ in range(times):
        leaves = _xor(leaves[0::2], leaves[1::2])
    return leaves


def _zeros(level: int) -> "array[int]":
    return array("Q", [0]) * (1 << level)


def _xor(first: "array[int]", second: "array[int]") -> "array[int]":
    """Return the XOR of two arrays of equal length. The result is overallocated, so copy it before storing it."""
    size = _LEAF_BYTES * len(first)
    joined = int.from_bytes(first.tobytes(), "little") ^ int.from_bytes(second.tobytes(), "little")
    return array("Q", joined.to_bytes(size, "little"))


@attrs.define(eq=False)
class _Growth:
    """The state of a tree that is being rebuilt at a higher level."""

    shard: int
    base: "array[int]"
    """The old leaves, as they were when the rebuild began."""
    built: "array[int]"
    """The new leaves, without the writes since then."""
    drop: int
    """The old tree's entry in ``Trees.drops``."""
    done: int = 0
    """The number of leaves that have been rebuilt."""


class Trees:
    """The trees of all shards. ``partition_count`` determines how many top bits of a hash select the partition."""

    partition_count: int
    leaves: "list[array[int]]"
    """Each shard's leaves, allocated with its first entry. A growing tree has only the writes since growth began."""

    drops: list[int]
    """``prefix >> drops[shard]`` is the index of a key's leaf."""

    journal: "array[int]"
    """``shard << PREFIX_BITS | prefix`` of changes that are not yet in ``changed``."""

    changed: BitMap
    """The changes moved out of the journal since the last ``take_changed``."""

    size_bytes: int
    prefix_shift: int
    """``hash >> prefix_shift & PREFIX_MASK`` is the prefix of a key's hash."""

    roots: "array[int]"
    """The XOR of each shard's leaves."""

    first_level: int
    """The level at which the trees of the first ``partition_count`` shards begin, and below which none shrinks."""

    _growth: _Growth | None

    def __init__(self, partition_count: int) -> None:
        self.partition_count = partition_count
        self.leaves = []
        self.drops = []
        self.journal = array("I")
        self.changed = BitMap()
        self.size_bytes = 0
        self.roots = array("Q")
        self.first_level = LEAST_LEVEL
        self._growth = None
        self.prefix_shift = _HASH_BITS - (self.partition_count - 1).bit_length() - PREFIX_BITS

    def extend(self, shards: int) -> None:
        """Add ``shards`` empty trees."""
        self.roots.extend([0] * shards)
        self.leaves.extend([_NONE] * shards)
        self.drops.extend([PREFIX_BITS - LEAST_LEVEL] * shards)

    def prefix(self, hashed: int) -> int:
        """Return the prefix of a key's hash."""
        return hashed >> self.prefix_shift & PREFIX_MASK

    def toggle(self, shard: int, prefix: int, difference: int, marked: bool = True) -> int:
        """XOR ``difference`` into a leaf and the root, and return the bytes allocated.

        If ``marked``, also record the prefix in the journal.
        """
        growth = 0
        leaves = self.leaves[shard]
        if leaves is _NONE:
            growth = self.plant(shard, prefix, difference)
        else:
            drop = self.drops[shard]
            leaf = prefix >> drop
            primitives.set_number(leaves, leaf, primitives.number_at(leaves, leaf) ^ difference)
        primitives.set_number(self.roots, shard, primitives.number_at(self.roots, shard) ^ difference)
        if marked:
            self.journal.append(shard << PREFIX_BITS | prefix)
        return growth

    def plant(self, shard: int, prefix: int, difference: int) -> int:
        """Create a shard's leaves with its first entry, and return the bytes allocated."""
        level = self._least_level(shard)
        self.drops[shard] = PREFIX_BITS - level
        self.leaves[shard] = leaves = _zeros(level)
        leaves[prefix >> self.drops[shard]] = difference
        growth = leaves_bytes(level)
        self.size_bytes += growth
        return growth

    def _least_level(self, shard: int) -> int:
        """The shards of other replication factors may hold next to nothing."""
        return self.first_level if shard < self.partition_count else LEAST_LEVEL

    # Changes and digests.

    @property
    def has_work(self) -> bool:
        """Whether ``shorten`` or ``grow`` has something to do."""
        return self._growth is not None or len(self.journal) > _JOURNAL_COUNT

    def shorten(self) -> None:
        """Move a slice of a long journal to ``changed``."""
        count = len(self.journal)
        if count > _JOURNAL_COUNT:
            taken = min(max(_JOURNAL_COUNT, count >> _JOURNAL_PART_LOG), _JOURNAL_MOST_COUNT)
            self.changed.update(self.journal[-taken:])
            del self.journal[-taken:]

    def level(self, shard: int) -> int:
        """Return the highest level at which a tree can be compared. A growing tree keeps its old level."""
        growth = self._growth
        return PREFIX_BITS - (growth.drop if growth is not None and growth.shard == shard else self.drops[shard])

    def folded(self, shard: int, level: int) -> "array[int]":
        """Return the leaves folded to a level. Do not modify them. Raises ValueError above the tree's own level."""
        growth = self._growth
        own = self.level(shard)
        if not 0 <= level <= own:
            raise ValueError(f"level: got {level}, expected 0 to {own}")
        leaves = self.leaves[shard]
        if not leaves:
            return _zeros(level)
        if growth is not None and growth.shard == shard:
            leaves = _xor(growth.base, fold(leaves, growth.drop - self.drops[shard]))
        return fold(leaves, own - level)

    def take_changed(self) -> BitMap:
        """Return which prefixes have changed since the last call."""
        changed = self.changed
        self.changed = BitMap()
        changed.update(self.journal)
        del self.journal[:]
        return changed

    def clear(self, shard: int) -> int:
        """Empty a tree, mark all its prefixes as changed, and return the change in bytes."""
        before = self.size_bytes
        self.size_bytes -= self._shard_bytes(shard)
        if self._growth is not None and self._growth.shard == shard:
            self._growth = None
        self.roots[shard] = 0
        self.leaves[shard] = _NONE
        self.drops[shard] = PREFIX_BITS - LEAST_LEVEL
        self.changed.add_range(shard << PREFIX_BITS, (shard + 1) << PREFIX_BITS)
        return self.size_bytes - before

    # Levels.

    def misfit(self, shard: int, count: int) -> int:
        """Return a new level if a tree is too crowded or sparse with ``count`` entries, or else its current level."""
        level = self.level(shard)
        if not self.leaves[shard]:
            return level
        crowded = count > 2 * KEYS_PER_LEAF << level and level < MOST_LEVEL
        least = self._least_level(shard)
        sparse = 4 * count < KEYS_PER_LEAF << level and level > least
        return max(least, wanted_level(count)) if crowded or sparse else level

    def all_fit(self, count: int) -> bool:
        """Return whether the store, with ``count`` entries in all, is so small that no tree needs resizing."""
        return count <= 2 * KEYS_PER_LEAF << LEAST_LEVEL and min(self.drops) == PREFIX_BITS - LEAST_LEVEL

    def shrink(self, shard: int, level: int) -> int:
        """Replace a tree by its folded form, and return the change in bytes, which is negative."""
        assert not self.is_growing, "one change of level at a time"
        before = self.size_bytes
        self.size_bytes -= self._shard_bytes(shard)
        self.leaves[shard] = self.folded(shard, level)[:]
        self.drops[shard] = PREFIX_BITS - level
        self.size_bytes += self._shard_bytes(shard)
        return self.size_bytes - before

    @property
    def is_growing(self) -> bool:
        """Whether ``grow`` has work left."""
        return self._growth is not None

    def start_growth(self, shard: int, level: int) -> int:
        """Start rebuilding a tree at a higher level, and return the bytes allocated."""
        assert self._growth is None, "one change of level at a time"
        fresh = _zeros(level)
        built = _zeros(level)
        self._growth = _Growth(shard, self.leaves[shard], built, self.drops[shard])
        self.leaves[shard], self.drops[shard] = fresh, PREFIX_BITS - level
        growth = 2 * leaves_bytes(level)
        self.size_bytes += growth
        return growth

    def grow(self, budget: int, contributions: Callable[[int, int, int], Iterable[tuple[int, int]]]) -> tuple[int, int]:
        """Rebuild some leaves of the growing tree, and return the change in bytes and the work units used.

        ``contributions(shard, first, end)`` yields (prefix, contribution) for each record and ghost in a prefix range.
        """
        growth = self._growth
        if growth is None:
            return 0, 0
        built = growth.built
        drop = self.drops[growth.shard]
        done = 0
        while growth.done < len(built):
            if done >= budget:
                return 0, done
            first = growth.done
            growth.done = min(len(built), growth.done + _GROWTH_LEAVES)
            for prefix, contribution in contributions(growth.shard, first << drop, growth.done << drop):
                built[prefix >> drop] ^= contribution
                done += GROWTH_COST
            for leaf in range(first, growth.done):
                built[leaf] ^= self.leaves[growth.shard][leaf]
            done += 1
        self._growth = None
        before = self.size_bytes
        self.leaves[growth.shard] = _xor(built, self.leaves[growth.shard])[:]
        self.size_bytes -= leaves_bytes(PREFIX_BITS - growth.drop) + leaves_bytes(PREFIX_BITS - drop)
        return self.size_bytes - before, done

    def recount_bytes(self) -> int:
        """Recompute ``size_bytes`` by visiting every shard."""
        return sum(map(self._shard_bytes, range(len(self.leaves))))

    def _shard_bytes(self, shard: int) -> int:
        if not self.leaves[shard]:
            return 0
        growth = self._growth
        total = leaves_bytes(PREFIX_BITS - self.drops[shard])
        if growth is not None and growth.shard == shard:
            total += leaves_bytes(PREFIX_BITS - growth.drop) + leaves_bytes(PREFIX_BITS - self.drops[shard])
        return total
