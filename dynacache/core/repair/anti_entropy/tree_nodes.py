"""One Merkle tree over the whole key space, numbered like a binary heap.

Node 1 covers everything, and the children of ``n`` are ``2n`` and ``2n + 1``. The nodes at depth log2(Q) are the
partitions. Below them are the levels of each partition's tree, down to 14-bit prefixes. A node's digest is the XOR of
those below it. One kind of message thus compares any level, and trees of different depths use the same number for the
same key range.

An id is a partition and a prefix in one number, and marks a change. The ids below a node form one range. A node fits in
32 bits for up to 2**16 partitions of one replication factor, or 2**13 of each of several.
"""

import sys
from array import array
from collections.abc import Callable, Iterable, Iterator

import attrs
from pyroaring import BitMap

from dynacache.common.placement.partitions import HASH_BITS, key_hash, numbers_limit, partition_of_key
from dynacache.common.placement.placement import Placement

PREFIX_BITS = 14
"""The bits of a key's hash, after those of the partition, that select its leaf."""

TOP = 1
"""The node above all partitions."""

WALK_LEVELS = 4
"""The levels that one step of a walk descends: sixteen digests per differing node."""

_SWAPPED = sys.byteorder == "little"


def pack_numbers(kind: str, numbers: Iterable[int]) -> bytes:
    """Return numbers as big-endian bytes; ``kind`` is a type code of ``array``: H, I or Q."""
    packed = array(kind, numbers)
    if _SWAPPED:
        packed.byteswap()
    return packed.tobytes()


def unpack_numbers(kind: str, packed: object, limit_count: int) -> "array[int]":
    """Reverse ``pack_numbers``. Raises ValueError for malformed input or more than ``limit_count`` numbers."""
    if type(packed) is not bytes:
        raise ValueError(f"packed numbers: got {packed!r:.80}, expected bytes")
    numbers = array(kind)
    if len(packed) > limit_count * numbers.itemsize:
        raise ValueError(f"packed numbers: got {len(packed)} bytes, expected at most {limit_count * numbers.itemsize}")
    numbers.frombytes(packed)
    if _SWAPPED:
        numbers.byteswap()
    return numbers


@attrs.frozen
class Forest:
    """The tree numbering for ``partition_count`` partitions, a power of two.

    With several replication factors, ``key_partition_count`` is the number that a key's hash selects among. Otherwise
    it is 0.
    """

    partition_count: int
    key_partition_count: int = 0
    partition_depth: int = attrs.field(init=False)
    id_base: int = attrs.field(init=False)
    """The offset from an id to its node at the deepest level."""

    _key_shift: int = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        object.__setattr__(self, "partition_depth", self.partition_count.bit_length() - 1)
        object.__setattr__(self, "id_base", self.partition_count << PREFIX_BITS)
        depth = (self.key_partition_count or self.partition_count).bit_length() - 1
        object.__setattr__(self, "_key_shift", HASH_BITS - PREFIX_BITS - depth)

    @classmethod
    def of(cls, placement: Placement) -> "Forest":
        """Return the numbering of all partitions of a placement."""
        count = placement.partition_count
        if len(placement.partitions) == 1:
            return cls(count)
        return cls(1 << (numbers_limit(count) - 1).bit_length(), count)

    def node(self, partition: int, level: int, leaf: int) -> int:
        """Return the node of a partition's leaf at ``level``."""
        return (self.partition_count | partition) << level | leaf

    def is_node(self, node: int) -> bool:
        """Return whether a number from a peer is a valid node."""
        return 0 < node < 2 * self.id_base

    def level(self, node: int) -> int:
        """Return a node's level in its partition's tree. It is negative for a group of partitions."""
        return node.bit_length() - 1 - self.partition_depth

    def locate(self, node: int) -> tuple[int, int, int]:
        """Return (partition, level, leaf) of a node at or below a partition."""
        level = node.bit_length() - 1 - self.partition_depth
        return (node >> level) - self.partition_count, level, node & ((1 << level) - 1)

    def partition(self, node: int) -> int:
        """Return the partition of a node at or below one."""
        return (node >> self.level(node)) - self.partition_count

    def ids(self, node: int) -> tuple[int, int]:
        """Return the range [first, end) of the ids below a node."""
        width = self.partition_depth + PREFIX_BITS + 1 - node.bit_length()
        return (node << width) - self.id_base, (node + 1 << width) - self.id_base

    def ids_of_partition(self, partition: int) -> tuple[int, int]:
        """Return the range [first, end) of a partition's ids."""
        return partition << PREFIX_BITS, partition + 1 << PREFIX_BITS

    def partitions(self, node: int) -> tuple[int, int]:
        """Return the range [first, end) of a group's partitions."""
        width = self.partition_depth + 1 - node.bit_length()
        return (node << width) - self.partition_count, (node + 1 << width) - self.partition_count

    def id_of(self, key: bytes) -> int:
        """Return the id of a qualified key."""
        partition = partition_of_key(key, self._key_shift + PREFIX_BITS)
        return partition << PREFIX_BITS | key_hash(key) >> self._key_shift & (1 << PREFIX_BITS) - 1

    def leaf_of_id(self, id_: int, level: int) -> int:
        """Return the node at ``level`` above an id."""
        return id_ + self.id_base >> PREFIX_BITS - level

    def fold(self, node: int, level: int) -> int:
        """Return a node's ancestor at ``level``, or the node itself if it is not deeper."""
        return node >> max(0, self.level(node) - level)

    def mask(self, partitions: BitMap) -> BitMap:
        """Return all ids of some partitions."""
        ids = BitMap()
        for partition in partitions:
            ids.add_range(partition << PREFIX_BITS, partition + 1 << PREFIX_BITS)
        return ids

    def leaves(self, ids: BitMap, partitions: BitMap, level_of: Callable[[int], int]) -> Iterator[int]:
        """Yield the distinct leaves of ``partitions`` that contain ``ids``, in order."""
        for partition in partitions:
            id_ = partition << PREFIX_BITS
            end = partition + 1 << PREFIX_BITS
            if not ids.range_cardinality(id_, end):
                continue
            shift = PREFIX_BITS - level_of(partition)
            while id_ < end:
                try:
                    id_ = ids.next_set_bit(id_)
                except ValueError:
                    return
                if id_ >= end:
                    break
                leaf = id_ + self.id_base >> shift
                yield leaf
                id_ = (leaf + 1 << shift) - self.id_base
