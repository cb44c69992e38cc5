"""An index of the number of set bits in each chunk of a bitmap (``members.Index``).

Non-empty chunks are kept in order, in blocks of about a thousand with a total each. A count adds whole blocks, and
single chunks only at both ends. An update moves one block, as in a ``SortedList``. Packed arrays take ten bytes per
chunk.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import attrs

from dynacache.common.datatypes.bit_chunks import CHUNK_BITS, count_bits
from dynacache.core.datatypes.bit_layers import bits_of, is_plain
from dynacache.core.versioning.collections.cells import Cells, cell_payload
from dynacache.core.versioning.untracked import untrack

BLOCK_CHUNKS: Final = 1_024
"""The initial number of chunks in a block. It is split at twice as many."""


@attrs.define(eq=False)
class _Block:
    numbers: "array[int]"
    counts: "array[int]"
    bits: int

    @classmethod
    def of(cls, numbers: Iterable[int], counts: Iterable[int]) -> "_Block":
        held = array("H", counts)
        block = cls(array("Q", numbers), held, sum(held))
        untrack((block, block.numbers, block.counts))
        return block

    def is_full(self) -> bool:
        """Return whether every bit from the block's first chunk to its last is set."""
        chunks = len(self.numbers)
        return self.bits == chunks * CHUNK_BITS and self.numbers[-1] - self.numbers[0] == chunks - 1


@attrs.define(eq=False)
class BitCounts:
    """The number of set bits by chunk number."""

    _blocks: list[_Block] = attrs.field(factory=list)
    _firsts: list[int] = attrs.field(factory=list)
    """The first chunk number of each block."""

    @classmethod
    def of(cls, counts: Mapping[int, int]) -> "BitCounts":
        """Build the index from counts."""
        numbers = sorted(filter(counts.__getitem__, counts))
        parts = [numbers[start : start + BLOCK_CHUNKS] for start in range(0, len(numbers), BLOCK_CHUNKS)]
        return cls([_Block.of(part, map(counts.__getitem__, part)) for part in parts], [part[0] for part in parts])

    def put(self, number: int, count: int) -> None:
        """Set a chunk's count. A count of 0 removes it."""
        index = max(bisect_right(self._firsts, number) - 1, 0)
        if not self._blocks:
            self._blocks = [_Block.of((), ())]
            self._firsts = [number]
        block = self._blocks[index]
        at = bisect_left(block.numbers, number)
        if at < len(block.numbers) and block.numbers[at] == number:
            block.bits -= block.counts[at]
            del block.numbers[at], block.counts[at]
        if count:
            block.numbers.insert(at, number)
            block.counts.insert(at, count)
            block.bits += count
        self._rebalance(index, block)

    def total(self, first: int, end: int) -> int:
        """Return the number of set bits in the chunks [first, end)."""
        low, high = [max(bisect_right(self._firsts, number) - 1, 0) for number in (first, end)]
        whole = sum([block.bits for block in self._blocks[low:high]])
        for sign, index, number in ((-1, low, first), (1, high, end)):
            if index < len(self._blocks):
                block = self._blocks[index]
                whole += sign * sum(block.counts[: bisect_left(block.numbers, number)])
        return whole

    def numbers(self, start: int = 0) -> Iterator[int]:
        """Yield the numbers of the non-empty chunks from ``start``, ascending."""
        index = max(bisect_right(self._firsts, start) - 1, 0)
        for block in self._blocks[index : index + 1]:
            yield from block.numbers[bisect_left(block.numbers, start) :]
        for block in self._blocks[index + 1 :]:
            yield from block.numbers

    def last(self) -> int | None:
        """Return the number of the last non-empty chunk, or None."""
        return self._blocks[-1].numbers[-1] if self._blocks else None

    def first_not_full(self, start: int) -> int:
        """Return the first chunk from ``start`` that is missing or has a clear bit."""
        for block in self._blocks[max(bisect_right(self._firsts, start) - 1, 0) :]:
            if block.numbers[0] > start:
                return start
            if block.is_full():
                start = max(start, block.numbers[-1] + 1)
                continue
            at = bisect_left(block.numbers, start)
            for number, count in zip(block.numbers[at:], block.counts[at:], strict=True):
                if number != start or count != CHUNK_BITS:
                    return start
                start += 1
        return start

    def containers(self) -> Iterable[object]:
        """Return the objects that hold the blocks."""
        return self, self._blocks, self._firsts

    def _rebalance(self, index: int, block: _Block) -> None:
        """Split a large block, or drop an empty one."""
        numbers = block.numbers
        counts = block.counts
        if not numbers:
            del self._blocks[index], self._firsts[index]
        elif len(numbers) >= 2 * BLOCK_CHUNKS:
            halves = [_Block.of(numbers[part], counts[part]) for part in _HALVES]
            self._blocks[index : index + 1] = halves
            self._firsts[index : index + 1] = [half.numbers[0] for half in halves]
        else:
            self._firsts[index] = numbers[0]


_HALVES: Final = (slice(BLOCK_CHUNKS), slice(BLOCK_CHUNKS, None))


class ByNumber:
    """The ``Index`` whose view is ``BitCounts``."""

    def build(self, members: Mapping[bytes, Cells]) -> BitCounts:
        return BitCounts.of({int.from_bytes(name, "big"): _count(cells) for name, cells in members.items()})

    def changed(self, view: BitCounts, gone: Mapping[bytes, Cells], added: Mapping[bytes, Cells]) -> BitCounts:
        for name in gone.keys() - added.keys():
            view.put(int.from_bytes(name, "big"), 0)
        for name, cells in added.items():
            view.put(int.from_bytes(name, "big"), _count(cells))
        return view

    def containers(self, view: BitCounts) -> Iterable[object]:
        return view.containers()


BY_NUMBER: Final = ByNumber()


def _count(cells: Cells) -> int:
    if type(cells) is bytes and is_plain(payload := cell_payload(cells)):
        return count_bits(payload)
    return len(bits_of(cells))
