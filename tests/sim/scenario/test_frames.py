"""Frames: small where a value ends in a run of equal bytes, and opened to what they were made of."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sim.scenario.frames import FrameError, Frames, unframed


@given(st.binary(min_size=1, max_size=40), st.integers(0, 3_000))
def test_a_frame_holds_what_was_compressed(head: bytes, dots: int) -> None:
    value = head + b"." * dots
    frame = Frames.ZstdCompressor(level=3).compress(value)
    assert len(frame) <= len(head) + 9
    assert Frames.ZstdDecompressor().decompress(frame) == unframed(frame) == value
    assert Frames.frame_content_size(frame) == len(value)


@pytest.mark.parametrize("frame", [b"", b"12:......", b"\x00SIM"])
def test_a_malformed_frame_is_refused(frame: bytes) -> None:
    with pytest.raises(FrameError, match="expected a frame"):
        unframed(frame)
