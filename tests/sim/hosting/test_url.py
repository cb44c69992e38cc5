"""Applications reach a simulated cluster through its URL: from threads, event loops, Django and earlier imports."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import anyio
import pytest

import dynacache
import dynacache.testing
from dynacache.contrib.django import DynacacheCache
from sim.cluster import SimulatedCluster

URL = "memory://simulated"


@pytest.fixture
def cluster():
    with closing(SimulatedCluster.start(1)) as started:
        yield started


def test_a_client_takes_the_url_with_a_namespace_and_options(cluster):
    with dynacache.Client(f"{cluster.url}/shop?timeout=1s") as cache:
        cache.set("k", 1, ttl=5)
        assert cluster.client(namespace="shop").get("k") == 1
        cluster.advance(6)
        assert cache.get("k") is None


def test_the_url_stands_for_its_clients_that_no_side_names(cluster):
    with dynacache.Client(cluster.url) as named:
        cluster.partition([cluster.url], [*cluster.nodes, named])
        named.set("k", 1)
        with pytest.raises(dynacache.UnavailableError):
            dynacache.Client(cluster.url)


@pytest.mark.parametrize("create", [dynacache.Client, dynacache.connect, lambda url: DynacacheCache(url, {})])
def test_a_client_of_another_url_is_refused(cluster, create):
    other = create("memory://?lazy=true")
    for sides in ([["n1", other], ["n2"]], [other, cluster.nodes]):
        with pytest.raises(ValueError, match="create it with the URL memory://simulated"):
            cluster.partition(*sides)


@pytest.mark.parametrize("query", ["", "?near_cache=1s"])
def test_a_client_from_before_follows_each_cluster_and_repeats_exactly(query):
    loads = []
    with dynacache.Client(URL + query) as cache:

        @cache.namespace("shop").cached(ttl=3)
        def price(item):
            loads.append(item)
            return 12

        def trace(seed, nodes):
            loads.clear()
            with closing(SimulatedCluster.start(seed, nodes=nodes)) as cluster:
                assert price("tea") == price("tea") == 12
                cluster.advance(4)
                price("tea")
                assert len(loads) == 2
                cache.set("left", "over")
                cluster.partition([cache], cluster.nodes)
                assert price("coffee") == 12
                return cluster.world.recorder.digest()

        price("tea")
        first = trace(1, 3)
        assert trace(2, 2) != first
        with dynacache.Client(URL):
            assert trace(1, 3) == first
        assert cache.get("left") is None
        dynacache.testing.reset(URL)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_an_asynchronous_client_meets_faults(cluster, backend):
    async def main():
        async with dynacache.connect(cluster.url, timeout=60) as cache:
            async with cache.listen("news") as news, cache.lock("editor"):
                await cache.publish("news", "hello")
                assert (await anext(news)).data == "hello"
            await cache.set("k", 1, ttl=20)
            assert cluster.client().get("k", level="all") == 1
            cluster.advance(21)
            assert await cache.get("k") is None
            cluster.partition(["n1", cache], ["n2", "n3"])
            with pytest.raises(dynacache.DynacacheError):
                await cache.set("k", 2, timeout=0.2)

    anyio.run(main, backend=backend)


@pytest.mark.parametrize("query", ["", "?near_cache=1s"])
def test_an_asynchronous_client_follows_each_cluster(query):
    async def main():
        async with dynacache.connect(URL + query, timeout=60) as cache:
            for seed in (1, 2):
                with closing(SimulatedCluster.start(seed)) as cluster:
                    assert await cache.get("visits") is None
                    await asyncio.gather(*(cache.increment("visits") for _ in range(5)))
                    assert cluster.client().get("visits", level="all") == 5

    asyncio.run(main())


def test_threads_share_a_client(cluster):
    together = threading.Barrier(4)

    def count(_):
        together.wait()
        return [cache.increment("visits") for _ in range(5)]

    with dynacache.Client(cluster.url, timeout=60) as cache, ThreadPoolExecutor(4) as threads:
        assert sorted(each for counts in threads.map(count, range(4)) for each in counts) == list(range(1, 21))


def test_django_takes_the_url_as_its_location():
    for seed in (1, 2):
        with closing(SimulatedCluster.start(seed)) as cluster:
            cache = DynacacheCache(cluster.url, {})
            assert cache.add("k", seed)
            assert len(cluster.client(namespace="django").scan()) == 1
            cluster.fault("crash", node="n1")
            assert cache.get("k") == seed
