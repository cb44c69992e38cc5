"""One shard's index: where its entries are, by the hashes of their keys.

A bucket is a ``bytes`` object of 12-byte slots, which ``bytes.find`` searches in C. Buckets split and merge one at a
time (linear hashing), so the index never pauses to resize. They are ordered by *position*: the bits of the hash below
those of the partition. The Merkle tree has the same order, so a leaf's entries are neighbours.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

SLOT: Final = struct.Struct("<III")
"""A key's hash, and the segment number and offset of its entry."""

SLOT_BYTES: Final = SLOT.size

SPLIT_COUNT: Final = 20
"""Mean entries per bucket above which one splits. Below a quarter of that, two merge."""


@dataclass(eq=False, repr=False, slots=True)
class Buckets:
    """The first ``split`` buckets cover ``2**shift`` positions each, and the others twice as many."""

    mask: int
    """Gives the position of a hash."""

    shift: int
    split: int = 0
    count: int = 0
    slots: list[bytes] = field(default_factory=lambda: [b""])

    def number(self, position: int) -> int:
        """Return the number of the bucket that covers a position."""
        number = position >> self.shift
        return number if number < self.split else number + self.split >> 1

    def locate(self, slot: bytes, hashed: int) -> tuple[int, int]:
        """Return the number of the bucket that holds a slot, and the slot's offset in it."""
        number = (hashed & self.mask) >> self.shift
        if number >= self.split:
            number = number + self.split >> 1
        bucket = self.slots[number]
        at = bucket.index(slot)
        while at % SLOT_BYTES:
            at = bucket.index(slot, at + 1)
        return number, at

    def between(self, first: int, end: int) -> Iterator[tuple[int, int, int]]:
        """Yield the slots of a range of positions."""
        mask = self.mask
        for bucket in self.slots[self.number(first) : self.number(end - 1) + 1]:
            for slot in SLOT.iter_unpack(bucket):
                if first <= slot[0] & mask < end:
                    yield slot

    def grow(self) -> None:
        """Split the next bucket."""
        if not self.shift and self.split + 1 == len(self.slots):
            return
        number, (byte, bit) = self.split, divmod(self.shift, 8)
        bucket, bit = self.slots[number], 1 << bit
        slots = [bucket[at : at + SLOT_BYTES] for at in range(0, len(bucket), SLOT_BYTES)]
        low, high = [slot for slot in slots if not slot[byte] & bit], [slot for slot in slots if slot[byte] & bit]
        self.slots[number : number + 1] = b"".join(low), b"".join(high)
        self.split += 2
        if self.split == len(self.slots):
            self.shift, self.split = self.shift - 1, 0

    def shrink(self) -> None:
        """Merge the two buckets that were split last."""
        if not self.split:
            self.shift, self.split = self.shift + 1, len(self.slots)
        self.split = number = self.split - 2
        self.slots[number : number + 2] = [self.slots[number] + self.slots[number + 1]]
