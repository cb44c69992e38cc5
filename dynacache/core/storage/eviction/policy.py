"""The base of the eviction policies, which by itself is ``noeviction``.

A policy owns the queues of segments that hold its entries, and an array of one-byte *cells*, indexed by key hash. Every
use of an entry is ``cells[slot] = steps[cells[slot]]``, where ``steps`` is the policy's 256-byte table, so the hot path
is the same for all policies. Uses are not counted in the entries, because other replicas report them by hash alone.

Keys that share a cell cost LRU up to two points of hit ratio with few cells per entry and half a point with many, so
the array has four to eight cells per entry, and more while it is small. It doubles by copying itself, in steps.
"""

from collections import deque
from collections.abc import Callable, Iterable
from math import inf
from typing import Final

from dynacache.core.storage.segments import Entry, Queue
from dynacache.core.storage.tables import Table

LEAST_CELLS: Final = 1 << 17
"""Cells of a policy before it grows, where the limit has room for them."""

READ_SAMPLE_SPAN: Final = 15
"""One read in eight, on average, is reported to other replicas, besides those that a policy calls ``news``."""

READS_LIMIT: Final = 32_768
"""Reads that wait to be reported. They take a megabyte."""

_REPORTS_PER_STAY: Final = 4
"""Reports of reads during the stay of an unused new entry. A full store, which also evicts, makes twice as many."""

_LEAST_REPORT_BYTES: Final = 16 * 1024
_HASH_COUNT: Final = 1 << 32
_CELLS_AN_ENTRY: Final = 4
_COPIED_CELLS: Final = 1 << 20
_BYTES_A_FIRST_CELL: Final = 16
_BYTES_A_CELL: Final = 32
_FEWEST_CELLS: Final = 1 << 10


class EvictionPolicy:
    """Chooses a queue for each new entry, and victims. ``limit_bytes`` sizes the cells; 0 if uses do not matter."""

    evicts = False

    def __init__(self, table: Table, limit_bytes: int = 0, sampled: bool = False) -> None:
        self.table = table
        self.main = Queue(table, listed_bytes=0) if sampled else Queue(table)
        self.small = Queue(table)
        first = _first_cells(limit_bytes) if limit_bytes else 1
        self.cells = bytearray(first)
        self.mask = first - 1
        self._cell_limit = _power_of_two(max(first, min(_HASH_COUNT, limit_bytes // _BYTES_A_CELL)))
        self.steps = bytes(range(256))
        self.reads: deque[int] = deque(maxlen=READS_LIMIT)
        """``partition << 32 | hash`` of some keys that were read."""
        self.news = bytes(256)
        """By cell value, whether a read is always reported, because it may be what saves the entry."""
        self.is_restoring = False
        """While this is set, new entries are ones that were held before, and ``admit`` keeps their cells."""
        self.on_reads_due: Callable[[], None] = lambda: None
        """Called when other replicas need ``reads``, because they may soon evict those entries."""
        self._bytes_until_report: float = _LEAST_REPORT_BYTES
        self.newcomer_share = inf
        """The share of all entries that is evicted before an unused new one is; infinite if uses do not matter."""

    @property
    def count(self) -> int:
        """The number of entries."""
        return self.main.count + self.small.count

    @property
    def entry_bytes(self) -> int:
        """The memory of the entries."""
        return self.main.size_bytes + self.small.size_bytes

    def admit(self, hashed: int, size: int, returned: bool) -> Queue:
        """Return the queue for a new entry. ``returned`` says that its key was evicted not long ago."""
        return self.main

    def count_turnover(self, size: int) -> None:
        """Count bytes that were inserted or evicted. Other replicas may be full even if this one is not."""
        self._bytes_until_report -= size
        if self._bytes_until_report <= 0:
            self._request_report()

    def _request_report(self) -> None:
        stay_bytes = (self.main.size_bytes + self.small.size_bytes) * self.newcomer_share
        self._bytes_until_report = max(_LEAST_REPORT_BYTES, stay_bytes / _REPORTS_PER_STAY)
        self.on_reads_due()

    def begin_search(self) -> None:
        """Start a series of ``victim`` calls, between which the node does nothing else."""

    def victim(self, spared: bytes | None) -> "Entry | None":
        """Return the entry to evict, never that of the key ``spared``, or None. Other entries may move."""
        return None

    def uses_by_cell(self) -> bytes:
        """Return a table from a cell's value to how much its entry is used, from 0 (not at all) to 3."""
        return bytes(256)

    def use(self, hashed: int) -> int:
        """Count a use of a key; return the previous value of its cell."""
        slot = hashed & self.mask
        cell = self.cells[slot]
        self.cells[slot] = self.steps[cell]
        return cell

    def touch(self, hashes: Iterable[int]) -> None:
        """Count a use of each of these keys."""
        for hashed in hashes:
            self.use(hashed)

    def grow(self) -> int:
        """Take a step of doubling the cells if there are too few; return the growth in bytes."""
        size = self.mask + 1
        cells = self.cells
        if len(cells) == size and (size >= self._cell_limit or self.count * _CELLS_AN_ENTRY <= size):
            return 0
        copied = len(cells) - size
        part = min(size, _COPIED_CELLS)
        try:
            cells += cells[copied : copied + part]
        except MemoryError:  # The caller is in the middle of an insert, and fewer cells only cost hits.
            return 0
        if len(cells) == 2 * size:
            self.mask = 2 * size - 1
        return part

    def shrink(self, limit_bytes: int) -> None:
        """If there are no entries, keep only the cells that a policy starts with under this limit."""
        if not self.count:
            del self.cells[_first_cells(limit_bytes) :]
            self.mask = len(self.cells) - 1


def _first_cells(limit_bytes: int) -> int:
    return _power_of_two(max(_FEWEST_CELLS, min(LEAST_CELLS, limit_bytes // _BYTES_A_FIRST_CELL)))


def _power_of_two(number: int) -> int:
    return 1 << number.bit_length() - 1
