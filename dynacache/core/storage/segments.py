"""A log of segments in anonymous ``mmap`` memory, after RAMCloud and Segcache.

An entry is a header, a key and a record. Entries are appended to the newest segment of a *queue*, so a queue holds its
entries in insertion order. A removed entry is marked dead, and a segment is freed when all of its entries are. The
cleaner frees the others by moving their live entries forward (``Table.clean``).

A record that shrinks leaves a *gap* behind it, into which it can grow again. A gap is a dead entry without a key.

A sealed segment gives back the pages behind its end, so it can be sealed early at no cost. A large entry gets a segment
of its own, and is never copied.

No change to the store fails because the system refuses a mapping. The heap takes the entry instead, and the refusal
lowers the store's limit (``memory.ceiling``).
"""

import mmap
import sys
from array import array
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any, Final, TypeAlias

from dynacache.core.storage import primitives
from dynacache.core.storage.formats import HEADER_BYTES
from dynacache.core.storage.heap_memory import HeapMemory
from dynacache.core.versioning.untracked import untrack

OFFSET_BITS: Final = 20
"""An entry starts within the first ``2**OFFSET_BITS`` bytes of its segment."""

WORK_BYTES_LOG: Final = 12
"""Copying ``2**WORK_BYTES_LOG`` bytes counts as much as examining one entry."""

_PAGE_BYTES: Final = 4096
"""The unit of segment sizes. It is not the system's page size, so that a store behaves alike on every machine."""

_GAP_BYTES: Final = 32
"""The gap that lets a record change its length by less than a header."""

_SPARE_COUNT: Final = 2
"""Freed segments that are kept for reuse, which saves a page fault for every page."""

CAN_RESIZE = sys.platform == "linux"
"""Whether the system has ``mremap``. Elsewhere, a mapping shrinks by being copied."""

Entry: TypeAlias = "tuple[Segment, int, int, bytes, int]"
"""(segment, offset, shard, key, length of the record). Valid until the entry is resized, moved or removed."""

Memory: TypeAlias = mmap.mmap | HeapMemory


def _map(size: int, protection: int = mmap.PROT_READ | mmap.PROT_WRITE) -> mmap.mmap | None:
    try:
        return mmap.mmap(-1, size, mmap.MAP_PRIVATE, protection)
    except (OSError, MemoryError):
        return None


def hold(size: int, count: int) -> list[mmap.mmap]:
    """Take address space and ``count`` more of the process's mappings, all or none. Dropping the list frees them.

    They use no memory. The kernel joins like neighbors, so the counted ones alternate in their protection.
    """
    held = []
    for index in range(1 + count):
        data = _map(mmap.PAGESIZE, index % 2 * mmap.PROT_READ) if index else _map(size)
        if data is None:
            return []
        held.append(data)
    return held


def _drop_pages(data: mmap.mmap, start: int) -> None:
    """Free a mapping's pages from ``start`` on, for good. On macOS, ``MADV_DONTNEED`` would keep their contents."""
    start += -start % mmap.PAGESIZE
    if start >= len(data):
        return
    with suppress(OSError):  # locked memory
        data.madvise(getattr(mmap, "MADV_FREE_REUSABLE", mmap.MADV_DONTNEED), start)


def segment_bytes_for(limit_bytes: int) -> int:
    """Return the segment size for a memory limit: about 1/256 of it, from 4 KiB to 1 MiB."""
    return max(_PAGE_BYTES, 1 << min(OFFSET_BITS, max(0, limit_bytes.bit_length() - 9)))


class Segment:
    """One mapping, which sealing may replace. Its entries end at ``data.tell()``."""

    __slots__ = ("data", "front", "hand", "number", "offsets", "queue", "room", "timers")

    number: int
    data: Memory
    queue: "Queue"
    room: int
    """Bytes that may still be appended."""

    front: int
    """All entries before this offset are dead."""

    hand: int
    """The offset at which ``next_entry`` continues."""

    timers: "array[int]"
    """See ``expiry.wheel``."""

    offsets: "array[int]"
    """Where the live entries and some dead ones start, if they have the queue's ``listed_bytes``."""

    def __init__(self, number: int, data: Memory, queue: "Queue", room: int) -> None:
        self.number = number
        self.data = data
        self.queue = queue
        self.room = room
        self.front = 0
        self.hand = 0
        self.timers = array("Q")
        self.offsets = array("I")

    def append(self, shard: int, key: bytes, record: bytes) -> int:
        """Write a live entry, which must fit; return its offset."""
        data = self.data
        offset = data.tell()
        size = HEADER_BYTES + len(key) + len(record)
        self.room -= size
        data.write(primitives.pack_header(1, shard, len(key), len(record)) + key)
        data.write(record)
        if size >= self.queue.listed_bytes:
            self.offsets.append(offset)
        return offset

    def entry(self, offset: int) -> "Entry | None":
        """Return the entry at an offset, or None if it is dead."""
        data = self.data
        is_live, shard, key_size, size = primitives.read_header(data, offset)
        if not is_live:
            return None
        start = offset + HEADER_BYTES
        return self, offset, shard, data[start : start + key_size], size

    def first(self) -> Entry:
        """Return the oldest live entry. Every segment has one."""
        data = self.data
        offset = self.front
        while True:
            is_live, shard, key_size, size = primitives.read_header(data, offset)
            start = offset + HEADER_BYTES
            if is_live:
                self.front = offset
                return self, offset, shard, data[start : start + key_size], size
            offset = start + key_size + size

    def next_entry(self) -> Entry:
        """Return the live entries one per call, and start again after the last."""
        data = self.data
        while True:
            offset = self.hand if self.front <= self.hand < data.tell() else self.first()[1]
            is_live, shard, key_size, size = primitives.read_header(data, offset)
            start = offset + HEADER_BYTES
            self.hand = start + key_size + size
            if is_live:
                return self, offset, shard, data[start : start + key_size], size

    def next_listed(self) -> "Entry | None":
        """As ``next_entry``, for the entries in ``offsets``. Return None if there are none."""
        offsets = self.offsets
        while offsets:
            offset = offsets.pop(0)
            if entry := self.entry(offset):
                offsets.append(offset)
                return entry
        return None


class Queue:
    """Segments in the order in which they were written."""

    table: Any
    """The ``Table`` that indexes these entries."""

    listed_bytes: int
    """Entries of at least this size can be found without a walk through their segment, at four bytes each."""

    segments: list[Segment]
    head: Segment | None
    """The segment that takes new entries."""

    count: int
    size_bytes: int
    """The ``stored_bytes`` of the live entries."""

    def __init__(self, table: Any, listed_bytes: int = 2_048) -> None:
        self.table = table
        self.listed_bytes = listed_bytes
        self.segments = []
        self.head = None
        self.count = 0
        self.size_bytes = 0

    def __iter__(self) -> Iterator[Entry]:
        """Yield the live entries, oldest first. Nothing may change meanwhile."""
        for segment in self.segments:
            offset = segment.first()[1]
            end = segment.data.tell()
            while offset < end:
                if entry := segment.entry(offset):
                    yield entry
                _, _, key_size, size = primitives.read_header(segment.data, offset)
                offset += HEADER_BYTES + key_size + size


class Budget:
    """The memory limit in force, and the running total that every part of the engine adds to."""

    __slots__ = ("limit_bytes", "used_bytes")

    limit_bytes: int
    used_bytes: int

    def __init__(self, limit_bytes: int, used_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        self.used_bytes = used_bytes


class Log:
    """Allocates and frees segments, and counts their dead bytes."""

    segment_bytes: int
    segments: list[Any]
    """By number, a ``Segment`` or None."""

    dead: list[int]
    """By number, the bytes of dead entries."""

    dead_bytes: int
    large_bytes: int
    """An entry above this size has a segment of its own."""

    on_mapped: Callable[[int], None]
    on_refused: Callable[[], None]
    _oversized: dict[int, int]
    """By number, the sizes of the segments above ``segment_bytes``."""

    _free_numbers: list[int]
    _spare: list[mmap.mmap]

    def __init__(self, segment_bytes: int) -> None:
        self.segment_bytes = segment_bytes
        self.segments = []
        self.dead = []
        self.dead_bytes = 0
        self.on_mapped = lambda size: None
        self.on_refused = lambda: None
        self._oversized = {}
        self._free_numbers = []
        self._spare = []
        self.large_bytes = self.segment_bytes >> 1

    def map(self, size: int) -> mmap.mmap | None:
        """Return anonymous memory, which goes back to the system when it is closed, or None if that is refused."""
        data = _map(size)
        if data is None:
            self.on_refused()
        else:
            self.on_mapped(size)
        return data

    def open(self, queue: Queue, size: int) -> Segment | None:
        """Add a segment with room for an entry to the end of a queue, or return None if the system refuses."""
        if size <= self.large_bytes:
            size = self.segment_bytes
        data = self._take_spare(size) or self.map(size)
        return None if data is None else self._add(queue, data)

    def without_mapping(self, queue: Queue, size: int) -> Segment:
        """Return the queue's newest segment if it has room for a small entry, or else add one on the heap."""
        if queue.head is not None and size <= queue.head.room:
            return queue.head
        return self._add(queue, HeapMemory(max(size, _PAGE_BYTES)))

    def _add(self, queue: Queue, data: Memory) -> Segment:
        if not self._free_numbers:
            self._free_numbers.append(len(self.segments))
            self.segments.append(None)
            self.dead.append(0)
        segment = Segment(self._free_numbers.pop(), data, queue, len(data))
        self.segments[segment.number] = segment
        untrack((data, segment.timers, segment.offsets))
        if len(data) > self.segment_bytes:
            self._oversized[segment.number] = len(data)
        self._append(queue, segment)
        return segment

    def requeue(self, segment: Segment, queue: Queue) -> None:
        """Move the segment of a large entry to the end of a queue."""
        self._unlink(segment)
        segment.queue, segment.offsets = queue, array("I", [0])
        self._append(queue, segment)

    def resize(self, segment: Segment, offset: int, end: int, growth: int) -> bool:
        """Change the length of the entry from ``offset`` to ``end``, or return False if it must move for that."""
        data = segment.data
        gap = -growth
        if end < data.tell():
            _, _, key_size, size = primitives.read_header(data, end)
            if not key_size:
                gap += HEADER_BYTES + size
        if (gap and gap < HEADER_BYTES) or end + growth + gap - offset > self.large_bytes:
            return False
        if gap:
            primitives.write_header(data, end + growth, 0, 0, 0, gap - HEADER_BYTES)
        is_live, shard, key_size, size = primitives.read_header(data, offset)
        primitives.write_header(data, offset, is_live, shard, key_size, size + growth)
        if segment.hand == end:
            segment.hand += growth
        self.dead[segment.number] -= growth
        self.dead_bytes -= growth
        return True

    def add_gap(self, queue: Queue) -> None:
        """Leave a small gap behind the entry that was just appended, if there is room."""
        segment = queue.head
        if segment is not None and segment.room >= _GAP_BYTES:
            segment.data.write(primitives.pack_header(0, 0, 0, _GAP_BYTES - HEADER_BYTES).ljust(_GAP_BYTES, b"\0"))
            segment.room -= _GAP_BYTES
            self.dead[segment.number] += _GAP_BYTES
            self.dead_bytes += _GAP_BYTES

    def kill(self, segment: Segment, offset: int, size: int) -> None:
        """Mark an entry of ``size`` bytes as dead, and free its segment if it was the last."""
        data = segment.data
        number = segment.number
        data[offset] = 0
        self.dead[number] = dead = self.dead[number] + size
        self.dead_bytes += size
        if dead < data.tell():
            return
        self._unlink(segment)
        self.dead_bytes -= dead
        self.segments[number] = None
        self.dead[number] = 0
        self._free_numbers.append(number)
        self._oversized.pop(number, None)
        self._release(data)

    def largest_bytes(self) -> int:
        """Return a bound on the size of the largest entry."""
        is_empty = len(self._free_numbers) == len(self.segments)
        return 0 if is_empty else max(self._oversized.values(), default=self.segment_bytes)

    def emptiest(self) -> Segment:
        """Return the segment with the most dead bytes. There must be some."""
        segment: Segment = self.segments[self.dead.index(max(self.dead))]
        return segment

    def seal(self, queue: Queue) -> None:
        """Append no more to a queue's newest segment, and unmap the pages behind its end."""
        head = queue.head
        queue.head = None
        if head is None or isinstance(data := head.data, HeapMemory):
            return
        end = data.tell() + _PAGE_BYTES - 1 & -_PAGE_BYTES
        if end >= len(data):
            return
        if not CAN_RESIZE and (copy := self.map(end)) is not None:
            copy.write(data[: data.tell()])
            head.data = copy
            self._release(data)
        elif not self._resize(data, end):
            _drop_pages(data, end)

    def _resize(self, data: mmap.mmap, size: int) -> bool:
        if not CAN_RESIZE:
            return False
        try:
            data.resize(size)
        except OSError:
            self.on_refused()
            return False
        return True

    def _take_spare(self, size: int) -> mmap.mmap | None:
        if not self._spare or size > self.segment_bytes:
            return None
        data = self._spare[-1]
        fits = len(data) == size or self._resize(data, size)
        return self._spare.pop() if fits else None

    def _release(self, data: Memory) -> None:
        if isinstance(data, mmap.mmap):
            least_bytes = self.large_bytes + 1 if CAN_RESIZE else self.segment_bytes
            if least_bytes <= len(data) <= self.segment_bytes and len(self._spare) < _SPARE_COUNT:
                data.seek(0)
                self._spare.append(data)
                return
            _drop_pages(data, 0)  # At ``vm.max_map_count``, unmapping can fail, and ``close`` does not report that.
        data.close()

    def _append(self, queue: Queue, segment: Segment) -> None:
        self.seal(queue)
        queue.segments.append(segment)
        queue.head = segment

    def _unlink(self, segment: Segment) -> None:
        queue = segment.queue
        queue.segments.remove(segment)
        if queue.head is segment:
            queue.head = None
