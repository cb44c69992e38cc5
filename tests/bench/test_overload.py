"""The figures of `bench --overload` flatter no system."""

import pytest

from dynacache.bench.overload.figures import Call, Spike, figures_of
from dynacache.bench.overload.senders import is_complete, is_success


def calls(first_s, end_s, per_s=8, took_s=0.01, succeeded=True):
    return [Call(n / per_s, n / per_s + took_s, succeeded) for n in range(first_s * per_s, end_s * per_s)]


def figures(writes, reads=None):
    return figures_of(Spike(16, began_s=1, ended_s=6, watched_until_s=12, writes=writes), reads or calls(0, 12))


def test_failed_and_late_writes_are_load_but_not_throughput():
    found = figures(calls(0, 12) + calls(1, 6, 16, succeeded=False) + calls(1, 6, took_s=5))
    assert (found["offered_percent"], found["kept_percent"], found["failed_writes_percent"]) == (200, 50, 50)


def test_failed_reads_count_toward_latency_and_recovery():
    found = figures(calls(0, 12), calls(0, 12) + calls(5, 7, took_s=2, succeeded=False))
    assert (found["read_p99_ms"], found["failed_reads"], found["recovery_s"]) == (2000, 16, 1)


@pytest.mark.parametrize(
    ("writes", "recovery_s"),
    [
        pytest.param(calls(6, 12), 0, id="at once"),
        pytest.param(calls(6, 8, took_s=1) + calls(8, 12), 2, id="slow"),
        pytest.param(calls(6, 12) + calls(9, 10, succeeded=False), 4, id="relapse"),
        pytest.param(calls(9, 12), 3, id="stalled writer"),
        pytest.param(calls(6, 12, succeeded=False), None, id="never"),
    ],
)
def test_recovery(writes, recovery_s):
    assert figures(writes)["recovery_s"] == recovery_s


@pytest.mark.parametrize(
    ("replies", "commands", "succeeded"),
    [
        (b"$1\r\nx\r\n", 1, True),
        (b"$-1\r\n", 1, True),
        (b"-ERR\r\n", 1, False),
        (b"+OK\r\n:1\r\n", 2, True),
        (b"+OK\r\n:0\r\n", 2, False),
        (b"+OK\r\n-OOM\r\n+OK\r\n", 3, False),
    ],
)
def test_redis_replies(replies, commands, succeeded):
    assert [end for end in range(len(replies) + 1) if is_complete(replies[:end], commands)] == [len(replies)]
    assert is_success(replies) == succeeded
