"""`dynacache bench --aged`."""

import json

import pytest

from dynacache.cli.bench.aged.traffic import Traffic


def test_every_system_gets_the_same_skewed_requests():
    requests = Traffic(1000, 500, seed=1).draw(5000)
    assert requests == Traffic(1000, 500, seed=1).draw(5000)
    assert sum(request.key == "item:0" for request in requests) > 200
    assert len({request.key for request in requests}) > 2000


@pytest.mark.parametrize("option", ["--server 127.0.0.1:1", "--value-bytes 1MiB", "--limit 64GiB"])
def test_an_option_that_it_cannot_follow_is_named(command, option):
    ran = command(f"bench --aged {option}")
    assert ran.code == 1
    assert option.split()[0] in ran.err


@pytest.mark.slow
@pytest.mark.processes
def test_only_the_full_systems_evict(command, redis_server_path):
    ran = command("bench --aged --nodes 1 --limit 128MiB --value-bytes 32KiB --rate 100 --seconds 1 --output json")
    assert ran.code == 0, ran.err
    full, roomy, redis = json.loads(ran.out)["aged"]
    assert min(full["evicted"], redis["evicted"]) > roomy["evicted"] == 0
    assert all(0 < row["hit_percent"] < 100 and 0 < row["p50_ms"] <= row["p99_ms"] for row in (full, roomy, redis))
