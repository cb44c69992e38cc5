"""Compressed values without the package that compresses them: frames of the simulator's own.

What: ``Frames`` stands where the client expects ``zstandard``, in runs whose namespaces compress (``replaced``). One of
its frames is the value without the run of equal bytes at its end, which is most of every large value of a workload.

Invariant: what ``unframed`` returns is what was compressed.

Why a stand-in: the package is optional, and its frames differ by release. A run would not be a function of its seed and
the code. What is tested is all around the frames: who makes them, what is told of them, and that nobody touches them.
"""

from struct import Struct
from typing import Final

__all__ = ["FrameError", "Frames", "unframed"]

_HEAD: Final = Struct(">4sIB")
"""magic, bytes of the value, the byte that it ends with."""
_MAGIC: Final = b"\x00SIM"


class FrameError(Exception):
    """What should be a frame is none."""


def unframed(frame: bytes) -> bytes:
    """Return what a frame holds; raises ``FrameError``."""
    if len(frame) < _HEAD.size or not frame.startswith(_MAGIC):
        raise FrameError(f"got {frame[:20]!r}, expected a frame")
    _, size, last = _HEAD.unpack_from(frame)
    return frame[_HEAD.size :].ljust(size, bytes((last,)))


class Frames:
    """As much of the package as the client uses, by the package's own names."""

    ZstdError = FrameError

    class ZstdCompressor:
        """Makes frames."""

        def __init__(self, level: int) -> None:
            """Take the level, which changes nothing."""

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
        """Return the bytes of what a frame holds."""
        return len(unframed(frame))
