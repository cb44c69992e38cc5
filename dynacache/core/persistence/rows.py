"""Rows: everything in the log but the store's records. A row sets or removes one key of a named table."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgpack

from dynacache.common.wire.codec import pack_in_place
from dynacache.common.wire.pieces import Buffer, pack_in_pieces

Rows = dict[tuple[str, bytes], Any]
"""Values by table and key. None removes the key."""

Tables = dict[str, dict[bytes, Any]]

NODE_TABLE: Final = "node"
SNAPSHOT_ROW: Final = b"snapshot"
"""The partition that the snapshot in a segment has reached. The segment holds all partitions before it."""


def encode_rows(clock: int, rows: Mapping[tuple[str, bytes], Any], *, has_large_hint: bool) -> Sequence[Buffer]:
    """Return the pieces of a frame's first section."""
    section = [clock, [(table, key, value) for (table, key), value in rows.items()]]
    return pack_in_pieces(section).buffers if has_large_hint else [pack_in_place(section)]


def decode_rows(content: bytes | memoryview) -> tuple[int, list[tuple[str, bytes, Any]]]:
    """Return the hybrid clock and the rows of a frame. Raises ``ValueError``."""
    try:
        clock, listed = msgpack.unpackb(content)
        rows = [(table, key, value) for table, key, value in listed]
    except (TypeError, msgpack.UnpackException) as error:
        raise ValueError(f"malformed rows: {error}") from error
    if type(clock) is not int or any(type(table) is not str or type(key) is not bytes for table, key, _ in rows):
        raise ValueError("malformed rows")
    return clock, rows
