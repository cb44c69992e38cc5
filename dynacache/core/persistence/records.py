"""The store's part of the log: collects changes to records, and applies them again at startup.

The log holds results, not operations. Replaying it needs no merge, and a key that changes many times between two frames
is written once. A large collection is logged as the pages that changed.
"""

from collections.abc import Sequence
from typing import Any

import attrs
import msgpack

from dynacache.common.namespaces.names import namespace_of
from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.versioning.layout import (
    COLLECTED_HEAD,
    ENTRY_BYTES,
    ENTRY_COUNT_AT,
    HEADER,
    HEADER_BYTES,
    KIND_AT,
    LOCAL_AT,
    MANY,
    VALUE,
    decode,
)
from dynacache.common.wire.pieces import LARGE_BYTES, Buffer, pack_in_pieces
from dynacache.core.persistence.layout import Frame, Kind
from dynacache.core.storage.changes import Cause
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.eviction.ghosts import ShardGhost
from dynacache.core.storage.loading import BulkLoader
from dynacache.core.storage.merkle.contributions import DELETED, REST_BITS
from dynacache.core.storage.primitives import read_expiry, read_times
from dynacache.core.storage.records import due_of, leaves_nothing
from dynacache.core.storage.uses import SavedUses, restore_uses, restoring
from dynacache.core.versioning.collections.packed_pages import is_packed
from dynacache.core.versioning.collections.pages import assembled
from dynacache.core.versioning.collections.record import Collected, Collection, flat, held, is_partial, unpacked_bytes
from dynacache.errors import InvalidRequest, OutOfMemory

_KEPT_BUFFER_BYTES = 1024 * 1024
"""The packer is reused, because a new buffer costs a page fault every few records."""

_ENTRY_BYTES = 8
_GHOST_BYTES = 40
_PAGE_BYTES = 4_096
"""Estimates of what a key's framing, a ghost and a change to a large collection take in the log."""


@attrs.define(eq=False)
class RecordChanges:
    """The changes since the last frame."""

    position: int = 0
    """About how many bytes have been collected since the start. It grows with every change."""
    skipped: frozenset[str] = frozenset()
    """Namespaces that ``changed_unless_skipped`` leaves out."""
    _cleared_position: int = 0
    _records: dict[bytes, bytes | None] = attrs.field(factory=dict)
    _bases: dict[bytes, bytes | None] = attrs.field(factory=dict)
    """For keys that have become large collections, the record as of the last frame."""
    _packed_keys: set[bytes] = attrs.field(factory=set)
    """Keys whose records may be packed. The log gets their wire form."""
    _ghosts: list[ShardGhost] = attrs.field(factory=list)
    _packer: msgpack.Packer = attrs.field(factory=lambda: msgpack.Packer(autoreset=False))

    def changed(self, partition: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause) -> None:
        """Collect a change. This is the engine's listener."""
        if type(after) is bytes:
            self.position += len(key) + len(after) + _ENTRY_BYTES
            if after[KIND_AT] == MANY and is_packed(after):
                self._packed_keys.add(key)
                self.position += unpacked_bytes(after) - len(after)
        elif after is None:
            self.position += len(key) + _ENTRY_BYTES
        else:
            self._bases.setdefault(key, None if key in self._records else before)
            self.position += _PAGE_BYTES + max(0, len(after) - len(before or b""))
        self._records[key] = after

    def changed_unless_skipped(
        self, partition: int, key: bytes, before: bytes | None, after: bytes | None, cause: Cause
    ) -> None:
        """As ``changed``, for a node on which some namespaces are not persistent."""
        if namespace_of(key) not in self.skipped:
            self.changed(partition, key, before, after, cause)

    def add_ghosts(self, ghosts: Sequence[ShardGhost]) -> None:
        """Collect new ghosts."""
        self._ghosts += ghosts
        self.position += _GHOST_BYTES * len(ghosts)

    def clear(self) -> None:
        """Forget the collected changes."""
        self._cleared_position = self.position
        self._records = {}
        self._bases = {}
        self._packed_keys.clear()
        self._ghosts = []

    def take(self, kind: Kind, rows: Sequence[Buffer] = (b"",)) -> Frame:
        """Return a frame with the pieces of some rows and the collected changes, and start anew."""
        records = self._take_pieces()
        return Frame(kind, rows[0], records[0], more_rows=rows[1:], more_records=records[1:])

    def _take_pieces(self) -> Sequence[Buffer]:
        records = self._records
        bases = self._bases
        ghosts = self._ghosts
        if not records and not ghosts:
            return [b""]
        size_bytes = self.position - self._cleared_position
        for key in self._packed_keys:
            if type(record := records[key]) is bytes:
                records[key] = flat(record)
        self.clear()
        collections = []
        for key, base in bases.items():
            if isinstance(record := records[key], Collected):
                collections.append(_page_changes(key, base, record))
                del records[key]
        section = [records, collections, ghosts]
        if size_bytes > LARGE_BYTES and max(map(len, filter(None, records.values())), default=0) > LARGE_BYTES:
            return pack_in_pieces(section).buffers
        self._packer.pack(section)
        return [self._take_packed()]

    def _take_packed(self) -> bytes | memoryview:
        packer = self._packer
        content: bytes | memoryview
        if len(packer.getbuffer()) > _KEPT_BUFFER_BYTES:  # a copy could take a full node beyond its memory limit
            content = packer.getbuffer()
            self._packer = msgpack.Packer(autoreset=False)
        else:
            content = packer.bytes()
            packer.reset()
        return content


def _page_changes(key: bytes, base: bytes | None, record: Collected) -> list[object]:
    before = {}
    after = record.content.pages
    digest = None
    if isinstance(base, Collected):
        before = _pages_by_start(base)
        digest = _digest(base)
    pages = zip(after.starts, after.pages, strict=True)
    fresh = [(start, page) for start, page in pages if before.pop(start, None) is not page]
    return [key, b"\0" + record[1:], digest, fresh, list(before)]


def _pages_by_start(record: Collected) -> dict[bytes, bytes]:
    pages = record.content.pages
    return dict(zip(pages.starts, pages.pages, strict=True))


def _digest(record: Collected) -> bytes:
    return record.content.pages.digest.to_bytes(16, "big")


@attrs.define(eq=False)
class RecordLoader:
    """Applies frames to a store, which evicts as usual if they do not fit."""

    engine: Engine
    partition_shift: int
    now_ms: int
    skipped: frozenset[str]
    """Namespaces whose records in the log may be outdated."""
    most_bytes: int
    """How far the store's limit may be raised for entries that cannot be evicted."""
    uses: SavedUses = attrs.field(factory=SavedUses)
    left_out: int = 0
    """Records of those namespaces."""
    too_large: int = 0
    """Records that were evicted at once, because evicting others would not have made room."""
    _unevictable: list[tuple[int, bytes, bytes]] = attrs.field(factory=list, init=False)
    """The partitions, keys and records of a frame that did not fit. Its other changes may make room for them."""

    def load(self, content: bytes | memoryview) -> None:
        """Apply the second section of a frame. Raises ``OutOfMemory`` if ``noeviction`` entries do not fit."""
        records, collections, ghosts = msgpack.unpackb(content)
        rebuilt = [self._rebuilt(*each) for each in collections]
        records.update(each for each in rebuilt if each is not None)
        if self.skipped:
            kept = {key: record for key, record in records.items() if namespace_of(key) not in self.skipped}
            self.left_out += len(records) - len(kept)
            records = kept
        loader = BulkLoader(self.engine, self.partition_shift, self.now_ms, self.uses, self._store)
        if ghosts:  # A key must not be held when its ghost is added. Storing it again removes the ghost.
            loader.load(dict.fromkeys(records))
            self._add_ghosts(ghosts)
        with restoring(self.engine.groups):
            loader.load(records)
            while self._unevictable:
                self._store_beyond_limit(*self._unevictable.pop())
        self.engine.store.ceiling.probe()

    def _store(self, partition: int, key: bytes, record: bytes | None) -> None:
        engine = self.engine
        if record is None or (0 < read_expiry(record)[0] <= self.now_ms and leaves_nothing(record)):
            engine.store.remove(partition, key)
            return
        if self.uses.by_prefix and (uses := self.uses.of(key)):
            restore_uses(engine.groups, key, uses)
        # The earlier process's actors must not be resumed: it may have issued dots that the log lacks.
        cleared = record.replace(record[:1], b"\0", 1) if record[LOCAL_AT] else record
        try:
            engine.put(partition, key, cleared if record[KIND_AT] == VALUE else held(cleared))
        except (OutOfMemory, InvalidRequest):
            if engine.store.may_evict(partition, key):
                self._evict(key, held(cleared))
                self.too_large += 1
            else:
                self._unevictable.append((partition, key, held(cleared)))

    def _store_beyond_limit(self, partition: int, key: bytes, record: bytes) -> None:
        limit_bytes = self.engine.budget.limit_bytes
        self.engine.budget.limit_bytes = self.most_bytes  # also beyond the ceiling: a node that was full must start
        self.engine.admission.keeps_shares = False
        self.engine.put(partition, key, record)
        self.engine.admission.keeps_shares = True
        self.engine.store.set_limit(limit_bytes)

    def _evict(self, key: bytes, record: bytes) -> None:
        """Keep a ghost in place of a record, so that no older version of its key is accepted."""
        partition = partition_of_key(key, self.partition_shift)
        index = self.engine.store.index
        self.engine.store.remove(partition, key)
        second = due_of(record) if record[KIND_AT] == VALUE else 0
        ghost = index.fingerprint(key), read_times(record)[0], index.contribution(key, record), second
        self.engine.absence.witness(partition, ghost)

    def _add_ghosts(self, ghosts: list[list[int]]) -> None:
        store = self.engine.store
        for partition, number, time, contribution, second in ghosts:
            store.budget.used_bytes += store.trees.toggle(partition, number >> REST_BITS, contribution & ~DELETED)
            store.add_ghost(partition, (number, time, contribution, second))
        self.engine.admission.shrink(None)

    def _rebuilt(
        self, key: bytes, head: bytes, base_digest: bytes | None, fresh: list[Any], gone: list[bytes]
    ) -> tuple[bytes, bytes] | None:
        """Return a collection with its changed pages. Without its base, it is evicted until a snapshot has it."""
        pages = {}
        if base_digest is not None:
            base = self.engine.peek(partition_of_key(key, self.partition_shift), key)
            if not isinstance(base, Collected) or _digest(base) != base_digest:
                self._evict(key, head)
                return None
            pages = _pages_by_start(base)
        for start in gone:
            del pages[start]
        pages.update(fresh)
        _, count, _, digest = COLLECTED_HEAD.unpack_from(head, HEADER_BYTES + ENTRY_BYTES * head[ENTRY_COUNT_AT])
        *_, created_ms = HEADER.unpack_from(head)
        members = assembled(sorted(pages.items()), count, int.from_bytes(digest, "big"), created_ms)
        members.is_pinned = True
        return key, Collected.of(head, Collection(decode(head), members, 0, is_partial(head)))
