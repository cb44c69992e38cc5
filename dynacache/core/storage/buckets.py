"""One shard's index: where its entries are, by the hashes of their keys.

A bucket is a ``bytes`` object of 12-byte slots that is searched from its start. Buckets split and merge one at a
time (linear hashing), so the index never pauses to resize. They are ordered by *position*: the bits of the hash below
those of the partition. The Merkle tree has the same order, so a leaf's entries are neighbors.

Anyone can construct keys whose Murmur3 hashes are equal, whatever the seed. So a full bucket *spills* further keys into
a ``dict``, whose hash is keyed. Its order is that of insertion, so runs stay deterministic.
"""

from collections.abc import Iterator
from typing import Final

from dynacache.core.storage import primitives
from dynacache.core.storage.formats import SLOT, SLOT_BYTES
from dynacache.core.storage.merkle.contributions import PREFIX_BITS

SPLIT_COUNT: Final = 28
"""Mean entries per bucket above which one splits. Below a quarter of that, two merge."""

FULL_BYTES: Final = 128 * SLOT_BYTES
"""The size of a full bucket, which ordinary keys do not reach."""


class Buckets:
    """A complete binary tree in a list: bucket ``n`` splits into ``2 * n`` and ``2 * n + 1``, and is then empty.

    A position is in bucket ``(span | position) >> shift`` if that is below ``end``, and otherwise in its parent.
    """

    __slots__ = ("count", "end", "shift", "slots", "span", "spilled")

    span: int
    """The number of positions, a power of two."""

    shift: int
    end: int
    count: int
    slots: list[bytes]
    spilled: dict[int, dict[bytes, bytes]] | None
    """By tree position and key, the slots that did not fit in their buckets."""

    def __init__(self, span: int, shift: int) -> None:
        self.span = span
        self.shift = shift
        self.end = 2
        self.count = 0
        self.slots = [b"", b""]
        self.spilled = None

    def number_of(self, hashed: int) -> int:
        """Return the number of a hash's bucket."""
        number = (hashed & self.span - 1 | self.span) >> self.shift
        return number if number < self.end else number >> 1

    def add(self, hashed: int, key: bytes, slot: bytes) -> None:
        """Add the slot of a key that has none."""
        number = self.number_of(hashed)
        bucket = self.slots[number]
        if len(bucket) < FULL_BYTES:
            self.slots[number] = bucket + slot
        else:
            self._spill(hashed, key, slot)
        self.count += 1
        if 2 * self.count > SPLIT_COUNT * self.end:
            self._grow()

    def remove(self, hashed: int, key: bytes, slot: bytes) -> None:
        """Remove a key's slot."""
        self.swap(hashed, key, slot, b"")
        self.count -= 1
        if 8 * self.count < SPLIT_COUNT * (self.end - 2):
            self._shrink()

    def swap(self, hashed: int, key: bytes, old: bytes, slot: bytes) -> None:
        """Replace a key's slot."""
        number = self.number_of(hashed)
        bucket = primitives.with_slot_replaced(self.slots[number], old, slot)
        if bucket is None:
            self._spill(hashed, key, slot)
        else:
            self.slots[number] = bucket

    def _spill(self, hashed: int, key: bytes, slot: bytes) -> None:
        """Set the slot of a key that is not in its bucket, or remove it if ``slot`` is empty."""
        spilled = self.spilled or {}
        prefix = self._prefix(hashed % self.span)
        if slot:
            spilled.setdefault(prefix, {})[key] = slot
        else:
            del spilled[prefix][key]
            if not spilled[prefix]:
                del spilled[prefix]
        self.spilled = spilled or None

    def find_spilled(self, hashed: int, key: bytes) -> bytes:
        """Return the slot of a spilled key, or nothing."""
        return (self.spilled or {}).get(self._prefix(hashed % self.span), {}).get(key, b"")

    def _prefix(self, position: int) -> int:
        return (position << PREFIX_BITS) // self.span

    def between(self, low: int, high: int) -> Iterator[tuple[int, int, int]]:
        """Yield the slots of a range of positions. Spilled ones lie at the start of their tree position."""
        span = self.span
        number = (span | low) >> self.shift
        last = (span | high - 1) >> self.shift
        buckets = self.slots[number : last + 1] + self.slots[max(number, self.end) >> 1 : (last >> 1) + 1]
        for slot in SLOT.iter_unpack(b"".join(buckets)):
            if low <= slot[0] % span < high:
                yield slot
        if spilled := self.spilled:
            for prefix in range(self._prefix(low - 1) + 1, self._prefix(high - 1) + 1):
                if prefix in spilled:
                    yield from SLOT.iter_unpack(b"".join(spilled[prefix].values()))

    def _grow(self) -> None:
        """Split the next bucket."""
        if self.end + 2 == 2 * self.span:
            return
        number = self.end >> 1
        bucket = self.slots[number]
        byte = self.shift // 8
        bit = 1 << self.shift % 8
        halves: tuple[list[bytes], list[bytes]] = [], []
        for at in range(0, len(bucket), SLOT_BYTES):
            halves[1 if bucket[at + byte] & bit else 0].append(bucket[at : at + SLOT_BYTES])
        self.slots[number] = b""
        self.slots += b"".join(halves[0]), b"".join(halves[1])
        self.end += 2
        if self.end.bit_count() == 1:
            self.shift -= 1

    def _shrink(self) -> None:
        """Merge the two buckets that were split last."""
        if self.end.bit_count() == 1:
            self.shift += 1
        self.end -= 2
        self.slots[self.end >> 1] = self.slots[-2] + self.slots[-1]
        del self.slots[-2:]
