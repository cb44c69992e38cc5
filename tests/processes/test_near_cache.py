"""The near cache and hot keys on real nodes: threads, forks, event loops, and a node that stops answering."""

import gc
import os
import signal
import threading
from collections import Counter

import anyio
import pytest

import dynacache
from dynacache import NearCache
from dynacache.common.placement.partitions import key_hash
from tests.processes.nodes import HOST, free_ports, until
from tests.processes.urls import url_of

GUARD_S = 30
PATIENT = NearCache(max_staleness=3000)
"""Only a push can make a new value appear before the guard."""


@pytest.fixture(autouse=True)
def short_rounds(monkeypatch):
    monkeypatch.setattr("dynacache.common.rounds.LONGEST_WAIT_S", 0.25)


def feeds():
    return [thread for thread in threading.enumerate() if thread.name == "dynacache near cache"]


def hold(cache, key, value):
    until(lambda: cache.get(key) == value and cache.requests.near.peek(key) == value, GUARD_S, "a hit")


def test_changes_are_pushed_and_own_writes_seen_by_every_thread(servers):
    def work(number):
        for index in range(30):
            cache.set(f"own:{number}", index)
            seen.append([cache.get(f"own:{number}") for _ in range(3)] == [index] * 3)

    seen = []
    with dynacache.Client(servers) as other:
        with dynacache.Client(servers, near_cache=PATIENT, connections_per_node=1) as cache:
            other.set("near", 1, tags=["near"])
            hold(cache, "near", 1)
            other.invalidate_tag("near")
            until(lambda: cache.get_many(["near"]) == {}, GUARD_S, "the invalidation is pushed")
            threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            assert cache.near_cache_statistics().hits
        assert other.near_cache_statistics() is None
    assert seen == [True] * 120
    with pytest.raises(dynacache.UnavailableError):
        cache.get("own:0")
    until(lambda: not feeds(), GUARD_S, "the thread exits")


@pytest.mark.slow
def test_a_client_that_is_never_closed_leaves_no_thread(servers):
    cache = dynacache.Client(f"{url_of(servers)}?near_cache=2s&lazy=true")
    assert not feeds()
    cache.get("near")
    assert feeds()
    cache.pool.close()
    del cache
    gc.collect()
    until(lambda: not feeds(), GUARD_S, "the thread exits")


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.real_nodes
def test_parent_and_child_each_get_pushes(servers):
    with dynacache.Client(servers, near_cache=PATIENT) as cache, dynacache.Client(servers) as other:
        other.set("forked", "before")
        hold(cache, "forked", "before")
        child = os.fork()
        if not child:
            code = 1
            try:
                hold(cache, "forked", "before")
                other.set("forked", "after")
                hold(cache, "forked", "after")
                cache.close()
                code = 0
            finally:
                os._exit(code)
        assert os.waitpid(child, 0)[1] == 0
        hold(cache, "forked", "after")


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_async_clients(servers, backend):
    async def hold(value):
        while await cache.get(backend) != value or cache.requests.near.peek(backend) != value:  # noqa: ASYNC110
            await anyio.sleep(0.01)

    async def main():
        with anyio.fail_after(GUARD_S):
            async with cache, dynacache.connect(servers) as other:
                for value in ([1], [2]):
                    await other.set(backend, value)
                    await hold(value)
                await cache.set(backend, "own")
                assert await cache.get(backend) == "own"
        assert cache.near_cache_statistics().entries == 0

    cache = dynacache.connect(servers, near_cache=PATIENT)
    anyio.run(main, backend=backend)


@pytest.mark.slow
def test_nothing_is_served_once_the_node_is_silent(nodes):
    (node,) = nodes.found(free_ports(1))
    with dynacache.Client(f"{HOST}:{node.port}", near_cache=NearCache(0.5)) as cache:
        cache.set("k", 1)
        hold(cache, "k", 1)
        node.popen.send_signal(signal.SIGSTOP)
        os.waitpid(node.popen.pid, os.WUNTRACED)
        threading.Event().wait(0.55)
        with pytest.raises(dynacache.DynacacheError):
            cache.get("k", timeout=0.1)
        node.popen.send_signal(signal.SIGCONT)
        hold(cache, "k", 1)


@pytest.mark.slow
def test_a_hot_key_is_read_from_every_replica(nodes):
    founders = nodes.found(free_ports(3), "--set", "observability.hot_key_reads_per_s=250")
    servers = [f"{HOST}:{node.port}" for node in founders]

    def is_announced():
        with cache.pipeline() as pipeline:
            for _ in range(500):
                pipeline.get("hot")
        return cache.shortcuts.spreader.hot

    with dynacache.Client(servers, namespace="spread") as cache:
        cache.set("hot", 1, level="all")
        until(is_announced, GUARD_S, "the key is hot")
        served = Counter(cache.fetch("hot", receipt=True).receipt.coordinator for _ in range(90))
        assert max(served.values()) <= 45
        for value in range(30):
            cache.set("hot", value, level="one")
            assert [cache.get("hot") for _ in range(4)] == [value] * 4


@pytest.mark.real_nodes
def test_a_hot_loaded_key_is_spread_and_loaded_once(servers):
    def served():
        return [cache.report("statistics", address=address)["reads"] for address in servers]

    loads = []
    with dynacache.Client(servers, namespace="spread") as cache:
        cache.shortcuts.set_hot("any", [key_hash(cache.requests.head + b"loaded")])
        before = served()
        assert {cache.get_or_load("loaded", lambda: loads.append(1) or 7, ttl=3000) for _ in range(90)} == {7}
        assert max(end - start for start, end in zip(before, served(), strict=True)) <= 45
    assert loads == [1]
