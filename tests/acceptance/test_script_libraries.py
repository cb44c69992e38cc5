"""Unmodified libraries that rest on Lua scripts give Redis's results through all three nodes, under contention."""

import asyncio
import contextlib
import time
from functools import partial

import cashews
import limits
import pytest
import redis
from django.conf import settings
from django_redis.cache import RedisCache

from dynacache.cli.bench.redis_servers import start_server
from dynacache.cli.harness.processes import ProcessGroup, free_ports
from tests.acceptance.contention import CALLS, WORKERS, Room, take_turns, together
from tests.processes.nodes import HOST, PATIENT_NODE, nodes_in, until
from tests.server.gateway.resp.link import port_of

pytestmark = [
    pytest.mark.slow,
    pytest.mark.processes,
    pytest.mark.filterwarnings("ignore:Call to deprecated close:DeprecationWarning"),  # in cashews
]

LIMIT = 50


@pytest.fixture(scope="module")
def processes(tmp_path_factory):
    with nodes_in(tmp_path_factory.mktemp("libraries")) as nodes:
        yield nodes.found(free_ports(3), "--resp-port", "0", *PATIENT_NODE)


@pytest.fixture(scope="module", params=["redis", "dynacache"])
def urls(request):
    """One for each worker. Redis runs the same tests, to show that they expect its results."""
    with ProcessGroup() as group:
        if request.param == "redis":
            request.getfixturevalue("redis_server_path")
            ports = free_ports(1)
            start_server(group, ports[0])
        else:
            ports = [port_of(process) for process in request.getfixturevalue("processes")]
        yield [f"redis://{HOST}:{ports[at % len(ports)]}" for at in range(WORKERS)]


def test_redis_py_lock(urls):
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(redis.Redis.from_url(url, socket_timeout=60)) for url in urls]
        take_turns([client.lock("redis-py", timeout=60, sleep=0.005) for client in clients])
        lock = clients[0].lock("stolen", timeout=60)
        assert lock.acquire()
        clients[1].set("stolen", "by another")
        with pytest.raises(redis.exceptions.LockNotOwnedError):
            lock.release()


@pytest.fixture
def django_caches(urls):
    if not settings.configured:
        settings.configure()
    caches = [RedisCache(url, {"OPTIONS": {"SOCKET_TIMEOUT": 60}}) for url in urls]
    yield caches
    for cache in caches:
        cache.client.do_close_clients()


def test_django_redis_incr(django_caches):
    first = django_caches[0]
    first.set("visits", 0, timeout=1000)
    counts = together(lambda cache: [cache.incr("visits") for _ in range(CALLS)], django_caches)
    assert sorted(counts) == list(range(1, WORKERS * CALLS + 1))
    assert (first.decr("visits", 20), first.get("visits")) == (WORKERS * CALLS - 20,) * 2
    assert 900 < first.ttl("visits") <= 1000
    with pytest.raises(ValueError, match="not found"):
        first.incr("missing")


def test_django_redis_lock(django_caches):
    take_turns([cache.lock("django", timeout=60, sleep=0.005) for cache in django_caches])


def with_cashews(urls, work):
    async def one(url):
        cache = cashews.Cache()
        cache.setup(url, suppress=False, socket_timeout=60)
        try:
            await cache.init()
            return await work(cache)
        finally:
            await cache.close()

    return together(lambda url: asyncio.run(one(url)), urls)


def test_cashews_lock(urls):
    room = Room()

    async def work(cache):
        for _ in range(CALLS):
            async with cache.lock("cashews", expire=600, check_interval=0.005):
                with room.entered():
                    await asyncio.sleep(0.001)
        return []

    with_cashews(urls, work)
    assert room.counts == [1] * WORKERS * CALLS


def test_cashews_rate_limit(urls):
    async def work(cache):
        @cache.rate_limit(limit=LIMIT, period="10m", key="fixed", action=lambda: False)
        async def call():
            return True

        return await asyncio.gather(*[call() for _ in range(CALLS)])

    assert sum(with_cashews(urls, work)) == LIMIT


def test_cashews_sliding_rate_limit(urls):
    """It counts only the calls dated before its own, so one call per worker can overtake the limit, as on Redis."""

    async def work(cache):
        @cache.slice_rate_limit(limit=LIMIT, period="10m", key="sliding", action=lambda: False)
        async def call():
            return True

        return [await call() for _ in range(CALLS)]

    assert LIMIT <= sum(with_cashews(urls, work)) <= LIMIT + WORKERS


@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window"])
def test_limits(urls, strategy):
    storages = [limits.storage.storage_from_string(url, socket_timeout=60) for url in urls]
    limiters, rate = [limits.strategies.STRATEGIES[strategy](each) for each in storages], limits.parse(f"{LIMIT}/day")
    try:
        assert sum(together(lambda limiter: [limiter.hit(rate, strategy) for _ in range(CALLS)], limiters)) == LIMIT
        assert limiters[0].get_window_stats(rate, strategy).remaining == 0
        limiters[0].clear(rate, strategy)
        assert limiters[1].hit(rate, strategy)
    finally:
        for storage in storages:
            storage.get_connection().close()


@pytest.mark.parametrize("urls", ["dynacache"], indirect=True)
def test_quorum_reads_of_each_call(urls, processes, django_caches):
    """The votes on a script take the place of its read. A busy node may ask one more replica, so a call is repeated."""
    cache = django_caches[0]
    storage = limits.storage.storage_from_string(urls[0], socket_timeout=60)
    limiter = limits.strategies.FixedWindowRateLimiter(storage)
    cache.set("counted", 0, timeout=1000)

    def save_session(command, expire, amount, *, transaction):
        pipeline = client.pipeline(transaction).execute_command(command, "session", "seen", time.time(), "user", 7)
        pipeline.execute_command(expire, "session", amount).execute()

    def count_reads(call):
        before = sum(each.report("statistics")["replica_reads"] for each in processes)
        call()
        return sum(each.report("statistics")["replica_reads"] for each in processes) - before

    expected = {
        "INCR": (0, lambda: client.pipeline().incr("hits").expire("hits", 1000).execute()),
        "HSET": (0, partial(save_session, "HSET", "EXPIRE", 1000, transaction=False)),
        "HMSET": (0, partial(save_session, "HMSET", "EXPIREAT", 3_000_000_000, transaction=True)),
        "set": (0, partial(cache.set, "plain", "value", timeout=1000)),
        "touch": (1, partial(cache.touch, "counted", 1000)),
        "incr": (0, partial(cache.incr, "counted")),
        "hit": (0, partial(limiter.hit, limits.parse("1000000/day"), "counted")),
    }
    with storage.get_connection() as client:
        for name, (count, call) in expected.items():
            call()
            until(lambda call=call, count=count: count_reads(call) == count, 60, f"{name} takes {count} reads")
