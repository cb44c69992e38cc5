"""The packed set of fingerprints."""

import tracemalloc
from random import Random

import pytest

from dynacache.storage.fingerprints import Fingerprints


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
