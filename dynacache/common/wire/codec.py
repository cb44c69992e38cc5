"""Encodes and decodes frames: a 4-byte big-endian length and one msgpack array of messages.

A batch is encoded with one call into C, and split into several frames if it exceeds the limits of one. A message
for several destinations can be packed once: an array header depends only on the count, so packed messages can be
joined without decoding them.

Decoding arbitrary bytes returns messages (arrays that start with their kind) or raises `ProtocolError`, and
allocates in proportion to the input. Extension types are rejected and timestamps become integers, so messages hold
only plain values.
"""

import struct
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any, Final, NoReturn

import msgpack

from dynacache.common.datatypes.listings import Listing
from dynacache.common.namespaces.names import split
from dynacache.common.wire.messages import FRAME_LIMIT_BYTES, MESSAGE_LIMIT_COUNT
from dynacache.common.wire.pieces import Buffer, Pieces
from dynacache.common.wire.sizing import HEAD_BYTES, Sizer
from dynacache.errors import InvalidRequest, ProtocolError

LENGTH_BYTES: Final = 4
KEPT_BYTES: Final = MESSAGE_LIMIT_COUNT
"""The size up to which an `Encoder` keeps its buffer. A body of this size cannot have too many messages."""
SKIPPED: Final = -1
"""The kind of ``[SKIPPED, request id, size, key]``, the placeholder for an oversized request. It is never sent.

The key is empty unless the request names exactly one.
"""

Message = list[Any] | tuple[Any, ...]
"""A message as it is encoded: its kind, then its fields by position."""

_MALFORMED: Final = (ValueError, TypeError, OverflowError, RecursionError, msgpack.UnpackException)
_unpack = msgpack.unpackb
_pack_length = struct.Struct(">I").pack
_SMALL_HEADERS: Final = tuple(bytes((0x90 | count,)) for count in range(16))
_pack_array_header = struct.Struct(">BH").pack
_Packer = msgpack.Packer
_FIRST_BUFFER_BYTES: Final = 1024
_JOINED_BYTES: Final = 128 * 1024


def pack_message(message: object) -> bytes:
    """Encode one message, or a list of them. Safe in any thread and in signal handlers."""
    # A shared packer is not re-entrant and keeps its largest buffer for ever. One with a small buffer is cheap to make.
    try:
        packed: bytes = _Packer(buf_size=_FIRST_BUFFER_BYTES).pack(message)
    except TypeError:
        return b"".join(_pieces(message))
    return packed


def _pieces(value: object) -> list[Any]:
    """Encode a value that may contain a `Listing`, without copying that."""
    if isinstance(value, Listing):
        return value.pieces()
    packer = _Packer(buf_size=_FIRST_BUFFER_BYTES)
    try:
        return [packer.pack(value)]
    except TypeError:
        if not isinstance(value, (list, tuple)):
            raise
        return [packer.pack_array_header(len(value)), *[piece for each in value for piece in _pieces(each)]]


class Encoder:
    """Reuses one packer, and is therefore not re-entrant.

    Call `shrink` after using `pack` for more than ``KEPT_BYTES``, because a packer keeps its largest buffer.
    """

    __slots__ = ("pack",)

    def __init__(self) -> None:
        self.shrink()

    def shrink(self) -> None:
        """Start again with a small buffer."""
        self.pack: Callable[[object], bytes] = _Packer(buf_size=_FIRST_BUFFER_BYTES).pack

    def frame(self, messages: Sequence[Message]) -> bytes:
        """As `frame_of_messages`."""
        try:
            body = self.pack(messages)
        except TypeError:  # a listing
            self.shrink()
            return frame_of_messages(messages)
        length = len(body)
        if length > KEPT_BYTES:
            self.shrink()
            if length > FRAME_LIMIT_BYTES or len(messages) > MESSAGE_LIMIT_COUNT:
                return frame_of_messages(messages)
        return _pack_length(length) + body


def pack_in_place(message: Message) -> memoryview:
    """Encode one message without copying it out of the encoder's buffer."""
    packer = _Packer(buf_size=_FIRST_BUFFER_BYTES, autoreset=False)
    packer.pack(message)
    packed: memoryview = packer.getbuffer()
    return packed


def frame_of_messages(messages: Sequence[Message]) -> bytes:
    """Encode messages as one frame, or as several in order where one frame would pass its limits.

    Raises ValueError when a single message is larger than a frame may be.
    """
    if len(messages) <= MESSAGE_LIMIT_COUNT:
        pieces = _pieces(messages)
        if (length := sum(map(len, pieces))) <= FRAME_LIMIT_BYTES:
            return b"".join([_pack_length(length), *pieces])
    return frame_of_packed([pack_message(message) for message in messages], len(messages))


def frame_of_packed(chunks: Sequence[bytes | memoryview], count: int) -> bytes:
    """Join packed messages (one chunk each) into one frame, or into several where one would pass its limits.

    ``count`` is the number of chunks. Raises ValueError when a single message is larger than a frame may be.
    """
    if count <= MESSAGE_LIMIT_COUNT:
        header = _SMALL_HEADERS[count] if count < 16 else _pack_array_header(0xDC, count)
        length = len(header) + sum(map(len, chunks))
        if length <= FRAME_LIMIT_BYTES:
            return b"".join((_pack_length(length), header, *chunks))
    if count == 1:
        raise _too_large(len(chunks[0]))
    half = count // 2
    return frame_of_packed(chunks[:half], half) + frame_of_packed(chunks[half:], count - half)


def pieces_of_packed(chunks: Sequence[Buffer | Pieces]) -> list[Buffer]:
    """Like `frame_of_packed`, in pieces to be sent in order. A large message gets its own frame and is not copied."""
    pieces: list[Buffer] = []
    small: list[Buffer] = []
    for chunk in chunks:
        if not isinstance(chunk, Pieces) and len(chunk) <= _JOINED_BYTES:
            small.append(chunk)
            continue
        if len(chunk) >= FRAME_LIMIT_BYTES:
            raise _too_large(len(chunk))
        before = frame_of_packed(small, len(small)) if small else b""
        pieces.append(before + _pack_length(1 + len(chunk)) + _SMALL_HEADERS[1])
        pieces += chunk.buffers if isinstance(chunk, Pieces) else [chunk]
        small = []
    if small:
        pieces.append(frame_of_packed(small, len(small)))
    return pieces


def _too_large(size_bytes: int) -> ValueError:
    return ValueError(f"message is too large: {size_bytes} bytes, the limit is {FRAME_LIMIT_BYTES}")


def messages_of_body(body: bytes | memoryview, limit_count: int = MESSAGE_LIMIT_COUNT) -> list[Message]:
    """Decode a frame's body, with at most ``limit_count`` elements per list. Raises ProtocolError if malformed."""
    try:
        if len(body) <= limit_count:  # msgpack limits lists to the length of its input
            messages = _unpack(body, strict_map_key=False, timestamp=2, ext_hook=_refuse_extension)
        else:
            messages = _unpack(
                body,
                strict_map_key=False,
                timestamp=2,
                ext_hook=_refuse_extension,
                max_array_len=limit_count,
                max_map_len=limit_count,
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
    """Decodes the body of one frame as it arrives, so that only an incomplete message is buffered.

    An incomplete message that turns out larger than ``limit_bytes`` is discarded. ``SKIPPED`` takes its place.
    """

    def __init__(self, length: int, limit_count: int, limit_bytes: int = FRAME_LIMIT_BYTES) -> None:
        self.missing_bytes = self._length = length
        self._limit_count = min(length, limit_count)
        self._limit_bytes = limit_bytes
        self._missing_count: int | None = None
        self._sizer = Sizer()
        self._start_at(0)

    @property
    def pending_bytes(self) -> int:
        """Bytes held of the next message."""
        return self._length - self.missing_bytes - self._decoded_bytes

    def feed(self, data: bytes | memoryview) -> list[Message]:
        """Take at most `missing_bytes` and return the messages they complete. Raises ProtocolError."""
        self.missing_bytes -= len(data)
        try:
            messages = self._skip(data) if self._sizer.size_bytes > self._limit_bytes else self._decode(data)
        except _MALFORMED as error:
            raise ProtocolError(
                f"malformed frame, expected one msgpack array of messages: {_shortened(error)}"
            ) from error
        if self._decoded_bytes != self._length if self._missing_count == 0 else not self.missing_bytes:
            raise ProtocolError("the frame's length does not match its messages")
        return messages

    def _start_at(self, position: int) -> None:
        """Drop what is buffered, and decode from this position of the body."""
        self._start = self._decoded_bytes = position
        self._unpacker = msgpack.Unpacker(
            read_size=_FIRST_BUFFER_BYTES,
            max_buffer_size=max(self._length, _FIRST_BUFFER_BYTES),
            strict_map_key=False,
            timestamp=2,
            ext_hook=_refuse_extension,
            max_array_len=self._limit_count,
            max_map_len=self._limit_count,
        )

    def _decode(self, data: bytes | memoryview) -> list[Message]:
        unpacker = self._unpacker
        start = self._start
        messages: list[Message] = []
        unpacker.feed(data)
        if self._missing_count is None:
            try:
                self._missing_count = unpacker.read_array_header()
            except msgpack.OutOfData:
                return messages
            self._decoded_bytes = unpacker.tell()
        if self._missing_count > self._limit_count:
            raise ValueError(f"{self._missing_count} messages, the limit is {self._limit_count}")
        for message in islice(unpacker, self._missing_count):
            if type(message) is not list or not message or type(message[0]) is not int:
                raise ValueError("malformed message, expected an array that starts with an integer kind")
            messages.append(message)
            self._decoded_bytes = start + unpacker.tell()
        self._missing_count -= len(messages)
        if self._length > self._limit_bytes and self._missing_count:
            if self.pending_bytes <= len(data):
                self._sizer, data = Sizer(), data[len(data) - self.pending_bytes :]
            self._sizer.feed(data)
        return messages

    def _skip(self, data: bytes | memoryview) -> list[Message]:
        used = self._sizer.feed(data)
        rest = data[used:]
        self._start_at(self._length - self.missing_bytes - len(rest))
        if not self._sizer.is_complete:
            return []
        sizer = self._sizer
        self._sizer = Sizer()
        head = msgpack.Unpacker(max_buffer_size=HEAD_BYTES)
        head.feed(sizer.head)
        head.read_array_header()
        head.skip()
        assert self._missing_count
        self._missing_count -= 1
        return [[SKIPPED, head.unpack(), sizer.size_bytes, _next_key(head)], *self._decode(rest)]


def _next_key(head: msgpack.Unpacker) -> bytes:
    """Return the next field if it is a whole, well-formed key, or else nothing."""
    try:
        key = head.unpack()
        if type(key) is bytes:
            split(key)
            return key
    except (*_MALFORMED, InvalidRequest):
        pass
    return b""


def _refuse_extension(kind: int, _: bytes) -> NoReturn:
    raise ValueError(f"extension type {kind} is not supported")


def _shortened(error: Exception) -> str:
    return (str(error) or type(error).__name__)[:200]
