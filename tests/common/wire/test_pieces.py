"""Values that are encoded in pieces have msgpack's bytes, and their large strings are not copied."""

import msgpack
import pytest

from dynacache.common.wire.codec import pack_message, pieces_of_packed
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.messages import FRAME_LIMIT_BYTES
from dynacache.common.wire.pieces import LARGE_BYTES, pack_in_pieces

LARGE = bytes(LARGE_BYTES + 1)


@pytest.mark.parametrize(
    ("value", "count"),
    [
        ([], 0),
        ([bytes(LARGE_BYTES), "text", 1.5, None], 0),
        (LARGE, 1),
        ((1, [b"key", LARGE, LARGE], True), 2),
        ([{b"a": None, b"b": LARGE}, [(-1, 2**63)] * 20], 1),
    ],
    ids=range(5),
)
def test_the_pieces_are_ordinary_msgpack(value, count):
    pieces = pack_in_pieces(value)
    assert b"".join(pieces.buffers) == msgpack.packb(value)
    assert len(pieces) == len(msgpack.packb(value))
    assert sum(each is LARGE for each in pieces.buffers) == count


def test_a_message_in_pieces_keeps_its_place_among_others():
    messages = [[1, 1], [1, 2, LARGE, 3], [1, 4]]
    pieces = pieces_of_packed([pack_message(messages[0]), pack_in_pieces(messages[1]), pack_message(messages[2])])
    assert any(piece is LARGE for piece in pieces)
    assert FrameReader().feed(b"".join(pieces)) == messages


def test_a_message_that_no_frame_holds_is_refused():
    with pytest.raises(ValueError, match="too large"):
        pieces_of_packed([pack_in_pieces([1, bytes(FRAME_LIMIT_BYTES)])])
