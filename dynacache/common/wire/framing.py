"""Splits a byte stream into frames and messages, without I/O.

The result does not depend on how the stream was split into reads. An oversized frame is rejected from its header,
so a reader holds at most one frame plus one read. The limit is a few kilobytes until the handshake is done. After
an error the frame boundaries are lost, and the reader cannot be used again.

The usual read holds exactly one frame, and costs one slice and one decode. The parts of a large frame are joined
once, because ``buffer += data`` would be quadratic. `frames` and `pending_bytes` let the server distinguish a slow
frame from an idle connection.
"""

import struct

import attrs

from dynacache.common.wire.codec import LENGTH_BYTES, BodyDecoder, Message, messages_of_body
from dynacache.common.wire.messages import FRAME_LIMIT_BYTES, MESSAGE_LIMIT_COUNT
from dynacache.errors import FrameTooLarge

_length_at = struct.Struct(">I").unpack_from


@attrs.define(eq=False)
class FrameReader:
    """The receiving half of one connection's framing."""

    limit_bytes: int = FRAME_LIMIT_BYTES
    """Largest body accepted; may be changed between two calls of `feed`."""
    element_limit_count: int = MESSAGE_LIMIT_COUNT
    """Most elements of a list; more are accepted from nodes than from clients."""
    stream_above_bytes: int = FRAME_LIMIT_BYTES
    """The messages of a larger frame are returned as they arrive, without waiting for its end."""
    message_limit_bytes: int = FRAME_LIMIT_BYTES
    """A larger message of such a frame is skipped instead of buffered; see `BodyDecoder`."""
    _body: BodyDecoder | None = attrs.field(default=None, init=False)
    frames: int = attrs.field(default=0, init=False)
    """Frames completed since the start."""
    pending_bytes: int = attrs.field(default=0, init=False)
    """Bytes held of a frame that is not complete."""
    _parts: list[bytes] = attrs.field(factory=list, init=False)
    _wanted_bytes: int = attrs.field(default=0, init=False)

    @property
    def arriving_bytes(self) -> int:
        """Bytes held of an incomplete message of a large frame, unless it may turn out too large."""
        body = self._body
        if body is None or body.pending_bytes + body.missing_bytes > self.message_limit_bytes:
            return 0
        return body.pending_bytes

    def feed(self, data: bytes | memoryview) -> list[Message]:
        """Return the messages that ``data`` completes, in order. The caller may reuse its buffer afterwards.

        Raises FrameTooLarge or ProtocolError. The messages of earlier frames in the same read are then lost.
        """
        if self.pending_bytes:
            if self._body is not None:
                return self._feed_body(self._body, memoryview(data))
            self._parts.append(bytes(data))
            self.pending_bytes += len(data)
            if self.pending_bytes < self._wanted_bytes:
                return []
            data = b"".join(self._parts)
            self._parts.clear()
            self.pending_bytes = 0
        end = len(data)
        if end >= LENGTH_BYTES and _length_at(data)[0] == end - LENGTH_BYTES <= self.limit_bytes:
            self.frames += 1
            return messages_of_body(data[LENGTH_BYTES:], self.element_limit_count)
        return self._feed_many(data, end)

    def feed_one(self, data: bytes) -> list[Message] | None:
        """Like `feed`, but return only the first frame's messages, or None if it is incomplete.

        The rest waits for the next call of either method, which may pass ``b""``. This lets the handshake raise the
        limit between two frames of one read.
        """
        data = b"".join((*self._parts, data))
        self._keep(b"", LENGTH_BYTES)
        end = len(data)
        if end < LENGTH_BYTES:
            self._keep(data, LENGTH_BYTES)
            return None
        length = _length_at(data)[0]
        if length > self.limit_bytes:
            raise self._too_large(length)
        wanted = LENGTH_BYTES + length
        if end < wanted:
            self._keep(data, wanted)
            return None
        self._keep(data[wanted:], LENGTH_BYTES)
        self.frames += 1
        return messages_of_body(data[LENGTH_BYTES:wanted], self.element_limit_count)

    def _feed_body(self, body: BodyDecoder, data: memoryview) -> list[Message]:
        rest = data[body.missing_bytes :]
        messages = body.feed(data[: body.missing_bytes])
        if body.missing_bytes:
            self.pending_bytes = LENGTH_BYTES + body.pending_bytes
            return messages
        self._body = None
        self.pending_bytes = 0
        self.frames += 1
        return messages + self._feed_many(rest, len(rest))

    def _keep(self, data: bytes, wanted_bytes: int) -> None:
        self._parts = [data] if data else []
        self.pending_bytes = len(data)
        self._wanted_bytes = wanted_bytes

    def _too_large(self, length: int) -> FrameTooLarge:
        if (text := length.to_bytes(LENGTH_BYTES, "big").decode("latin-1")).isascii() and text.isprintable():
            return FrameTooLarge(f"received {text!r}, which belongs to another protocol; check the port")
        return FrameTooLarge(f"frame is too large: {length} bytes, the limit is {self.limit_bytes}")

    def _feed_many(self, data: bytes | memoryview, end: int) -> list[Message]:
        messages: list[Message] = []
        view = memoryview(data)
        start = 0
        wanted = LENGTH_BYTES
        while end - start >= LENGTH_BYTES:
            length = _length_at(data, start)[0]
            if length > self.limit_bytes:
                raise self._too_large(length)
            wanted = LENGTH_BYTES + length
            if end - start < wanted:
                if length > self.stream_above_bytes:
                    self._body = BodyDecoder(length, self.element_limit_count, self.message_limit_bytes)
                    return messages + self._feed_body(self._body, view[start + LENGTH_BYTES :])
                break
            messages += messages_of_body(view[start + LENGTH_BYTES : start + wanted], self.element_limit_count)
            self.frames += 1
            start += wanted
            wanted = LENGTH_BYTES
        if start < end:
            self._keep(bytes(view[start:]), wanted)
        return messages
