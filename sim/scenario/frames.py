"""A deterministic substitute for ``zstandard``, for runs with compression (see ``replaced``).

The real package is optional and its output differs between releases, which would break replay. A frame here is the
value without its trailing run of equal bytes, which is most of a large workload value. That is enough to test who
compresses, how it is flagged, and that nodes leave frames unchanged.
"""

from struct import Struct
from typing import Final

_HEAD: Final = Struct(">4sIB")
"""The magic number, the value's length and its last byte."""
_MAGIC: Final = b"\x00SIM"


class FrameError(Exception):
    """A frame is malformed."""


def unframed(frame: bytes) -> bytes:
    """Return what a frame holds; raises ``FrameError``."""
    if len(frame) < _HEAD.size or not frame.startswith(_MAGIC):
        raise FrameError(f"got {frame[:20]!r}, expected a frame")
    _, size, last = _HEAD.unpack_from(frame)
    return frame[_HEAD.size :].ljust(size, bytes((last,)))


class Frames:
    """The part of the ``zstandard`` interface that the client uses."""

    ZstdError = FrameError

    class ZstdCompressor:
        """Makes frames."""

        def __init__(self, level: int) -> None:
            """Ignore the level."""

        def compress(self, value: bytes) -> bytes:
            """Return a frame."""
            return _HEAD.pack(_MAGIC, len(value), value[-1]) + value.rstrip(value[-1:])

    class ZstdDecompressor:
        """Opens frames."""

        def decompress(self, frame: bytes) -> bytes:
            """Return what a frame holds."""
            return unframed(frame)

    @staticmethod
    def frame_content_size(frame: bytes) -> int:
        """Return the uncompressed size."""
        return len(unframed(frame))
