"""Argument checks and their error messages."""

import math
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.arguments import (
    ITEMS_LIMIT,
    Check,
    Parameter,
    boolean,
    checked,
    flags,
    groups,
    integer,
    items,
    member,
    number,
    optional,
    refusal,
    score,
)
from dynacache.errors import InvalidRequest

PARAMETERS = (
    Parameter("name", member),
    Parameter("count", integer(0, 9), 1),
    Parameter("last", optional(member), None),
)


def test_omitted_arguments_get_their_defaults() -> None:
    assert checked("set.x", PARAMETERS, [b"a"]) == [b"a", 1, None]
    assert checked("set.x", PARAMETERS, (b"a", 2, b"")) == [b"a", 2, b""]


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ([], "set.x requires the argument name"),
        ([b"a", 1, None, 4], "set.x takes at most 3 arguments, got 4"),
        (["a"], "name is 'a', expected bytes"),
        ([b"a", 10], "count is 10, expected an integer from 0 to 9"),
        ([b"a", True], "count is True, expected an integer"),
        ([b"a", 1, 5], "last is 5, expected bytes"),
    ],
)
def test_a_wrong_call_gets_a_specific_error(arguments: list[Any], text: str) -> None:
    with pytest.raises(InvalidRequest, match=text):
        checked("set.x", PARAMETERS, arguments)


@pytest.mark.parametrize(
    ("check", "value", "text"),
    [
        (member, None, "it is None, expected bytes"),
        (items(member), b"ab", "it is b'ab', expected a list"),
        (items(member), [b"a", 1], "an element of it is 1, expected bytes"),
        (items(member), [b""] * (ITEMS_LIMIT + 1), "it has 8193 entries, the limit is 8192 per call"),
        (groups(member, score), [b"a"], "it has 1 elements, expected a multiple of 2"),
        (groups(member, score), [b"a", 1, 2, 3], "an element of it is 2, expected bytes"),
        (flags(5), 2, "it is 2, expected flags within the mask 5"),
        (flags(5), -1, "it is -1, expected"),
        (boolean, 2, "it is 2, expected true or false"),
        (boolean, 1.0, "it is 1.0, expected true or false"),
        (number, 2**63, "expected a signed 64-bit integer or a finite float"),
        (number, math.inf, "it is inf, expected"),
        (score, math.nan, "it is nan, expected a number other than NaN"),
        (score, True, "it is True, expected a number"),
        (score, 2**64, "expected a float or a 64-bit integer"),
        (score, -(2**63) - 1, "expected a float or a 64-bit integer"),
    ],
)
def test_invalid_values_are_refused(check: Check, value: Any, text: str) -> None:
    with pytest.raises(InvalidRequest, match=text):
        check("it", value)


@pytest.mark.parametrize(
    ("check", "value", "result"),
    [
        (items(member), (), []),
        (groups(member, score), [b"a", 1] * ITEMS_LIMIT, [b"a", 1.0] * ITEMS_LIMIT),
        (boolean, 1, True),
        (score, -0.0, 0.0),
        (score, -math.inf, -math.inf),
        (score, 2**64 - 1, 2.0**64),
        (flags(5), 5, 5),
    ],
)
def test_valid_values_are_normalized(check: Check, value: Any, result: Any) -> None:
    accepted = check("it", value)
    assert accepted == result
    assert type(accepted) is type(result)
    assert math.copysign(1, accepted) == math.copysign(1, result) if isinstance(result, float) else True


@given(st.text() | st.binary())
def test_an_error_truncates_a_long_value(value: str | bytes) -> None:
    text = str(refusal("it", value, "less"))
    assert text.isascii()
    assert len(text) < 100
