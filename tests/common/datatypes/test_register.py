"""Plain values, and which of them count as numbers."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.register import number_of
from dynacache.common.versioning.kernel import RAW
from tests.strategies import numbers


@given(numbers)
def test_a_packed_number_is_a_number(number: int | float) -> None:
    assert number_of(0, msgpack.packb(number)) == number


@pytest.mark.parametrize("value", [True, False, None, "5x", b"5x", [5], {}, float("inf"), float("nan")])
def test_other_values_are_not_numbers(value: object) -> None:
    assert number_of(0, msgpack.packb(value)) is None


def test_raw_bytes_are_never_a_number() -> None:
    assert number_of(RAW, msgpack.packb(5)) is None


@given(st.binary(max_size=12))
def test_arbitrary_bytes_never_raise(payload: bytes) -> None:
    number = number_of(0, payload)
    assert number is None or type(number) in (int, float)


@pytest.mark.parametrize("key", [b"\x90", b"\x80"])
def test_a_map_with_unhashable_keys_is_not_a_number(key: bytes) -> None:
    assert number_of(0, b"\x81" + key + b"\x01") is None


def test_a_number_with_trailing_bytes_is_not_a_number() -> None:
    assert number_of(0, msgpack.packb(5) + b"\xc0") is None
