"""A real node keeps to its limit when small values make way for large ones, and the report says so or not."""

import sys

import attrs
import pytest

from dynacache.bench.memory.report import shift_report
from dynacache.bench.memory.size_shift import shift_sizes
from dynacache.bench.memory.soak import Memory

pytestmark = [pytest.mark.processes, pytest.mark.slow]
LIMIT = 160 * 2**20


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_memory_that_small_values_leave_is_there_for_large_ones() -> None:
    small, large = shift_sizes(LIMIT, 8.0, (200, 2_500), lambda _: None)
    assert small.load.failures == large.load.failures == 0
    assert small.memory.median > 0.95, "it was full"
    assert large.memory.most <= 1.05
    assert shift_report(LIMIT, [small, large]).exit_code == 0
    assert shift_report(LIMIT, [small, attrs.evolve(large, memory=Memory(1.0, 1.0, 1.06, 3))]).exit_code == 1
