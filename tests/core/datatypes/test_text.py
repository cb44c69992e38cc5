"""Append, length and range behave as in Python."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning.kernel import COMPRESSED, RAW
from dynacache.core.datatypes.text import cut, joined, length_of
from dynacache.errors import WrongType

TEXTS = st.text(st.characters(exclude_categories=["Cs"]), max_size=20)
PLACES = st.none() | st.integers(-25, 25)


@given(TEXTS, TEXTS, PLACES, PLACES)
def test_text_counts_characters(one: str, other: str, start: int | None, stop: int | None) -> None:
    length, payload = joined(0, msgpack.packb(one), 0, msgpack.packb(other))
    assert (length, msgpack.unpackb(payload)) == (len(one + other), one + other)
    assert length_of(0, payload) == length
    assert msgpack.unpackb(cut(0, payload, start, stop)) == (one + other)[start:stop]


@given(st.binary(max_size=20), st.binary(max_size=20), PLACES, PLACES)
def test_bytes_count_bytes(one: bytes, other: bytes, start: int | None, stop: int | None) -> None:
    assert joined(RAW, one, RAW, other) == (len(one + other), one + other)
    assert length_of(RAW, one) == len(one)
    assert cut(RAW, one, start, stop) == one[start:stop]


def test_the_first_append_creates_the_value() -> None:
    assert joined(0, b"", RAW, b"ab", is_first=True) == (2, b"ab")
    with pytest.raises(WrongType):
        joined(0, b"", 0, msgpack.packb(7), is_first=True)


@pytest.mark.parametrize(
    ("flags", "payload"),
    [
        *(
            (0, payload)
            for payload in (msgpack.packb(7), msgpack.packb([1]), b"", b"\xa5ab", b"\xc1", b"\xa1\xff", b"\x81\x90\x01")
        ),
        *((flags, b"x") for flags in (COMPRESSED, COMPRESSED | RAW)),
    ],
)
def test_other_values_have_no_length(flags: int, payload: bytes) -> None:
    with pytest.raises(WrongType, match="length"):
        length_of(flags, payload)
    with pytest.raises(WrongType, match="range"):
        cut(flags, payload, 0, 1)
    with pytest.raises(WrongType, match="append"):
        joined(flags, payload, 0, msgpack.packb("x"))


def test_text_and_bytes_do_not_mix() -> None:
    with pytest.raises(WrongType, match="cannot append bytes to text"):
        joined(0, msgpack.packb("a"), RAW, b"b")
    with pytest.raises(WrongType, match="cannot append text to bytes"):
        joined(RAW, b"b", 0, msgpack.packb("a"))
