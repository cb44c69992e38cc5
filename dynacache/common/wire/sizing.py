"""Finds the size and the end of one msgpack object as it arrives, without decoding or keeping it."""

from typing import Final

import attrs

from dynacache.common.wire.messages import KEY_LIMIT_BYTES

HEAD_BYTES: Final = KEY_LIMIT_BYTES + 32
"""Enough for a request's kind, id and key."""
_FIXED_BYTES: Final = {0xC0: 0, 0xC2: 0, 0xC3: 0, 0xCA: 4, 0xCB: 8} | {0xCC + n: 1 << n % 4 for n in range(8)}
"""The bytes that follow the marker of nil, a boolean or a number."""
_COUNTED: Final = {
    **{marker + n: (1 << n, 0) for marker in (0xC4, 0xD9) for n in range(3)},
    0xDC: (2, 1),
    0xDD: (4, 1),
    0xDE: (2, 2),
    0xDF: (4, 2),
}
"""For binaries, strings, arrays and maps: the width of the count, and the objects per unit (0 if it counts bytes)."""


@attrs.define(eq=False)
class Sizer:
    """Follows one object."""

    size_bytes: int = attrs.field(default=0, init=False)
    """The least that the object can take, including content that was announced and has not arrived."""
    head: bytes = attrs.field(default=b"", init=False)
    """Its first bytes."""
    _objects: int = attrs.field(default=1, init=False)
    _content_bytes: int = attrs.field(default=0, init=False)
    _header: bytes = attrs.field(default=b"", init=False)

    @property
    def is_complete(self) -> bool:
        """Whether the object has ended."""
        return not self._objects and not self._content_bytes

    def feed(self, data: bytes | memoryview) -> int:
        """Return how many of these bytes belong to the object. Raises ValueError for an unsupported type."""
        self.head += data[: HEAD_BYTES - len(self.head)]
        at = 0
        while at < len(data) and not self.is_complete:
            if self._content_bytes:
                step = min(self._content_bytes, len(data) - at)
                self._content_bytes -= step
                at += step
            else:
                self._header += data[at : at + 1]
                at += 1
                self._read_header()
        return at

    def _read_header(self) -> None:
        header = self._header
        marker = header[0]
        width, per_unit = _COUNTED.get(marker, (0, 0))
        if len(header) <= width:
            return
        if width:
            count = int.from_bytes(header[1:])
        elif marker < 0x80 or marker >= 0xE0:  # a small integer
            count = 0
        elif marker < 0xA0:  # a short map or array
            count = marker & 0x0F
            per_unit = 2 if marker < 0x90 else 1
        elif marker < 0xC0:  # a short string
            count = marker & 0x1F
        elif marker in _FIXED_BYTES:
            count = _FIXED_BYTES[marker]
        else:
            raise ValueError(f"type {marker:#x} is not supported")
        self._header = b""
        self._objects += count * per_unit - 1
        self._content_bytes = 0 if per_unit else count
        self.size_bytes += len(header) + self._content_bytes
