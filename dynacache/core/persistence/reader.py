"""Reads a data directory without changing it.

``scan`` checks every frame and collects the node's state, which is needed to build the node. ``Stored.frames`` then
yields the frames again, so that records go straight into the store and are never all in memory twice.

Unreadable bytes are a *torn tail* unless the manifest or a later ``SYNCED`` frame shows that they had been synced. They
are *damage* then. A damaged frame may have deleted or replaced any key, so the records before it are not loaded.
"""

from collections.abc import Callable, Collection, Iterator
from zlib import crc32

import attrs

from dynacache.core.persistence.directory import Directory
from dynacache.core.persistence.layout import (
    DAMAGED_SUFFIX,
    HEADER_BYTES,
    MAGIC,
    MANIFEST,
    Frame,
    Header,
    Kind,
    Manifest,
    segment_name,
    segment_number,
)
from dynacache.core.persistence.rows import NODE_TABLE, SNAPSHOT_ROW, Tables, decode_rows
from dynacache.errors import DataDirectoryRefused

_WINDOW_BYTES = 64 * 1024
"""The allocator reuses memory of this size. Larger blocks are mapped anew, and page faults cost more than a copy."""
_REUSED_BYTES = 2 * 1024 * 1024
"""The records of a frame up to this size are read into one buffer."""
_MANIFEST_LIMIT_BYTES = 1024 * 1024
_KINDS = {kind.value: kind for kind in Kind}


@attrs.frozen
class _Piece:
    """A frame, or unreadable bytes. ``kind`` is known for those too if their header is intact."""

    start: int
    end: int
    kind: Kind | None = None
    frame: Frame | None = None


@attrs.define(eq=False)
class _Segment:
    """The first ``size`` bytes of a segment, read through a window. A frame is valid until the next is read."""

    directory: Directory
    number: int
    size: int
    _start: int = 0
    _window: bytes = b""
    _buffer: memoryview = attrs.field(factory=lambda: memoryview(b""))

    def pieces(self, offset: int = 0) -> Iterator[_Piece]:
        while offset < self.size:
            piece = self._piece(offset) or _Piece(offset, self._next_header(offset + 1))
            yield piece
            offset = piece.end

    def _piece(self, start: int) -> _Piece | None:
        header = Header.decode(self._read(start, HEADER_BYTES), self.number, start)
        if header is None:
            return None
        kind = _KINDS.get(header.kind)
        middle = start + HEADER_BYTES + header.rows_bytes
        end = middle + header.records_bytes
        if end > self.size or kind is None:
            return _Piece(start, min(end, self.size))
        rows = self._read(start + HEADER_BYTES, header.rows_bytes)
        records = self._read_records(middle, header.records_bytes)
        is_intact = crc32(records, crc32(rows)) == header.checksum
        return _Piece(start, end, kind, Frame(kind, rows, records) if is_intact else None)

    def _next_header(self, offset: int) -> int:
        while offset + HEADER_BYTES <= self.size:
            self._read(offset, HEADER_BYTES)
            found = self._window.find(MAGIC, offset - self._start)
            if found < 0:
                offset = max(offset + 1, self._start + len(self._window) - len(MAGIC))
                continue
            offset = self._start + found
            if Header.decode(self._read(offset, HEADER_BYTES), self.number, offset):
                return offset
            offset += 1
        return self.size

    def _read_records(self, offset: int, count: int) -> bytes | memoryview:
        if not _WINDOW_BYTES < count <= _REUSED_BYTES:
            return self._read(offset, count)
        if count > len(self._buffer):
            self._buffer = memoryview(bytearray(count))
        filled = 0
        name = segment_name(self.number)
        for start in range(0, count, _WINDOW_BYTES):
            part = self.directory.read(name, offset + start, min(_WINDOW_BYTES, count - start))
            self._buffer[filled : filled + len(part)] = part
            filled += len(part)
        return self._buffer[:filled]

    def _read(self, offset: int, count: int) -> bytes:
        if not 0 <= offset - self._start <= len(self._window) - count:
            self._start = offset
            self._window = self.directory.read(segment_name(self.number), offset, max(count, _WINDOW_BYTES))
        return self._window[offset - self._start : offset - self._start + count]


@attrs.define(eq=False)
class Stored:
    """What a data directory holds."""

    directory: Directory
    tables: Tables = attrs.field(factory=dict)
    clock: int = 0
    """The hybrid clock at the last frame."""
    segments: dict[int, int] = attrs.field(factory=dict)
    """The size of each segment of the log, without a torn tail."""
    torn_bytes: int = 0
    unreadable_bytes: int = 0
    """The size of the damaged parts, and of what is known to be missing."""
    largest_bytes: int = 0
    """The size of the largest frame."""
    damaged: dict[str, str] = attrs.field(factory=dict)
    """What is wrong, by file name."""
    _trusted_from: tuple[int, int] = (0, 0)
    """The segment and offset after the last damage that may hide a change."""

    def frames(self) -> Iterator[Frame]:
        """Yield the frames whose records are to be loaded. Each is valid until the next is read."""
        first, offset = self._trusted_from
        for number, size in self.segments.items():
            if number >= first:
                pieces = _Segment(self.directory, number, size).pieces(offset if number == first else 0)
                yield from (piece.frame for piece in pieces if piece.frame is not None and piece.frame.records)

    def all_frames(self) -> Iterator[tuple[Frame, bool]]:
        """Yield every intact frame that has records, and whether ``frames`` yields it too."""
        for number, size in self.segments.items():
            for piece in _Segment(self.directory, number, size).pieces():
                if piece.frame is not None and piece.frame.records:
                    yield piece.frame, (number, piece.start) >= self._trusted_from

    def _scan(self, number: int, size: int, synced: int, progress: Callable[[int], None]) -> None:
        """Take the rows of one segment, of which at least ``synced`` bytes were synced."""
        before_bytes = sum(self.segments.values())
        self.segments[number] = size
        self.tables.get(NODE_TABLE, {}).pop(SNAPSHOT_ROW, None)  # it describes its own segment
        for piece in _Segment(self.directory, number, size).pieces():
            progress(before_bytes + piece.end)
            if self._take(piece):
                self.largest_bytes = max(self.largest_bytes, piece.end - piece.start)
                continue
            if piece.start >= synced:
                later = _Segment(self.directory, number, size).pieces(piece.end)
                synced = max((each.start for each in later if each.kind is Kind.SYNCED), default=0)
            if piece.start >= synced:
                self.segments[number], self.torn_bytes = piece.start, size - piece.start
                return
            self.damaged.setdefault(segment_name(number), f"unreadable at byte {piece.start}")
            self.unreadable_bytes += piece.end - piece.start
            if piece.kind is not Kind.SNAPSHOT:
                self._trusted_from = number, piece.end
        if size < synced:
            self.damaged.setdefault(segment_name(number), f"has {size} bytes, expected at least {synced}")
            self.unreadable_bytes += synced - size
            self._trusted_from = number, size

    def _take(self, piece: _Piece) -> bool:
        if piece.frame is None or not piece.frame.rows:
            return piece.frame is not None
        try:
            self.clock, rows = decode_rows(piece.frame.rows)
        except ValueError:
            return False
        for name, key, value in rows:
            if value is None:
                self.tables.get(name, {}).pop(key, None)
            else:
                self.tables.setdefault(name, {})[key] = value
        return True


def scan(directory: Directory, node: str, progress: Callable[[float], None] = lambda share: None) -> Stored:
    """Read a directory. Raises ``DataDirectoryRefused`` if it is not this node's to use, or ``OSError``.

    ``progress`` is called after each frame, with the share of the log that has been read.
    """
    stored = Stored(directory)
    sizes = directory.sizes()
    found = {number: size for name, size in sizes.items() if (number := segment_number(name)) is not None}
    manifest = Manifest.decode(directory.read(MANIFEST, 0, _MANIFEST_LIMIT_BYTES)) if MANIFEST in sizes else None
    if manifest is None:
        _check_not_foreign(sizes)
        if found or MANIFEST in sizes:
            stored.damaged[MANIFEST] = "unreadable" if MANIFEST in sizes else "missing"
        manifest = Manifest(node, _newest_log(found))
        stored.damaged |= {segment_name(each): "may be outdated" for each in found if each not in manifest.segments}
    check_owner(manifest.node, node)
    total_bytes = sum(found.get(number, 0) for number in manifest.segments)
    for number, synced in manifest.segments.items():
        if number in found:
            stored._scan(number, found[number], synced, lambda read_bytes: progress(read_bytes / total_bytes))
        else:
            stored.damaged[segment_name(number)] = "missing"
            stored.unreadable_bytes += synced
            stored._trusted_from = number, 0
    return stored


def check_owner(owner: object, node: str) -> None:
    """Raise ``DataDirectoryRefused`` unless a directory's owner is this node."""
    if owner != node:
        raise DataDirectoryRefused(
            f"belongs to the node {owner!r:.300}, but this node is {node!r};"
            " pass that name as --name, or use another directory"
        )


def _check_not_foreign(names: Collection[str]) -> None:
    """Without a valid manifest, only a segment shows that a directory with visible files is a data directory."""
    visible = sorted(name for name in names if not name.startswith("."))
    if visible and all(segment_number(name.removesuffix(DAMAGED_SUFFIX)) is None for name in visible):
        raise DataDirectoryRefused(
            f"holds no dynacache data but other files, such as {visible[0]!r}; use an empty directory"
        )


def _newest_log(sizes: dict[int, int]) -> dict[int, int]:
    """Stand in for the manifest: return the last run of consecutive segments, of which all but the last were synced."""
    last = first = max(sizes, default=0)
    while first - 1 in sizes:
        first -= 1
    return {number: 0 if number == last else sizes[number] for number in range(first, last + 1) if number in sizes}
