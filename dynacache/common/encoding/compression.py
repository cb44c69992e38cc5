"""Compresses large values in namespaces that ask for it.

The client does this, so it costs the nodes nothing and saves both network and memory. Small payloads and those that
would not shrink are left alone, so numbers can still be incremented. The ``zstandard`` package is optional: without it,
values are written uncompressed and reading a compressed one raises an error that says what to install.
"""

import contextlib
from typing import Any, Final

from dynacache.common.wire.messages import PAYLOAD_COMPRESSED, VALUE_LIMIT_BYTES
from dynacache.errors import ProtocolError

try:
    import zstandard
except ImportError:  # pragma: no cover - the tests take it away and put it back
    zstandard = None  # type: ignore[assignment, unused-ignore]

COMPRESS_FROM_BYTES: Final = 1_024
"""The smallest payload worth the attempt."""
LEVEL: Final = 3
"""zstandard's default."""


def compress(flags: int, payload: bytes) -> tuple[int, bytes]:
    """Return the flags and payload, compressed if that helps."""
    if len(payload) < COMPRESS_FROM_BYTES or zstandard is None:
        return flags, payload
    frame = zstandard.ZstdCompressor(level=LEVEL).compress(payload)
    if len(frame) >= len(payload):
        return flags, payload
    return flags | PAYLOAD_COMPRESSED, frame


def original_size(payload: bytes) -> int:
    """Return the size that a compressed payload announces, or 0 if that cannot be read."""
    if zstandard is not None:
        with contextlib.suppress(zstandard.ZstdError):
            return int(zstandard.frame_content_size(payload))
    return 0


def decompress(payload: bytes) -> bytes:
    """Return the original payload. Raises ProtocolError if it is corrupt or too large, or zstandard is missing."""
    if zstandard is None:
        raise ProtocolError("the value is compressed: install zstandard to read it")
    try:
        size: Any = zstandard.frame_content_size(payload)
        if not 0 <= size <= VALUE_LIMIT_BYTES:
            raise ProtocolError(f"a compressed value of {size} bytes, expected at most {VALUE_LIMIT_BYTES}")
        found: bytes = zstandard.ZstdDecompressor().decompress(payload)
    except zstandard.ZstdError as error:
        raise ProtocolError(f"cannot decompress the stored value: {ascii(str(error))[:100]}") from error
    return found
