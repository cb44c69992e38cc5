"""Oversized messages are measured and skipped without being buffered."""

import msgpack
import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.codec import SKIPPED, frame_of_messages, pack_in_place, pack_message, pieces_of_packed
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.sizing import Sizer
from dynacache.errors import ProtocolError

LIMIT = 1_000
NUMBERS = [sign * (1 << bits) for sign in (1, -1) for bits in (0, 7, 8, 16, 32)]
SIZED = [
    make(count)
    for count in (0, 15, 31, 32, 256, 65_536)
    for make in (bytes, lambda n: "x" * n, lambda n: [None] * n, lambda n: dict.fromkeys(range(n), True))
]


@pytest.mark.parametrize("step", [3, 1 << 20])
def test_the_end_of_an_object_with_every_type_is_found(step: int) -> None:
    packed = msgpack.packb([NUMBERS, 1.5, False, SIZED])
    data, sizer = packed + b"\x01\x02", Sizer()
    assert sum(sizer.feed(data[at : at + step]) for at in range(0, len(data), step)) == len(packed)
    assert sizer.is_complete
    assert sizer.size_bytes == len(packed)


@pytest.mark.parametrize("step", [1, 7, 500])
@pytest.mark.parametrize("large", [bytes(5 * LIMIT), [b"member"] * LIMIT], ids=["value", "members"])
def test_oversized_messages_are_skipped_and_their_neighbors_arrive(step: int, large: object) -> None:
    messages = [[1, 1, large], [1, 2, bytes(LIMIT - 10)], [1, 1 << 40, large, 5], [1, 4, large], [1, 5], [1, 6, large]]
    data = frame_of_messages(messages) + frame_of_messages([[1, 7]])
    reader = FrameReader(stream_above_bytes=100, message_limit_bytes=LIMIT)
    received = []
    for at in range(0, len(data), step):
        received += reader.feed(memoryview(data)[at : at + step])
        assert reader.pending_bytes <= LIMIT + step + 8
    expected = [[SKIPPED, each[1], len(pack_message(each)), b""] if large in each else each for each in messages]
    assert received == [*expected, [1, 7]]


@pytest.mark.parametrize(
    ("field", "key"),
    [(b"k", b"k"), (qualify("n" * 64, bytes(1024)),) * 2, (b"\x00\x05a", b""), ([b"k"] * 60_000, b""), ("k", b"")],
    ids=["short", "longest", "malformed", "list", "text"],
)
def test_a_skipped_message_keeps_its_key(field: object, key: bytes) -> None:
    data = frame_of_messages([[1, 1 << 40, field, bytes(50 * LIMIT)]])
    reader = FrameReader(stream_above_bytes=100, message_limit_bytes=LIMIT)
    ((kind, _, _, kept),) = [each for at in range(0, len(data), 200) for each in reader.feed(data[at : at + 200])]
    assert (kind, kept) == (SKIPPED, key)


def test_an_oversized_message_that_is_no_request_is_malformed() -> None:
    data = frame_of_messages([[bytes(5 * LIMIT)]])
    reader = FrameReader(stream_above_bytes=100, message_limit_bytes=LIMIT)
    reader.feed(data[:200])
    with pytest.raises(ProtocolError, match="malformed"):
        reader.feed(data[200:])


def test_large_messages_are_framed_in_order_without_a_copy() -> None:
    messages = [[1, 1], [1, 2, bytes(200_000)], [1, 3, bytes(200_000)], [1, 4]]
    chunks = [pack_in_place(message) for message in messages]
    pieces = pieces_of_packed(chunks)
    assert any(piece is chunks[1] for piece in pieces)
    assert FrameReader().feed(b"".join(pieces)) == messages
