"""Latency percentiles, and the secret of a job."""

from hypothesis import given
from hypothesis import strategies as st

from dynacache.bench.load.job import Job, Latencies, percentile


def test_a_secret_is_not_shown() -> None:
    assert "secret='s'" not in repr(Job("dynacache", (), secret="s"))


@given(st.lists(st.floats(0, 1e3), min_size=1, max_size=300))
def test_percentiles_are_members_in_order(seconds: list[float]) -> None:
    found = Latencies.of(list(seconds))
    marks = [found.p50_ms, found.p90_ms, found.p99_ms, found.p999_ms, found.longest_ms]
    assert marks == sorted(marks)
    assert set(marks) <= {each * 1000 for each in seconds}
    assert found.count == len(seconds)
    below = sum(each <= percentile(sorted(seconds), 0.9) for each in seconds)
    assert below >= 0.9 * len(seconds)


def test_nothing_measured_is_zero() -> None:
    assert Latencies.of([]) == Latencies()
