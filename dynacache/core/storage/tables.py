"""A map from (shard, key) to a record, kept in segments and found through an index for each shard.

Reads copy the record out, so nothing refers to a segment after a call. The latest lookup is remembered, because a write
usually follows a read of its key. A record is overwritten in place if it fits (``Log.resize``).

A collection of several pages stays on the heap, so that a write copies one page. Its entry has an empty record.
So has the entry of a record for which the system refused a mapping, until it is next moved.
"""

from collections.abc import Iterator
from typing import Any, Final

import attrs

from dynacache.common.versioning import layout
from dynacache.common.versioning.attachments import ATTACHED, value_start
from dynacache.common.versioning.kernel import COMPRESSED, RAW, SLIDING
from dynacache.common.versioning.layout import VALUE
from dynacache.core.storage import primitives
from dynacache.core.storage.buckets import Buckets
from dynacache.core.storage.expiry.wheel import ExpiryWheel
from dynacache.core.storage.formats import ENTRY_KEY_AT, ENTRY_LENGTH_AT, HEADER_BYTES, SLOT_BYTES
from dynacache.core.storage.memory.accounting import ENTRY_BYTES
from dynacache.core.storage.merkle.contributions import PREFIX_BITS
from dynacache.core.storage.segments import WORK_BYTES_LOG, Entry, Log, Queue, Segment
from dynacache.core.versioning.untracked import StartupDict

PREFIX_END: Final = 1 << PREFIX_BITS
"""The number of tree positions."""

BATCH_COUNT: Final = 64
"""Entries in one step of a walk."""

_GAP_ABOVE_BYTES: Final = 128
"""A longer record gets a gap when it moves for a change of a few bytes."""

_VERSIONS_BYTES: Final = 4_200
"""More than the header and clock of any single value."""

ABRIDGED_BYTES: Final = 256 * 1024
"""More than the header, clock and attachments of any single value."""

_CLOCK_AT: Final = layout.HEADER_BYTES
_CLOCK_ENTRY_BYTES: Final = layout.ENTRY_BYTES
_PAYLOAD_FLAGS: Final = RAW | COMPRESSED


@attrs.define(eq=False)
class Values:
    """The payload flags and the value of each key of a batch, or 0 and None."""

    flags: list[int]
    payloads: list[bytes | None]
    size_bytes: int
    """The size of the records that were read."""
    sliding: dict[bytes, bytes]
    """The records with a sliding TTL, by key."""


class Table:
    """The records of all shards. With a ``wheel``, each record that expires has a timer there."""

    log: Log
    partition_count: int
    wheel: ExpiryWheel | None
    shards: list[Buckets]
    count: int
    size_bytes: int
    """The ``stored_bytes`` of all entries."""

    hashed: int
    """The hash of the key that was last looked up."""

    _heap: dict[tuple[int, bytes], bytes]
    _heap_keys: dict[int, dict[bytes, None]]
    """The keys in ``_heap``, by shard."""
    _segments: list[Segment]
    span: int
    """The positions of each shard's ``Buckets``."""

    _key: bytes | None
    """The key of the latest lookup, or None if the table has changed since."""

    _shard: int
    _found: Any
    """Its record, or None."""

    _segment: Any
    _offset: int
    _size: int
    """If it has a record, where its entry is, and the length of the record there."""

    def __init__(self, log: Log, partition_count: int = 1, wheel: ExpiryWheel | None = None) -> None:
        self.log = log
        self.partition_count = partition_count
        self.wheel = wheel
        self.shards = []
        self.count = 0
        self.size_bytes = 0
        self.hashed = 0
        self._heap = StartupDict()
        self._heap_keys = StartupDict()
        self._key = None
        self._shard = 0
        self._found = None
        self._segment = None
        self._offset = 0
        self._size = 0
        self._segments = self.log.segments
        self.span = 1 << 32 - (self.partition_count - 1).bit_length()

    def extend(self, shards: int, first: int = 0) -> None:
        """Add empty shards, numbered from ``first``. Numbers that are skipped share one that stays empty."""
        span = self.span
        shift = self.span.bit_length() - 2
        self.shards += [Buckets(span, shift)] * (first + shards - len(self.shards))
        self.shards[first : first + shards] = [Buckets(span, shift) for _ in range(shards)]

    # By key.

    def get(self, shard: int, key: bytes) -> bytes | None:
        """Return a key's record, or None."""
        if key is not self._key or shard != self._shard:
            self._key = None
            self.hashed = hashed = primitives.key_hash(key)
            start = self._locate(shard, key, hashed)
            if start:
                self._found = primitives.read_bytes(self._segment.data, start, start + self._size)
                if not self._size:
                    self._found = self._heap[shard, key]
            else:
                self._found = None
            self._key = key
            self._shard = shard
        return self._found  # type: ignore[no-any-return]

    def _locate(self, shard: int, key: bytes, hashed: int) -> int:
        """Remember where a key's entry is. Return the start of its record in the segment, or 0 if it has no entry."""
        index = self.shards[shard]
        bucket = index.slots[index.number_of(hashed)]
        at = primitives.find_slot(bucket, hashed, 0)
        while True:
            if at < 0:
                if index.spilled is None or not (bucket := index.find_spilled(hashed, key)):
                    return 0
                at = 0
            number, offset = primitives.read_place(bucket, at)
            segment = self._segments[number]
            _, _, key_size, size = primitives.read_header(segment.data, offset)
            key_at = offset + HEADER_BYTES
            start = key_at + key_size
            if primitives.read_bytes(segment.data, key_at, start) == key:
                self._segment = segment
                self._offset = offset
                self._size = size
                return start
            at = primitives.find_slot(bucket, hashed, at + SLOT_BYTES)

    def values(self, shards: list[int], keys: list[bytes], hashes: list[int], now_ms: int, room_bytes: int) -> Values:
        """Copy unexpired single values straight from their segments, as far as their records fit in ``room_bytes``."""
        flags: list[int] = []
        payloads: list[bytes | None] = []
        sliding: dict[bytes, bytes] = {}
        left_bytes = room_bytes
        self._key = None
        for shard, key, hashed in zip(shards, keys, hashes, strict=True):
            start = self._locate(shard, key, hashed)
            size = self._size
            if start and 0 < size <= left_bytes:
                data = self._segment.data
                _, kind, given, count, _, expire_ms = primitives.read_head(data, start)
                if kind == VALUE and (not expire_ms or expire_ms > now_ms):
                    left_bytes -= size
                    at = _CLOCK_AT + _CLOCK_ENTRY_BYTES * count
                    if given & ATTACHED:
                        record = data[start : start + size]
                        at = value_start(given, record, at)
                        if given & SLIDING:
                            sliding[key] = record
                    flags.append(given & _PAYLOAD_FLAGS)
                    payloads.append(data[start + at : start + size])
                    continue
            flags.append(0)
            payloads.append(None)
        return Values(flags, payloads, room_bytes - left_bytes, sliding)

    def find(self, shard: int, key: bytes) -> "Entry | None":
        """Return a key's entry, or None."""
        if self.get(shard, key) is None:
            return None
        return self._segment, self._offset, shard, key, self._size

    def insert(self, shard: int, key: bytes, record: bytes, queue: Queue) -> None:
        """Add a key that is not held to the end of a queue."""
        index = self.shards[shard]
        hashed = primitives.key_hash(key)
        index.add(hashed, key, self._append(shard, key, hashed, record, queue))
        size = len(key) + len(record) + ENTRY_BYTES
        self._key = None
        queue.count += 1
        queue.size_bytes += size
        self.count += 1
        self.size_bytes += size

    def replace(self, shard: int, key: bytes, record: bytes) -> None:
        """Replace the record of a held key. If it does not fit in place, it goes to the end of its queue."""
        old: Any = self.get(shard, key)
        segment = self._segment
        offset = self._offset
        size = self._size
        start = offset + HEADER_BYTES + len(key)
        growth = len(record) - len(old)
        if growth:
            segment.queue.size_bytes += growth
            self.size_bytes += growth
        if size and type(record) is bytes and (not growth or self.log.resize(segment, offset, start + size, growth)):
            self._size = size + growth
            primitives.write_bytes(segment.data, start, record)
        elif type(old) is not bytes and type(record) is not bytes:
            self._heap[shard, key] = record
        else:
            self._rewrite((segment, offset, shard, key, size), old, record, segment.queue)
            if abs(growth) < HEADER_BYTES and size > _GAP_ABOVE_BYTES:
                self.log.add_gap(segment.queue)
            return
        self._found = record
        (before_ms,) = primitives.read_expiry(old)
        (after_ms,) = primitives.read_expiry(record)
        if before_ms != after_ms and self.wheel is not None:
            self.wheel.move(segment, offset, before_ms, after_ms)

    def remove(self, shard: int, key: bytes) -> bytes | None:
        """Remove a key; return its record, or None if it was not held."""
        entry = self.find(shard, key)
        if entry is None:
            return None
        record: bytes = self._found
        self.drop(entry, record)
        return record

    def forget(self) -> None:
        """Release the record of the latest lookup, which may be large."""
        self._key = self._found = None

    # By entry.

    def record(self, entry: Entry) -> bytes:
        """Return an entry's record."""
        segment, offset, shard, key, size = entry
        start = offset + HEADER_BYTES + len(key)
        return segment.data[start : start + size] or self._heap[shard, key]

    def versions(self, entry: Entry) -> bytes:
        """As ``record``, but a large single value is cut off behind its clock."""
        segment, offset, shard, key, size = entry
        if size > _VERSIONS_BYTES and segment.data[offset + HEADER_BYTES + len(key) + 1] == VALUE:
            return self.record((segment, offset, shard, key, _VERSIONS_BYTES))
        return self.record(entry)

    def abridged(self, entry: Entry) -> bytes:
        """As ``record``, but a single value is cut off at ``ABRIDGED_BYTES``."""
        segment, offset, shard, key, size = entry
        start = offset + HEADER_BYTES + len(key)
        if size > ABRIDGED_BYTES and segment.data[start + 1] == VALUE:
            size = ABRIDGED_BYTES
        return segment.data[start : start + size] or self._heap[shard, key]

    def large_collections(self, shard: int, queue: Queue) -> list[tuple[bytes, bytes]]:
        """Return the keys and records of a shard's collections that have several pages, or a segment in a queue."""
        found = [(key, self._heap[shard, key]) for key in self._heap_keys.get(shard, ())]
        for segment in queue.segments:
            if len(segment.offsets) == 1:
                entry = segment.first()
                _, offset, its_shard, key, size = entry
                is_large = its_shard == shard and size > self.log.large_bytes
                if is_large and segment.data[offset + HEADER_BYTES + len(key) + 1] != VALUE:
                    found.append((key, self.record(entry)))
        return found

    def drop(self, entry: Entry, record: bytes) -> int:
        """Remove an entry, given its whole or abridged record. Return its ``stored_bytes``."""
        segment, offset, shard, key, length = entry
        index = self.shards[shard]
        hashed = primitives.key_hash(key)
        index.remove(hashed, key, primitives.pack_slot(hashed, segment.number, offset))
        size = len(key) + (length or len(record)) + ENTRY_BYTES
        queue = segment.queue
        queue.count -= 1
        queue.size_bytes -= size
        self.count -= 1
        self.size_bytes -= size
        if not length:
            self._leave_heap(shard, key)
        if primitives.read_expiry(record)[0] and self.wheel is not None:
            self.wheel.count -= 1
        self._key = None
        self.log.kill(segment, offset, HEADER_BYTES + len(key) + length)
        return size

    def move(self, entry: Entry, queue: Queue) -> None:
        """Move an entry to the end of a queue."""
        segment, _, _, key, length = entry
        source = segment.queue
        if HEADER_BYTES + len(key) + length > self.log.large_bytes and length:
            self.log.requeue(segment, queue)
        else:
            record = self.record(entry)
            length = len(record)
            self._rewrite(entry, record, record, queue)
        if queue is not source:
            size = len(key) + length + ENTRY_BYTES
            source.count -= 1
            source.size_bytes -= size
            queue.count += 1
            queue.size_bytes += size

    def clean(self, segment: Segment, budget: int) -> int:
        """Move a segment's live entries forward until it is freed or the budget is spent; return the work done."""
        queue = segment.queue
        done = 0
        if queue.head is segment:
            self.log.seal(queue)
        while done < budget and self.log.segments[segment.number] is segment:
            entry = segment.first()
            self.move(entry, queue)
            done += 1 + (entry[ENTRY_LENGTH_AT] >> WORK_BYTES_LOG)
        return done

    def _rewrite(self, entry: Entry, old: bytes, record: bytes, queue: Queue) -> None:
        """Append a key's record, and kill its old entry."""
        segment, offset, shard, key, length = entry
        if not length:
            self._leave_heap(shard, key)
        hashed = primitives.key_hash(key)
        slot = self._append(shard, key, hashed, record, queue)
        index = self.shards[shard]
        index.swap(hashed, key, primitives.pack_slot(hashed, segment.number, offset), slot)
        if primitives.read_expiry(old)[0] and self.wheel is not None:
            self.wheel.count -= 1
        self._key = None
        self.log.kill(segment, offset, HEADER_BYTES + len(key) + length)

    def _leave_heap(self, shard: int, key: bytes) -> None:
        del self._heap[shard, key]
        del self._heap_keys[shard][key]
        if not self._heap_keys[shard]:
            del self._heap_keys[shard]

    def _append(self, shard: int, key: bytes, hashed: int, record: bytes, queue: Queue) -> bytes:
        """Write an entry; return its slot."""
        stored = record if type(record) is bytes else b""
        segment = queue.head
        size = HEADER_BYTES + len(key) + len(stored)
        if segment is None or size > segment.room or size > self.log.large_bytes:
            segment = self.log.open(queue, size)
            if segment is None:
                stored = b""
                size = HEADER_BYTES + len(key)
                segment = self.log.without_mapping(queue, size)
        if stored is not record:
            self._heap[shard, key] = record
            self._heap_keys.setdefault(shard, {})[key] = None
        offset = segment.append(shard, key, stored)
        (expire_ms,) = primitives.read_expiry(record)
        if expire_ms and self.wheel is not None:
            self.wheel.add(segment, offset, expire_ms)
        return primitives.pack_slot(hashed, segment.number, offset)

    # By tree position.

    def entries(self, shard: int, first: int = 0, end: int = PREFIX_END) -> list[Entry]:
        """Return the entries in a range of tree positions."""
        return self._between(shard, first * self.span >> PREFIX_BITS, end * self.span >> PREFIX_BITS)

    def _between(self, shard: int, low: int, high: int) -> list[Entry]:
        index = self.shards[shard]
        segments = self._segments
        if not index.count:
            return []
        return [entry for _, number, offset in index.between(low, high) if (entry := segments[number].entry(offset))]

    def keys(self, shard: int, first: int = 0, end: int = PREFIX_END) -> list[bytes]:
        """Return the keys in a range of tree positions."""
        return [entry[ENTRY_KEY_AT] for entry in self.entries(shard, first, end)]

    def batches(self, shard: int, count: int = BATCH_COUNT) -> Iterator[list[Entry]]:
        """Yield a shard's entries, about ``count`` at a time, or fewer if records are large.

        Every walk through a whole shard uses this cursor. The table may change between two batches, and a key that
        stays is in exactly one.
        """
        count = max(1, count // (1 + (self.size_bytes // max(1, self.count) >> WORK_BYTES_LOG)))
        index = self.shards[shard]
        first = 0
        most = 0
        while first < self.span and index.count:
            most = max(most, index.count)  # Removing what lies behind does not thin out what lies ahead.
            end = min(self.span, first + max(1, self.span * count // most))
            entries = self._between(shard, first, end)
            first = end
            if len(entries) <= 2 * count:
                yield entries
                continue
            keys = [entry[ENTRY_KEY_AT] for entry in entries]
            entries.clear()
            for at in range(0, len(keys), count):
                yield [entry for key in keys[at : at + count] if (entry := self.find(shard, key))]

    def walk(self, shard: int) -> Iterator[bytes]:
        """Yield the keys of ``batches``."""
        for entries in self.batches(shard):
            yield from [entry[ENTRY_KEY_AT] for entry in entries]

    def items(self, shard: int) -> list[tuple[bytes, bytes]]:
        """Return a copy of a shard's (key, record) pairs."""
        return [(entry[ENTRY_KEY_AT], self.record(entry)) for entry in self.entries(shard)]

    def recount_bytes(self) -> int:
        """Return ``size_bytes`` by visiting every entry."""
        used = [shard for shard, index in enumerate(self.shards) if index.count]
        return sum(len(key) + len(record) + ENTRY_BYTES for shard in used for key, record in self.items(shard))
