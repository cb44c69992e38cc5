"""The invalidation benchmark on a few entries."""

from dynacache.bench.invalidation import sweep as invalidation
from dynacache.bench.isolation import run_isolated


def test_everything_is_swept_and_nothing_stale_is_read() -> None:
    figures = run_isolated(invalidation.run_here, 1_500)
    assert figures.entries == 1_500
    assert figures.slices > 1
    assert figures.stale_reads == 0
    assert figures.answer_median_ms > 0
    assert figures.longest_slice_cpu_ms > 0
