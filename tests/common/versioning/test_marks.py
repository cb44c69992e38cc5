"""Encoding and validation of session marks."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning.marks import MARK_BYTES, make_mark, parse_mark
from dynacache.errors import InvalidRequest

NUMBERS = st.integers(0, 2**64 - 1)


@given(NUMBERS, NUMBERS)
def test_a_mark_round_trips(time: int, digest: int) -> None:
    mark = make_mark(time, digest)
    assert len(mark) == MARK_BYTES
    assert parse_mark(mark) == (time, digest)


@pytest.mark.parametrize(("mark", "named"), [(b"", "0 bytes"), (b"x" * 17, "17 bytes"), ("x" * 16, "str"), (7, "int")])
def test_a_malformed_mark_is_refused_with_its_type_or_length(mark: object, named: str) -> None:
    with pytest.raises(InvalidRequest, match=f"got {named}, expected 16 bytes"):
        parse_mark(mark)
