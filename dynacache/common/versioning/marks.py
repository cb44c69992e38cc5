"""Session marks: the 16 bytes that a session carries from one reply to its next request.

::

    latest hybrid time that the session has seen 8 B | digest of the key's last seen version, or 0, 8 B

A node only checks whether it holds exactly that version. "At least as new" would need a version vector, and would fail
for a key that was evicted everywhere and rewritten, because its new vector does not cover the old one.
"""

import struct
from typing import Final

from dynacache.errors import InvalidRequest

_MARK: Final = struct.Struct(">QQ")

MARK_BYTES: Final = _MARK.size


def make_mark(time: int, digest: int = 0) -> bytes:
    """Pack a hybrid timestamp and a version digest (``packed.version_digest``)."""
    return _MARK.pack(time, digest)


def parse_mark(mark: object) -> tuple[int, int]:
    """Return (time, digest). Raises InvalidRequest."""
    if type(mark) is not bytes or len(mark) != MARK_BYTES:
        got = f"{len(mark)} bytes" if isinstance(mark, bytes) else type(mark).__name__
        raise InvalidRequest(f"seen: got {got}, expected {MARK_BYTES} bytes")
    time, digest = _MARK.unpack(mark)
    return time, digest
