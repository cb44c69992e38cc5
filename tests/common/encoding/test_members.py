"""Members as bytes: equal as in Python, in the order of the values, and back again."""

import math
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.encoding.members import decode_member, encode_member
from dynacache.common.encoding.values import DEPTH_LIMIT
from dynacache.errors import InvalidRequest

INTEGERS = st.integers(-(2**63), 2**64 - 1)
NUMBERS = st.one_of(st.booleans(), st.integers(-3, 3), INTEGERS, st.floats(allow_nan=False), INTEGERS.map(float))
TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=5)
SCALARS = st.one_of(st.none(), NUMBERS, TEXT, st.binary(max_size=5))
MEMBERS = st.recursive(SCALARS, lambda inner: st.lists(inner, max_size=3).map(tuple), max_leaves=5)


@given(MEMBERS)
def test_a_member_comes_back_equal(member: Any) -> None:
    assert decode_member(encode_member(member)) == member


@given(MEMBERS, MEMBERS)
def test_bytes_are_equal_exactly_if_members_are(one: Any, other: Any) -> None:
    assert (encode_member(one) == encode_member(other)) == (one == other)


@pytest.mark.parametrize(
    "kind", [NUMBERS, TEXT, st.binary(max_size=5), st.tuples(NUMBERS, TEXT, st.binary(max_size=3))]
)
def test_bytes_sort_as_members_do(kind: st.SearchStrategy[Any]) -> None:
    @given(kind, kind)
    def check(one: Any, other: Any) -> None:
        assert (encode_member(one) < encode_member(other)) == (one < other)

    check()


@given(st.lists(st.binary(max_size=3)), st.lists(st.binary(max_size=3)))
def test_a_tuple_sorts_before_a_longer_one(one: list[bytes], other: list[bytes]) -> None:
    assert (encode_member(tuple(one)) < encode_member(tuple(other))) == (one < other)


def test_what_is_one_member_in_python_is_one_here() -> None:
    assert len({encode_member(member) for member in (1, 1.0, True)}) == 1
    assert encode_member(0.0) == encode_member(-0.0) == encode_member(False)
    assert len({encode_member(member) for member in ("1", b"1", 1, (1,), None)}) == 5
    assert type(decode_member(encode_member(7.0))) is int


def test_integers_that_no_double_has_are_told_apart() -> None:
    near = [2**63 + offset for offset in (-1025, -1, 0, 1, 2047, 2048, 2049)]
    encoded = [encode_member(number) for number in near]
    assert encoded == sorted(set(encoded))


def test_kinds_have_an_order() -> None:
    members = [None, -math.inf, -1, 0, 0.5, 1, math.inf, "", "a", "b", b"", b"a", (), (1,), ("a",)]
    encoded = [encode_member(member) for member in members]
    assert encoded == sorted(encoded)


@pytest.mark.parametrize(
    ("member", "match"),
    [
        (math.nan, "NaN"),
        (2**64, "an integer must be between"),
        ([1], "got list"),
        ({"a": 1}, "got dict"),
        ("\ud800", "valid Unicode"),
        ((object(),), "got object"),
    ],
)
def test_what_can_be_no_member_is_refused(member: Any, match: str) -> None:
    with pytest.raises(InvalidRequest, match=match):
        encode_member(member)


def test_the_depth_of_tuples_has_a_limit() -> None:
    member: Any = ()
    for _ in range(DEPTH_LIMIT - 1):
        member = (member,)
    assert decode_member(encode_member(member)) == member
    with pytest.raises(InvalidRequest, match="nested"):
        encode_member((member,))


@pytest.mark.parametrize("encoded", [b"", b"\x01x", b"\x06", b"\x03\xff", b"\x02" + b"1" * 20, b"\x05\x09\x00"])
def test_a_member_without_a_valid_type_is_read_as_its_bytes(encoded: bytes) -> None:
    assert decode_member(encoded) == encoded


@given(st.sampled_from([b"", b"\2", b"\2\x7f" + b"\xff" * 7, b"\2\xc3\xef", b"\5", b"\5\2"]), st.binary(max_size=11))
def test_any_stored_member_can_be_named_again(start: bytes, rest: bytes) -> None:
    assert encode_member(decode_member(start + rest)) == start + rest
