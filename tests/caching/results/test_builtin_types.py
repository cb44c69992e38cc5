"""A loaded value comes back with its own types."""

import collections
import http

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache import InvalidRequest
from dynacache.caching.results.builtin_types import encode_exact
from dynacache.common.encoding.values import decode_value

LEAVES = st.none() | st.integers(-5, 5) | st.text(max_size=2) | st.binary(max_size=2) | st.dates() | st.uuids()
VALUES = st.recursive(
    LEAVES | st.sets(st.tuples(st.integers(0, 3)), max_size=2),
    lambda inner: st.lists(inner) | st.lists(inner).map(tuple) | st.dictionaries(st.integers(0, 3), inner),
    max_leaves=8,
)


@given(VALUES)
def test_round_trip(value):
    assert decode_value(*encode_exact(value)) == value


@pytest.mark.parametrize(
    "value",
    [
        collections.namedtuple("Row", "id")(1),
        http.HTTPStatus.OK,
        collections.Counter("aab"),
        collections.OrderedDict(),
        collections.defaultdict(list),
        bytearray(1),
        {http.HTTPStatus.OK: 1},
        {http.HTTPMethod.GET},
    ],
)
def test_a_class_that_would_lose_its_attributes_is_refused(value):
    for holder in (value, {"rows": [value]}):
        with pytest.raises(InvalidRequest, match="would lose its type"):
            encode_exact(holder)
