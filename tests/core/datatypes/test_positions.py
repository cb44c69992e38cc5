"""List positions sort in list order after any pushes and inserts."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.datatypes.arguments import ITEMS_LIMIT
from dynacache.core.datatypes.positions import DEPTH_LIMIT, depth, inserted, pushed
from dynacache.errors import InvalidRequest


def test_a_batch_is_in_order_and_takes_eighteen_bytes_an_element() -> None:
    names = pushed(7, 1, ITEMS_LIMIT, False)
    assert names == sorted(set(names))
    assert {len(name) for name in names[:128]} == {18}
    assert {len(name) for name in names[128:]} == {19}


def test_pushes_order_by_time_and_the_newest_is_outermost() -> None:
    times = [(1, 5), (2, 3), (2, 4), (2**57, 1), (2**63 - 1, 1)]
    right = [name for time, incarnation in times for name in pushed(time, incarnation, 2, False)]
    left = [name for time, incarnation in times for name in pushed(time, incarnation, 1, True)]
    assert right == sorted(right)
    assert [left[4], left[3], left[0]] == sorted([left[4], left[3], left[0]])
    assert max(left) < min(right)


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 2**64), st.integers(1, 3), st.integers(1, 300)), max_size=25))
def test_an_insert_lands_directly_beside_its_pivot(steps: list[tuple[bool, int, int, int]]) -> None:
    names = pushed(1, 1, 3, False) + pushed(2, 2, 130, False)
    time = 2
    for before, pivot, incarnation, passed in steps:
        time += passed
        index = pivot % len(names)
        if depth(names[index]) < DEPTH_LIMIT:
            names.insert(index + (not before), inserted(names[index], before, time, incarnation))
    assert names == sorted(names)


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 2**64), st.integers(1, 3), st.booleans()), max_size=25))
def test_concurrent_inserts_sort_between_the_same_neighbors(steps: list[tuple[bool, int, int, bool]]) -> None:
    """An insert needs no knowledge of concurrent inserts at the same pivot."""
    first, pivot, last = pushed(5, 1, 3, False)
    names = [pivot]
    for time, (before, chosen, incarnation, deeper) in enumerate(steps, 6):
        beside = names[chosen % len(names)] if deeper else pivot
        if depth(beside) < DEPTH_LIMIT:
            names.append(inserted(beside, before, time // 3, incarnation))
            assert (names[-1] < beside) == before
    assert all(first < name < last for name in names)


def test_the_depth_is_counted_and_limited() -> None:
    name = pushed(1, 1, 200, False)[199]
    for expected in range(1, DEPTH_LIMIT + 1):
        assert depth(name) == expected
        if expected < DEPTH_LIMIT:
            name = inserted(name, expected % 2 == 0, expected + 1, 1)
    with pytest.raises(InvalidRequest, match="too many nested inserts at this list position, the limit is 16"):
        inserted(name, True, 99, 1)
