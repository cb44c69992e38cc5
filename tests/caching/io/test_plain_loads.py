"""The first read of a cached function builds no call, and behaves as if it did."""

from random import Random

import attrs
import pytest

import dynacache
from dynacache.caching.loading import exchanges
from dynacache.client.calls import Call
from dynacache.client.io.blocking.pool import BlockingPool
from dynacache.client.retries import RetryPolicy
from dynacache.common import fast_paths
from dynacache.common.wire.requests import field_of
from dynacache.errors import Overloaded, TimedOut
from tests.client.io.fake_node import ANSWER, HANG_UP, SILENCE, FakeCluster

pytestmark = pytest.mark.usefixtures("without_probes")


def load_user():
    return {"name": "ada"}


def test_a_hit_of_the_synchronous_client_builds_no_call(monkeypatch):
    built, initialize = [], Call.__init__
    with dynacache.Client("memory://plain-hits") as cache:
        users = [each.cached(ttl=60, timeout=60)(load_user) for each in (cache, cache.namespace("web"))]
        assert [user() for user in users] == [load_user()] * 2
        monkeypatch.setattr(Call, "__init__", lambda *given: (built.append(given), initialize(*given))[1])
        for attempt in range(1, 50):  # a read that meets a pushed topology or a stall does get a call
            built.clear()
            assert [(user(), user.statistics().hits) for user in users] == [(load_user(), attempt)] * 2
            if not built:
                break
        assert not built


def calls_with_faults():
    random, seen = Random(1), []
    patient = RetryPolicy(circuit_breaker=False, attempt_timeout_s=20, backoff_first_s=0.001)
    with FakeCluster(1) as cluster, dynacache.Client(cluster.addresses, timeout=60, retries=patient) as cache:
        cache.set("k", "cached")
        function = cache.cached(key="k", ttl=None, timeout=40, lease=7)(lambda: "loaded")
        for _ in range(30):
            faults = [random.choice([HANG_UP, [Overloaded.code, "busy"]])] * random.choice([0, 0, 1, 9])
            cluster.behaviour = lambda *_, faults=faults: faults.pop() if faults else ANSWER
            seen.append(function())
        reads = [[field_of(each, name) for name in ("key", "level", "flags", "seen")] for each in cluster.requests[1:]]
        leases = {tuple(field_of(each, "lease")[1:]) for each in cluster.requests[1:]}
    return seen, reads, leases, attrs.evolve(function.statistics(), load_seconds=0)


def test_a_plain_first_read_is_retried_and_given_up_as_any_other(monkeypatch):
    short = calls_with_faults()
    monkeypatch.setattr(fast_paths, "enabled", False)
    assert calls_with_faults() == short
    assert set(short[0]) == {"cached", "loaded"}


def test_a_plain_first_read_has_the_timeout_of_a_load():
    with FakeCluster(1) as cluster, dynacache.Client(cluster.addresses, timeout=3600) as cache:
        cache.set("k", "cached")
        assert cache.get_or_load("k", str, ttl=None, timeout=60) == "cached"
        cluster.behaviour = lambda *_: SILENCE
        assert cache.cached(key="k", timeout=0.05)(lambda: "loaded")() == "loaded"


@pytest.mark.parametrize("error", [KeyboardInterrupt(), TimedOut("late")])
def test_a_plain_first_read_that_is_interrupted_or_late_does_not_keep_others_waiting(monkeypatch, error):
    ask, errors = BlockingPool.ask, [error]

    def ask_and_fail(pool, *arguments):
        reply = ask(pool, *arguments)  # grants the lease
        if errors:
            raise errors.pop()
        return reply

    with dynacache.Client(f"memory://plain-{type(error).__name__}") as cache:
        cache.get_or_load("other", str)
        function = cache.cached(key="k", ttl=None, timeout=60, lease=600, max_wait=3600)(lambda: "loaded")
        monkeypatch.setattr(BlockingPool, "ask", ask_and_fail)
        if isinstance(error, TimedOut):
            monkeypatch.setattr(exchanges, "_should_repeat", lambda *_, **__: True)
        else:
            with pytest.raises(KeyboardInterrupt):
                function()
        assert [function(), cache.get("k"), function.statistics().cache_errors] == ["loaded", "loaded", 0]
