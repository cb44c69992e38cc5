"""Reads and changes the time in a fill token, so that a client can date a fill earlier than its miss.

``records.fill_tokens`` has the rest of the format, which only nodes need.
"""

import struct
from typing import Final

from dynacache.common.versioning.hybrid_clock import milliseconds, timestamp_at

HEAD: Final = struct.Struct(">BQ")
TIME: Final = struct.Struct(">Q")


def backdated(token: bytes, earlier_ms: int) -> tuple[bytes, int]:
    """Return a node's token as if its miss had been earlier, and that time in milliseconds.

    A loader needs this if its data may be older than its miss. The token's clock still covers what the miss saw, so
    the caller must check that this is older too.
    """
    time_ms = max(milliseconds(time_of(token)) - earlier_ms, 0)
    return dated(token, timestamp_at(time_ms)), time_ms


def time_of(token: bytes) -> int:
    """Return the hybrid time of a node's token."""
    time: int = TIME.unpack_from(token, HEAD.size)[0]
    return time


def dated(token: bytes, time: int) -> bytes:
    """Return a node's token with another hybrid time."""
    return token[: HEAD.size] + TIME.pack(time) + token[HEAD.size + TIME.size :]
