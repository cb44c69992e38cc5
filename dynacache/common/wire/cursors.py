"""Scan cursors: a partition and the last key visited in it.

A cursor is opaque to clients. An empty one means the start in a request and the end in a reply. It holds the scan's
whole state, so any node can continue. It names a key, because positions in a table differ between replicas and
change with growth and eviction.
"""

import struct
from typing import Final

from dynacache.common.wire.messages import KEY_LIMIT_BYTES
from dynacache.errors import InvalidRequest

_FORM: Final = 1
_HEAD: Final = struct.Struct(">BI")
CURSOR_LIMIT_BYTES: Final = _HEAD.size + KEY_LIMIT_BYTES

PAGE_LIMIT_COUNT: Final = 4_096
"""The most keys in one page of a scan."""


def pack_cursor(partition: int, after: bytes = b"") -> bytes:
    """Return the cursor after a key, or at the start of the partition if there is none."""
    return _HEAD.pack(_FORM, partition) + after


def unpack_cursor(cursor: object) -> tuple[int, bytes]:
    """Return (partition, key). Raises InvalidRequest for a malformed cursor."""
    if cursor == b"":
        return 0, b""
    if type(cursor) is not bytes or not _HEAD.size <= len(cursor) <= CURSOR_LIMIT_BYTES or cursor[0] != _FORM:
        raise InvalidRequest(f"cursor: got {cursor!r:.80}, expected a cursor returned by a scan, or none")
    _, partition = _HEAD.unpack_from(cursor)
    return partition, cursor[_HEAD.size :]
