"""Maps a key to its partition and Merkle leaf.

A qualified key (``namespaces.names``) has one 32-bit hash. Its top bits are the partition, and the next bits the leaf.
The mapping is the same on every platform and in every release. The partition count Q is a power of two, fixed at
bootstrap (Dynamo, section 6.2, strategy 3), so ownership, repair and transfer share one unit and trees keep their
shape.

Keys of a namespace with its own replication factor f use the partitions from ``f * Q`` on. Those of a *colocated*
namespace are partitioned by the namespace alone. Both settings are part of the key (a zero byte, a length, and that
many bytes ending in the *layout* byte), so all nodes compute the same partition whatever they know of namespaces.

A key that begins with a non-empty *hash tag* is partitioned by its namespace and tag alone. ``{user:7}:cart`` and
``{user:7}:profile`` thus have the same owners and can share an atomic batch. The leaf still depends on the whole key,
so a tag with many keys fills its tree evenly.

A *slotted* namespace follows Redis Cluster instead. The partition is the top bits of the key's *hash slot* (`slot_of`),
so each partition is a range of slots, and a hash tag may be anywhere in the key. This too is part of the layout.

Hot paths inline ``mmh3_32_uintdigest(key, 0) >> shift`` for keys that do not begin with a zero byte. Tagged keys always
begin with one, because clients escape them.
"""

from binascii import crc_hqx
from collections.abc import Callable
from typing import Final

from dynacache.common.namespaces.names import (
    COLOCATED,
    COLOCATED_LAYOUTS,
    LAYOUTS,
    MAX_LAYOUT,
    NAME_AT,
    NAME_LENGTH_AT,
    SLOTTED,
    factor_of,
)
from dynacache.common.placement.checks import WireValueError, shown
from dynacache.common.placement.murmur import hash_32, hash_128

HASH_BITS: Final = 32
DEFAULT_PARTITION_COUNT: Final = 1024
LARGEST_DEFAULT_PARTITION_COUNT: Final = 8192
"""With more, ring changes would pause a node for too long, and namespaces could not have their own factors."""
_PARTITIONS_PER_NODE: Final = 64
MIN_PARTITION_COUNT: Final = 16
MAX_PARTITION_COUNT: Final = 65_536
MAX_FACTOR: Final = 9
"""The largest replication factor."""
SLOT_BITS: Final = 14
SLOT_COUNT: Final = 1 << SLOT_BITS
"""The hash slots of Redis Cluster. A slotted namespace cannot have more partitions."""
_SLOT_MASK: Final = SLOT_COUNT - 1
_SLOT_TO_HASH: Final = HASH_BITS - SLOT_BITS
_OPENING: Final = ord("{")


key_hash: Callable[[bytes], int] = hash_32
"""Return the 32-bit unsigned hash of a qualified key."""


def partition_count_for(node_count: int) -> int:
    """Return the partition count of a new cluster: 64 to 128 per node, within the limits of the default."""
    power_of_two = 1 << (node_count * _PARTITIONS_PER_NODE - 1).bit_length()
    return min(max(power_of_two, DEFAULT_PARTITION_COUNT), LARGEST_DEFAULT_PARTITION_COUNT)


def partition_shift(partition_count: object) -> int:
    """Return the right shift that turns a hash into its partition.

    Raises ``WireValueError`` unless the count is a power of two between 16 and 65,536.
    """
    if (
        type(partition_count) is not int
        or not MIN_PARTITION_COUNT <= partition_count <= MAX_PARTITION_COUNT
        or partition_count & (partition_count - 1)
    ):
        expected = f"a power of two between {MIN_PARTITION_COUNT} and {MAX_PARTITION_COUNT}"
        raise WireValueError(f"partition count: got {shown(partition_count)}, expected {expected}")
    return HASH_BITS + 1 - partition_count.bit_length()


def partition_of(hashed: int, partition_count: int) -> int:
    """Return the partition of a key's hash: its top bits."""
    return hashed >> partition_shift(partition_count)


def slot_of(key: bytes) -> int:
    """Return the Redis Cluster hash slot of an application's key: the CRC16 of its hash tag, or else of all of it.

    The hash tag is what lies between the first ``{`` and the next ``}``, unless that is empty.
    """
    if _OPENING in key:
        start = key.find(b"{") + 1
        end = key.find(b"}", start)
        if end > start:
            key = key[start:end]
    return crc_hqx(key, 0) & _SLOT_MASK


def partition_of_key(key: bytes, shift: int) -> int:
    """Return a qualified key's partition. Raises ``IndexError`` for a malformed key."""
    if key[0]:
        return hash_32(key, 0) >> shift
    start = NAME_AT + key[NAME_LENGTH_AT]
    layout = key[start - 1]
    if COLOCATED <= layout <= MAX_LAYOUT:
        if layout >= SLOTTED:
            return (slot_of(key[start:]) << _SLOT_TO_HASH >> shift) + (layout - SLOTTED << HASH_BITS - shift)
        return (hash_32(key[:start], 0) >> shift) + (layout - COLOCATED << HASH_BITS - shift)
    partition = hash_32(tag_in(key) or key if key[start : start + 1] == b"{" else key, 0) >> shift
    return partition + (layout << HASH_BITS - shift) if layout <= MAX_FACTOR else partition


def partitions_of(head: bytes, shift: int) -> range:
    """Return the partitions of the namespace whose keys begin with ``head`` between nodes."""
    layout = layout_in(head) if head else 0
    if layout in COLOCATED_LAYOUTS:
        only = partition_of_key(head, shift)
        return range(only, only + 1)
    factor = factor_of(layout)
    return range(factor << HASH_BITS - shift, factor + 1 << HASH_BITS - shift)


def tag_in(key: bytes) -> bytes:
    """Return a qualified key up to the end of its hash tag, empty for one without a tag."""
    start = NAME_AT + key[NAME_LENGTH_AT] if len(key) > 1 and not key[0] else len(key)
    end = key.find(b"}", start)
    return key[: end + 1] if end > start + 1 and key[start] == _OPENING else b""


def layout_in(key: bytes) -> int:
    """Return the layout that a qualified key names, or 0. Raises as `partition_of_key`."""
    if key[0]:
        return 0
    layout = key[NAME_LENGTH_AT + key[NAME_LENGTH_AT]]  # the last byte of the name
    return layout if layout in LAYOUTS else 0


def factor_in(key: bytes) -> int:
    """Return the replication factor that a qualified key names, 0 for the cluster's. Raises as `partition_of_key`."""
    return factor_of(layout_in(key))


def largest_factor(partition_count: int) -> int:
    """Return the largest replication factor that a namespace can have besides the cluster's; 0 for none.

    The store keeps a partition number in 16 bits, and anti-entropy a tree node in 32.
    """
    if partition_count > LARGEST_DEFAULT_PARTITION_COUNT:
        return 0
    return min(MAX_FACTOR, MAX_PARTITION_COUNT // partition_count - 1)


def numbers_limit(partition_count: int) -> int:
    """Return an upper bound on the partition numbers of all replication factors."""
    return (MAX_FACTOR + 1) * partition_count


def fingerprint(key: bytes) -> int:
    """Return the 64-bit hash that binds a context to its key. It is independent of ``key_hash``."""
    return hash_128(key, 0)[0]
