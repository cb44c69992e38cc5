"""A balloon in Python's allocator: memory that small objects have left goes back to the system.

What: CPython keeps objects of up to 512 bytes in *pools* of 16 KiB, and gives back only whole arenas of 64 pools. After
small values have made way for large ones nearly all pools are free and no arena is. ``inflate`` allocates free pools,
block by block, and tells the system that their pages hold nothing; ``deflate`` frees some when small objects run short.

Invariant: pages are dropped only of a pool whose blocks are all ours, and never the first, which has the pool's header.
Nothing of the allocator is read or written but through ``PyObject_Malloc`` and ``PyObject_Free``. Where blocks do not
lie as expected (another allocator, larger pages, not Linux) nothing is taken.

Why page faults end it: the allocator does not tell how many pools are free, but one that it had to make anew shows by
its faults. The idea is that of balloon drivers in virtual machines.
"""

import ctypes
import mmap
import resource
import sys
from array import array
from collections import Counter
from collections.abc import Iterator
from typing import Final

import attrs

__all__ = ["DEFLATE_INTERVAL_S", "STEP_POOLS", "Balloon"]

DEFLATE_INTERVAL_S: Final = 0.1
"""How often ``deflate`` wants to be called while pools are held."""

STEP_POOLS: Final = 64
"""Pools that one step takes or frees at most: a millisecond or two."""

_POOL_BYTES: Final = 16 * 1024
_HEADER_BYTES: Final = 48
_BLOCK_BYTES: Final = 512
_ROOM_BYTES: Final = _POOL_BYTES - _HEADER_BYTES
_BLOCKS: Final = _ROOM_BYTES // _BLOCK_BYTES
_DROPPED_BYTES: Final = _POOL_BYTES - mmap.PAGESIZE
_PROBE_POOLS: Final = 4
_PROBE_SIZES: Final = range(64, _BLOCK_BYTES + 1, 16)
_WORKS: Final = sys.platform == "linux" and _DROPPED_BYTES > 0

_allocate = ctypes.PYFUNCTYPE(ctypes.c_size_t, ctypes.c_size_t)(("PyObject_Malloc", ctypes.pythonapi))
_free = ctypes.PYFUNCTYPE(None, ctypes.c_size_t)(("PyObject_Free", ctypes.pythonapi))
_advise = ctypes.PYFUNCTYPE(ctypes.c_int, ctypes.c_size_t, ctypes.c_size_t, ctypes.c_int)(
    ("madvise", ctypes.CDLL(None))
)


@attrs.define(eq=False)
class Balloon:
    """The pools that are held, by their addresses. Once they come to ``limit_bytes`` no more are taken."""

    limit_bytes: int
    _probe_bytes: int = attrs.field(init=False, default=_BLOCK_BYTES)
    """The size of blocks by which ``deflate`` asks for free pools."""
    _pools: "array[int]" = attrs.field(init=False, factory=lambda: array("Q"))

    @property
    def released_bytes(self) -> int:
        """What the system has back."""
        return len(self._pools) * _DROPPED_BYTES

    def inflate(self) -> Iterator[None]:
        """Take the pools that are free, yielding after each step; to be run to its end."""
        gaps = array("Q")  # blocks of pools in use: they are handed out first, again and again unless they are held
        is_over = not _WORKS
        while not is_over and len(self._pools) * _POOL_BYTES < self.limit_bytes:
            blocks, is_short = _take(STEP_POOLS, _BLOCK_BYTES)
            is_over = is_short or any(block % _BLOCK_BYTES != _HEADER_BYTES for block in blocks)
            gaps.extend(blocks if is_over else self._keep_whole_pools(blocks))
            yield
        for first in range(0, len(gaps), STEP_POOLS * _BLOCKS):
            for block in gaps[first : first + STEP_POOLS * _BLOCKS]:
                _free(block)
            yield

    def deflate(self) -> None:
        """Free some pools if the allocator has run out of them."""
        if not self._pools:
            return
        blocks, is_short = _take(_PROBE_POOLS, self._probe_bytes)
        if is_short:
            blocks.update(*map(_blocks_of, self._pools[-STEP_POOLS:]))
            del self._pools[-STEP_POOLS:]
        elif max(Counter(block // _POOL_BYTES for block in blocks).values()) < _ROOM_BYTES // self._probe_bytes:
            # Only gaps in pools of this size were met, which tells nothing. A size that is in demand has none.
            self._probe_bytes = _PROBE_SIZES[_PROBE_SIZES.index(self._probe_bytes) - 1]
        for block in blocks:
            _free(block)

    def _keep_whole_pools(self, blocks: set[int]) -> list[int]:
        """Keep the pools of which these are all blocks, and drop their pages; return the other blocks."""
        pools = {block - block % _POOL_BYTES for block in blocks}
        whole = {pool for pool in pools if blocks.issuperset(_blocks_of(pool))}
        for pool in whole:
            _advise(pool + mmap.PAGESIZE, _DROPPED_BYTES, mmap.MADV_DONTNEED)
        self._pools.extend(whole)
        return [block for block in blocks if block - block % _POOL_BYTES not in whole]


def _blocks_of(pool: int) -> range:
    first = pool + _HEADER_BYTES
    return range(first, first + _BLOCKS * _BLOCK_BYTES, _BLOCK_BYTES)


def _take(pools: int, block_bytes: int) -> tuple[set[int], bool]:
    """Allocate the blocks of so many pools; return them, and whether it ended early at a pool that was not resident."""
    blocks: set[int] = set()
    for _ in range(pools):
        before = _faults()
        taken = list(map(_allocate, [block_bytes] * (_ROOM_BYTES // block_bytes)))
        is_new = _faults() - before >= _DROPPED_BYTES // mmap.PAGESIZE
        blocks.update(taken)
        if is_new:
            return blocks, True
    return blocks, False


def _faults() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt
