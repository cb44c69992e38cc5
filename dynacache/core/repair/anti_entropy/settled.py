"""Settled leaves: differences from one peer that repair could not remove, and that sessions skip.

An example is a value that a full node has evicted and has no room to keep a ghost of. A missing tombstone is never
settled.

Each leaf stores the XOR of both digests, which a write that reaches both sides leaves unchanged. The initiator can thus
compute the digest it expects for any tree node, under any load. A settled leaf costs ten bytes here and none on the
wire.
"""

from array import array
from bisect import bisect_left

import attrs
from pyroaring import BitMap

from dynacache.core.repair.anti_entropy.tree_nodes import PREFIX_BITS, Forest

SETTLED_LIMIT = 1 << 20
"""The maximum number of settled leaves per peer. Further differences are visited by every session."""


@attrs.define(eq=False)
class _Tree:
    """The settled leaves of one partition, sorted."""

    level: int
    leaves: "array[int]" = attrs.field(factory=lambda: array("H"))
    differences: "array[int]" = attrs.field(factory=lambda: array("Q"))
    total: int = 0


@attrs.define(eq=False)
class Settled:
    """Settled leaves by partition. ``total`` is the XOR of all their differences."""

    forest: Forest
    count: int = 0
    total: int = 0
    _trees: dict[int, _Tree] = attrs.field(factory=dict)

    def under(self, node: int) -> int:
        """Return the XOR of the settled differences below a node, which must satisfy ``fits``."""
        trees = self._trees
        if not trees:
            return 0
        if node == 1:
            return self.total
        forest = self.forest
        if forest.level(node) < 0:
            first, end = forest.partitions(node)
            total = 0
            for partition, tree in trees.items():
                if first <= partition < end:
                    total ^= tree.total
            return total
        partition, level, leaf = forest.locate(node)
        found = trees.get(partition)
        if found is None:
            return 0
        return _range_total(found, leaf << found.level - level, leaf + 1 << found.level - level)

    def fits(self, node: int, *, exactly: bool = False) -> bool:
        """Return whether the node's partition is settled at the node's level or, unless ``exactly``, a deeper one."""
        forest = self.forest
        if not self._trees or forest.level(node) < 0:
            return True
        tree = self._trees.get(forest.partition(node))
        return tree is None or (tree.level == forest.level(node) if exactly else tree.level >= forest.level(node))

    def level(self, partition: int) -> int | None:
        """Return the level of a partition's settled leaves, or None."""
        tree = self._trees.get(partition)
        return None if tree is None else tree.level

    def settle(self, node: int, difference: int) -> bool:
        """Record a leaf's difference, or remove it with 0. Returns False at the limit. The leaf must fit exactly."""
        partition, level, leaf = self.forest.locate(node)
        assert level <= PREFIX_BITS
        tree = self._trees.get(partition)
        assert tree is None or tree.level == level
        if tree is None:
            if not difference:
                return True
            tree = self._trees[partition] = _Tree(level)
        index = bisect_left(tree.leaves, leaf)
        known = index < len(tree.leaves) and tree.leaves[index] == leaf
        if not known and difference and self.count >= SETTLED_LIMIT:
            return False
        before = tree.differences[index] if known else 0
        if known and difference:
            tree.differences[index] = difference
        elif known:
            del tree.leaves[index], tree.differences[index]
            self.count -= 1
        elif difference:
            tree.leaves.insert(index, leaf)
            tree.differences.insert(index, difference)
            self.count += 1
        tree.total ^= before ^ difference
        self.total ^= before ^ difference
        if not tree.leaves:
            del self._trees[partition]
        return True

    def forget(self, partition: int) -> list[int]:
        """Remove and return a partition's settled leaves."""
        tree = self._trees.pop(partition, None)
        if tree is None:
            return []
        self.count -= len(tree.leaves)
        self.total ^= tree.total
        return [self.forest.node(partition, tree.level, leaf) for leaf in tree.leaves]

    def forget_all(self, partitions: BitMap) -> None:
        if self._trees:
            for partition in partitions:
                self.forget(partition)


def _range_total(tree: _Tree, first: int, end: int) -> int:
    total = 0
    for index in range(bisect_left(tree.leaves, first), bisect_left(tree.leaves, end)):
        total ^= tree.differences[index]
    return total
