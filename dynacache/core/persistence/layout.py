"""The bytes of a data directory: frames in numbered segments, and a manifest that lists the segments.

docs/reference/data-directory.md specifies the format. Any change to it needs a new ``FORMAT``.
"""

import enum
import json
import re
import struct
from collections.abc import Sequence
from typing import Final
from zlib import crc32

import attrs

from dynacache.common.wire.pieces import Buffer
from dynacache.errors import DataDirectoryRefused

FORMAT: Final = 1
MANIFEST: Final = "manifest.json"
DAMAGED_SUFFIX: Final = ".damaged"
MAGIC: Final = b"\xdcLG1"

_FIELDS = struct.Struct(">4sBIII")
_POSITION = struct.Struct(">QQ")
HEADER_BYTES: Final = _FIELDS.size + 4

_SEGMENT = re.compile(r"dynacache-([0-9]{10})\.log")
"""Files with such names get deleted and renamed, so no other program may be likely to choose one."""


class Kind(enum.IntEnum):
    """What a frame holds."""

    CHANGES = 1
    SNAPSHOT = 2
    """Records that are only repeated. Losing the frame makes no earlier frame outdated."""
    SYNCED = 3
    """Nothing. It is written after a sync, and so proves that the bytes before it were not torn."""


@attrs.frozen
class Frame:
    """The unit of atomicity. ``rows`` is the node's state and ``records`` the store's, both encoded."""

    kind: Kind
    rows: Buffer = b""
    records: Buffer = b""
    more_rows: Sequence[Buffer] = ()
    more_records: Sequence[Buffer] = ()
    """Further pieces of each section, so that large records are written without a copy. Reading leaves them empty."""

    @property
    def rows_bytes(self) -> int:
        """The size of the node's section."""
        return len(self.rows) + sum(map(len, self.more_rows))

    @property
    def records_bytes(self) -> int:
        """The size of the store's section."""
        return len(self.records) + sum(map(len, self.more_records))

    @property
    def has_large_record(self) -> bool:
        """Whether it keeps a large record or hint in memory until it is written."""
        return bool(self.more_rows or self.more_records)

    def encode(self, segment: int, offset: int) -> list[Buffer]:
        """Return the pieces of the frame as it is stored at this position."""
        pieces = [self.rows, *self.more_rows, self.records, *self.more_records]
        checksum = 0
        for piece in pieces:
            checksum = crc32(piece, checksum)
        fields = _FIELDS.pack(MAGIC, self.kind, self.rows_bytes, self.records_bytes, checksum)
        return [fields + _header_checksum(fields, segment, offset), *pieces]


@attrs.frozen
class Header:
    """The start of a stored frame."""

    kind: int
    rows_bytes: int
    records_bytes: int
    checksum: int

    @classmethod
    def decode(cls, content: bytes, segment: int, offset: int) -> "Header | None":
        """Return the header that was written at this position, or None if these bytes are not it."""
        fields = content[: _FIELDS.size]
        if not fields.startswith(MAGIC) or content[_FIELDS.size :] != _header_checksum(fields, segment, offset):
            return None
        return cls(*_FIELDS.unpack(fields)[1:])


def _header_checksum(fields: bytes, segment: int, offset: int) -> bytes:
    """It covers the position, so that a stored value that contains a log is never taken for frames."""
    return crc32(fields + _POSITION.pack(segment, offset)).to_bytes(4, "big")


def segment_name(number: int) -> str:
    """Return the file name of a segment."""
    return f"dynacache-{number:010}.log"


def segment_number(name: str) -> int | None:
    """Return the number of a segment, or None for any other file."""
    match = _SEGMENT.fullmatch(name)
    return int(match[1]) if match else None


@attrs.frozen
class Manifest:
    """The owner of a directory, and the segments of its log in order, each with a size that is known to be synced."""

    node: str
    segments: dict[int, int]

    def encode(self) -> bytes:
        """Return the content of the file."""
        fields = {"format": FORMAT, "node": self.node, "segments": list(self.segments.items())}
        return json.dumps({**fields, "crc32": self._checksum()}).encode() + b"\n"

    @classmethod
    def decode(cls, content: bytes) -> "Manifest | None":
        """Return a manifest, or None if it is damaged. Raises ``DataDirectoryRefused`` for a newer format."""
        try:
            fields = json.loads(content)
            if fields["format"] > FORMAT:
                raise DataDirectoryRefused(
                    f"has format {fields['format']!r:.20}, but this release reads only up to {FORMAT};"
                    " upgrade dynacache"
                )
            manifest = cls(fields["node"], dict(fields["segments"]))
            return manifest if (fields["format"], fields["crc32"]) == (FORMAT, manifest._checksum()) else None
        except (ValueError, TypeError, LookupError, AttributeError, RecursionError, struct.error):
            return None

    def _checksum(self) -> int:
        return crc32(self.node.encode() + b"".join(_POSITION.pack(*each) for each in self.segments.items()))
