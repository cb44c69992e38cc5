"""The arithmetic of `--capacity`, and both benchmarks of cost at a small size. Their speed is not tested."""

import json

import pytest

from dynacache.bench.application import TARGETS
from dynacache.bench.capacity import nodes_for


def test_nodes_leave_room_for_skew_and_one_failure() -> None:
    assert nodes_for(100_000, 56.0) == 13  # 5.6 cores x 1.25 / 0.6 = 11.7
    assert nodes_for(1, 56.0) == 4


@pytest.mark.slow
@pytest.mark.processes
def test_capacity(command) -> None:
    ran = command("bench --capacity --nodes 1 --rounds 1 --seconds 0.3 --keys 100 --rate 5000 --output json")
    assert ran.out, ran.err
    rows = json.loads(ran.out)["capacity"]
    assert len(rows) == 3
    assert all(row["read_cpu_us"] >= 0 and row["write_cpu_us"] >= 0 and row["nodes_for_5000"] >= 4 for row in rows)


@pytest.mark.slow
@pytest.mark.processes
def test_application(command, redis_server_path) -> None:
    ran = command("bench --application --nodes 1 --rounds 1 --seconds 0.1 --output json")
    assert ran.out, ran.err
    rows = json.loads(ran.out)["application"]
    assert {row["call"]: row["target"] for row in rows} == TARGETS
    assert all(row["calls_per_s"] > 0 and row["redis_calls_per_s"] > 0 for row in rows)
