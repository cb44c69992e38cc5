"""The loads of counters and hashes create a tenth of their keys."""

import pytest

from docs.measure import redis_protocol
from dynacache.cli.bench.application_calls import Data
from dynacache.cli.bench.options import BenchOptions


def test_one_in_ten_writes_from_python_has_a_new_key():
    data = Data(20, 8)
    existing = {*data.hashes, *(data.next_counter() for _ in data.hashes)}
    written = {next_key() for _ in range(100) for next_key in (data.next_written_counter, data.next_written_hash)}
    assert len(written - existing) == 20


@pytest.mark.parametrize("name", ["INCR", "HSET"])
def test_each_round_of_redis_benchmark_has_a_new_key_for_ten_requests(monkeypatch, name):
    runs = []

    def run(port, command, key, *words, keys, requests, **shape):
        runs.append((key, keys, requests))
        return {command: 500.0}

    monkeypatch.setattr(redis_protocol, "run_redis_benchmark", run)
    (command,) = [each for each in redis_protocol.COMMANDS if each.startswith(name)]
    one_round = redis_protocol.calibrated(BenchOptions(), 0, command, 1)
    assert one_round() == one_round() == 500
    assert len({key for key, _, _ in runs}) == len(runs)
    assert runs[-1][1:] == (1_000, 10_000)
