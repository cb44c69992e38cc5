"""Sums do not depend on order. An overflow is clamped for readers and refused for writers."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning.totals import INTEGER_MAXIMUM, INTEGER_MINIMUM, total
from dynacache.core.datatypes.members import MemberCell
from dynacache.core.datatypes.sums import bounded, bounded_total, check_increment, own_increments
from dynacache.errors import InvalidRequest
from tests.strategies import numbers


@given(st.lists(numbers, max_size=8), st.randoms(use_true_random=False))
def test_a_total_does_not_depend_on_order_and_is_always_finite(values: list[int | float], draw: random.Random) -> None:
    shuffled = list(values)
    draw.shuffle(shuffled)
    result = total(values)
    assert total(shuffled) == result
    assert INTEGER_MINIMUM <= result <= INTEGER_MAXIMUM if isinstance(result, int) else abs(result) < float("inf")


def test_a_total_whose_partial_sums_overflow_is_still_exact() -> None:
    assert total([1e308, 1e308, -1e308, -1e308, 2.5]) == 2.5
    assert total([1.7e308, 1.7e308]) == pytest.approx(1.797e308, rel=0.001)
    assert total([-1.7e308, -1.7e308]) == pytest.approx(-1.797e308, rel=0.001)


def test_a_reader_gets_the_nearest_bound_and_a_writer_an_error() -> None:
    assert total([INTEGER_MAXIMUM, 1]) == INTEGER_MAXIMUM
    assert total([INTEGER_MINIMUM, -1]) == INTEGER_MINIMUM
    for numbers_beyond in ([INTEGER_MAXIMUM, 1], [INTEGER_MINIMUM, -1]):
        with pytest.raises(InvalidRequest, match="overflow"):
            bounded_total(numbers_beyond)
    assert bounded_total([INTEGER_MAXIMUM, 1, -1]) == INTEGER_MAXIMUM
    with pytest.raises(InvalidRequest, match="overflow: inf"):
        bounded(float("inf"))


@pytest.mark.parametrize("number", [float("nan"), float("inf"), 2**63, True, "1"])
def test_invalid_increments_are_refused(number: int | float) -> None:
    with pytest.raises(InvalidRequest, match="increment by"):
        check_increment(number)


def test_own_increments_excludes_values_and_other_actors() -> None:
    own, other = (1, 0), (2, 0)
    cells = [
        MemberCell(time, (actor, time), payload)
        for time, actor, payload in ((4, own, b"\x02d"), (3, other, b"\x02c"), (2, own, b"\x00b"), (1, own, b"\x02a"))
    ]
    assert own_increments(cells, 2, own) == [cells[0], cells[3]]
    assert own_increments(cells, 2, None) == []
