"""The packed set of fingerprints."""

import tracemalloc
from random import Random

import pytest

from dynacache.core.storage.fingerprints import Fingerprints


@pytest.mark.parametrize("order", [list, sorted])
def test_it_has_exactly_what_was_added_in_about_eight_bytes_each(order):
    draws, held = Random(1), Fingerprints()
    numbers = order([0, 2**64 - 2, *(draws.getrandbits(63) << 1 for _ in range(10_000))])
    assert not held
    tracemalloc.start()
    for number in 2 * numbers:
        held.add(number)
    size_bytes = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    assert held
    assert all(number in held and number + 1 not in held for number in numbers)
    assert size_bytes < 10 * len(numbers)


@pytest.mark.parametrize("order", [list, sorted])
def test_pages_are_added_in_any_order_and_listed_by_range(order):
    draws, held = Random(1), Fingerprints()
    numbers = order([draws.getrandbits(64) for _ in range(9_000)])
    for first, end in (0, 5_000), (5_000, 5_000), (5_000, 5_100), (5_050, 9_000):
        held.update(2 * numbers[first:end])
    assert all(number in held for number in numbers)
    for low, high in [(0, 2**64), *(sorted(draws.sample(numbers, 2)) for _ in range(20))]:
        assert held.between(low, high) == {number for number in numbers if low <= number < high}
