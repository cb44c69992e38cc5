"""The ``state`` field of repair messages: the sender's warming and stale partitions.

A third element says when the stale ones last synchronized, as far as that is known.

Both sides must exclude the same incomplete replicas, or they would compare different things.

A set of partitions is empty bytes, a roaring bitmap, or a zero byte and one bit per partition if that is shorter.
Roaring takes two bytes for each scattered number, and a node that was down lists hundreds in every message.
"""

from collections.abc import Mapping

from pyroaring import BitMap

STATE_LIMIT_BYTES = 16_384
"""The maximum size of an encoded set. 65,536 partitions take at most 8 KiB."""

_PLAIN = b"\0"
"""No roaring bitmap starts with this byte."""
_BITS_OF = [[bit for bit in range(8) if byte >> bit & 1] for byte in range(256)]


def pack_partitions(partitions: BitMap) -> bytes:
    """Encode a set of partitions."""
    if not partitions:
        return b""
    roaring = bytes(partitions.serialize())
    plain_bytes = partitions.max() // 8 + 1
    if len(roaring) <= plain_bytes:
        return roaring
    bits = bytearray(plain_bytes)
    for partition in partitions:
        bits[partition >> 3] |= 1 << (partition & 7)
    return _PLAIN + bits


def unpack_partitions(packed: object, partition_count: int) -> BitMap:
    """Decode a set of partitions. Raises ValueError if it is malformed or has one that does not exist."""
    if type(packed) is not bytes or len(packed) > STATE_LIMIT_BYTES:
        raise ValueError(f"partitions: got {packed!r:.80}, expected at most {STATE_LIMIT_BYTES} bytes")
    if not packed:
        return BitMap()
    if packed.startswith(_PLAIN):
        partitions = BitMap([8 * index + bit for index, byte in enumerate(packed[1:]) for bit in _BITS_OF[byte]])
    else:
        partitions = BitMap.deserialize(packed)
    if partitions and partitions.max() >= partition_count:
        raise ValueError(f"partitions: got {partitions.max()}, expected numbers below {partition_count}")
    return partitions


def pack_times(times_ms: Mapping[int, int]) -> list[list[object]]:
    """Encode a time for each partition, as pairs of a second and its partitions."""
    by_second: dict[int, BitMap] = {}
    for partition, time_ms in times_ms.items():
        by_second.setdefault(time_ms // 1000, BitMap()).add(partition)
    return [[second, pack_partitions(partitions)] for second, partitions in by_second.items()]


def unpack_times(pairs: object, partition_count: int) -> dict[int, int]:
    """Decode the result of `pack_times`. Raises ValueError."""
    if not isinstance(pairs, list | tuple) or len(pairs) > partition_count:
        raise ValueError(f"times: got {pairs!r:.80}, expected at most {partition_count} pairs")
    times_ms: dict[int, int] = {}
    for pair in pairs:
        match pair:
            case [int(second), partitions]:
                times_ms |= dict.fromkeys(unpack_partitions(partitions, partition_count), second * 1000)
            case _:
                raise ValueError(f"times: got {pair!r:.80}, expected a second and partitions")
    return times_ms


def pack_state(warming: BitMap, stale: BitMap, last_syncs_ms: Mapping[int, int] | None = None) -> list[object]:
    """Encode the ``state`` field."""
    state: list[object] = [pack_partitions(warming), pack_partitions(stale)]
    if stale and last_syncs_ms:
        state.append(pack_times({each: last_syncs_ms[each] for each in stale if each in last_syncs_ms}))
    return state


def unpack_last_syncs(state: object, partition_count: int) -> dict[int, int]:
    """Return the known sync times of the stale partitions in a ``state`` field. Raises ValueError."""
    match state:
        case [_, _, times]:
            return unpack_times(times, partition_count)
    return {}


def unpack_state(state: object, partition_count: int) -> tuple[BitMap, BitMap]:
    """Decode the ``state`` field into (warming, stale). Raises ValueError."""
    match state:
        case [warming, stale] | [warming, stale, [*_]]:
            return unpack_partitions(warming, partition_count), unpack_partitions(stale, partition_count)
    raise ValueError(f"state: got {state!r:.80}, expected two bitmaps")


def is_outdated(synced_ms: int | None, other_synced_ms: int | None, stale_after_ms: int) -> bool:
    """Return whether a replica was already stale when another last synchronized. None is an unknown time.

    It compares whole seconds, as they are sent, so that both nodes reach the same verdict.
    """
    if synced_ms is None or other_synced_ms is None:
        return False
    return (other_synced_ms // 1000 - synced_ms // 1000) * 1000 > stale_after_ms
