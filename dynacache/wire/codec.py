"""Messages to bytes and back: one msgpack array per frame behind a 4-byte big-endian length.

What: `frame_of_messages` encodes a whole batch with one call into C; `pack_message` and `frame_of_packed` let a message
that several destinations share be encoded once and stand in every one of their frames. `messages_of_body` decodes the
body of a frame and checks the little that every receiver relies on: each message is an array that starts with its kind.

Invariant: what is encoded here is accepted by `messages_of_body` at the other end, whatever its size: a batch over the
limits of one frame leaves as several frames, in order. Arbitrary bytes end in a list of messages or in a
`ProtocolError`, never in another exception, and allocate in proportion to their own length.

Why: the array header of msgpack has three forms that depend only on the count, so packed messages can be joined under
a header without decoding them. Extension types are refused and timestamps become integers, so that a decoded message
holds plain values only.
"""

import struct
from collections.abc import Sequence
from itertools import islice
from typing import Any, Final, NoReturn

import msgpack

from dynacache.errors import ProtocolError
from dynacache.wire.messages import FRAME_LIMIT_BYTES, MESSAGE_LIMIT_COUNT

__all__ = [
    "LENGTH_BYTES",
    "BodyDecoder",
    "Message",
    "frame_of_messages",
    "frame_of_packed",
    "messages_of_body",
    "pack_message",
]

LENGTH_BYTES: Final = 4

Message = list[Any] | tuple[Any, ...]
"""A message as it is encoded: its kind, then its fields by position."""

_MALFORMED: Final = (ValueError, TypeError, OverflowError, RecursionError, msgpack.UnpackException)
_unpack = msgpack.unpackb
_pack_length = struct.Struct(">I").pack
_SMALL_HEADERS: Final = tuple(bytes((0x90 | count,)) for count in range(16))
_pack_array_header = struct.Struct(">BH").pack
_Packer = msgpack.Packer
_FIRST_BUFFER_BYTES: Final = 1024


def pack_message(message: object) -> bytes:
    """Encode one message, or a list of them. Safe in any thread and in signal handlers."""
    # A shared packer is not re-entrant and keeps its largest buffer for ever. One with a small buffer is cheap to make.
    packed: bytes = _Packer(buf_size=_FIRST_BUFFER_BYTES).pack(message)
    return packed


def frame_of_messages(messages: Sequence[Message]) -> bytes:
    """Encode messages as one frame, or as several in order where one frame would pass its limits.

    Raises ValueError when a single message is larger than a frame may be.
    """
    if len(messages) <= MESSAGE_LIMIT_COUNT:
        body: bytes = _Packer(buf_size=_FIRST_BUFFER_BYTES).pack(messages)
        if len(body) <= FRAME_LIMIT_BYTES:
            return _pack_length(len(body)) + body
    return frame_of_packed([pack_message(message) for message in messages], len(messages))


def frame_of_packed(chunks: Sequence[bytes], count: int) -> bytes:
    """Join packed messages (one chunk each) into one frame, or into several where one would pass its limits.

    ``count`` is the number of chunks. Raises ValueError when a single message is larger than a frame may be.
    """
    assert count == len(chunks)
    if count <= MESSAGE_LIMIT_COUNT:
        body = b"".join(chunks)
        header = _SMALL_HEADERS[count] if count < 16 else _pack_array_header(0xDC, count)
        length = len(header) + len(body)
        if length <= FRAME_LIMIT_BYTES:
            return b"".join((_pack_length(length), header, body))
    if count == 1:
        raise ValueError(f"message is too large: {len(chunks[0])} bytes, the limit is {FRAME_LIMIT_BYTES}")
    half = count // 2
    return frame_of_packed(chunks[:half], half) + frame_of_packed(chunks[half:], count - half)


def messages_of_body(body: bytes | memoryview, limit_count: int = MESSAGE_LIMIT_COUNT) -> list[Message]:
    """Decode the body of one frame, whose lists have ``limit_count`` elements at most; raises ProtocolError for
    anything but an array of messages."""
    limit = len(body)
    if limit > limit_count:
        limit = limit_count
    try:
        messages = _unpack(
            body,
            strict_map_key=False,
            timestamp=2,
            ext_hook=_refuse_extension,
            max_array_len=limit,
            max_map_len=limit,
        )
    except _MALFORMED as error:
        raise ProtocolError(f"malformed frame, expected one msgpack array of messages: {_shortened(error)}") from error
    if type(messages) is not list:
        raise ProtocolError(f"malformed frame, expected an array of messages, got {type(messages).__name__}")
    for message in messages:
        if type(message) is not list or not message or type(message[0]) is not int:
            raise ProtocolError("malformed message, expected an array that starts with an integer kind")
    return messages


class BodyDecoder:
    """Decodes the body of one frame as it arrives, so that only an incomplete message is buffered."""

    def __init__(self, length: int, limit_count: int) -> None:
        self.missing_bytes = self._length = length
        self._limit_count = limit = min(length, limit_count)
        self._missing_count: int | None = None
        self._decoded_bytes = 0
        self._unpacker = msgpack.Unpacker(
            read_size=_FIRST_BUFFER_BYTES,
            max_buffer_size=max(length, _FIRST_BUFFER_BYTES),
            strict_map_key=False,
            timestamp=2,
            ext_hook=_refuse_extension,
            max_array_len=limit,
            max_map_len=limit,
        )

    @property
    def pending_bytes(self) -> int:
        """Bytes received of the next message."""
        return self._length - self.missing_bytes - self._decoded_bytes

    def feed(self, data: bytes | memoryview) -> list[Message]:
        """Take at most `missing_bytes` and return the messages they complete. Raises ProtocolError."""
        unpacker = self._unpacker
        messages: list[Message] = []
        self.missing_bytes -= len(data)
        try:
            unpacker.feed(data)
            if self._missing_count is None:
                self._missing_count = unpacker.read_array_header()
                self._decoded_bytes = unpacker.tell()
            if self._missing_count > self._limit_count:
                raise ValueError(f"{self._missing_count} messages, the limit is {self._limit_count}")
            for message in islice(unpacker, self._missing_count):
                if type(message) is not list or not message or type(message[0]) is not int:
                    raise ValueError("malformed message, expected an array that starts with an integer kind")
                messages.append(message)
                self._decoded_bytes = unpacker.tell()
            self._missing_count -= len(messages)
        except msgpack.OutOfData:
            pass
        except _MALFORMED as error:
            raise ProtocolError(
                f"malformed frame, expected one msgpack array of messages: {_shortened(error)}"
            ) from error
        if self._decoded_bytes != self._length if self._missing_count == 0 else not self.missing_bytes:
            raise ProtocolError("the frame's length does not match its messages")
        return messages


def _refuse_extension(kind: int, _: bytes) -> NoReturn:
    raise ValueError(f"extension type {kind} is not supported")


def _shortened(error: Exception) -> str:
    return (str(error) or type(error).__name__)[:200]
