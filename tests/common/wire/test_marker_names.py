"""Names of invalidation markers round-trip and are distinct, and malformed ones are refused."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.wire.marker_names import (
    ALL_TAGS,
    FLUSH,
    MARKER_PREFIX,
    PATTERN,
    TAG,
    marker_name,
    parse_marker_name,
)

namespaces = st.one_of(st.just(b""), st.binary(min_size=1, max_size=64))
parts = st.one_of(
    st.tuples(st.sampled_from([FLUSH, ALL_TAGS]), namespaces, st.just(b"")),
    st.tuples(st.just(TAG), namespaces, st.binary(min_size=1, max_size=128)),
    st.tuples(st.just(PATTERN), namespaces, st.binary(min_size=1, max_size=1_024)),
)


@given(parts, parts)
def test_names_round_trip_and_are_distinct(one: tuple[int, bytes, bytes], other: tuple[int, bytes, bytes]) -> None:
    assert parse_marker_name(marker_name(*one)) == one
    assert marker_name(*one)[:1] == MARKER_PREFIX
    assert (marker_name(*one) == marker_name(*other)) == (one == other)


@pytest.mark.parametrize(
    "name",
    [b"", b"E", b"Ef", b"Nf\x00", b"Ex\x00", b"Ef\x02a", b"Ef\x00more", b"Et\x00", b"Et\x00" + b"x" * 129, b"Ea\x00x"],
)
def test_anything_else_is_refused(name: bytes) -> None:
    with pytest.raises(ValueError, match="marker name"):
        parse_marker_name(name)
