"""Redis starts with replicas, and the load generator drives it."""

import attrs
import pytest

from dynacache.cli.bench.load.generator import run_job
from dynacache.cli.bench.load.job import Job
from dynacache.cli.bench.redis_servers import RedisLink, start_redis
from dynacache.cli.harness.processes import ProcessGroup, StartFailed


def test_a_missing_server_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/does/not/exist")
    with ProcessGroup() as group, pytest.raises(StartFailed, match="not installed"):
        start_redis(group)


@pytest.mark.slow
def test_a_primary_and_two_replicas(redis_server_path: str) -> None:
    with ProcessGroup() as group:
        servers = start_redis(group)
        assert servers.version
        base = Job("redis", (("127.0.0.1", servers.ports[0]),), connections=4, depth=4, key_count=200, warmup_s=0.0)
        filled = run_job(attrs.evolve(base, sequence=True))
        assert (filled.requests, filled.failures) == (200, 0)
        for wait in ("each", "batch", "none"):
            outcome = run_job(attrs.evolve(base, wait=wait, read_share=0.5, requests=2000, key_count=200))
            assert (outcome.failures, outcome.misses) == (0, 0)
            assert outcome.requests >= 2000
        missing = run_job(attrs.evolve(base, read_share=1.0, requests=400, key_count=400))
        assert 150 <= missing.misses <= missing.requests - 150
        on_schedule = run_job(
            attrs.evolve(base, rate=500.0, seconds=0.3, read_share=0.5, watch=(servers.children[0].pid,))
        )
        assert (on_schedule.failures, on_schedule.unanswered) == (0, 0)
        assert on_schedule.requests > 0
        links = [RedisLink(port) for port in servers.ports]
        said = [(link.ask("DBSIZE"), link.ask("GET", "none")) for link in links]
        for link in links:
            link.close()
        assert said == [(":200", "$-1")] * 3
    assert not [child for child in servers.children if child.running]
