"""`get_or_load` and `cached` on real nodes, in threads, asyncio and Trio."""

import collections
import functools
import inspect
import itertools
import marshal
import os
import signal
import socketserver
import threading
import types
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import TypedDict

import anyio
import pytest

import dynacache
from tests.processes.nodes import HOST, free_ports, until

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("patterns")]
each_loop = pytest.mark.parametrize("backend", ["asyncio", "trio"])
PATIENT = {"ttl": 600, "timeout": 60, "lease": 60}
"""So that a slow machine is not taken for an outage."""


@pytest.fixture
def cache(servers):
    with dynacache.Client(servers, namespace=uuid.uuid4().hex, timeout=60) as client:
        yield client


def run(backend, servers, test):
    async def main():
        async with dynacache.connect(servers, namespace=uuid.uuid4().hex, timeout=60) as client:
            await test(client)

    anyio.run(main, backend=backend)


def test_threads_share_one_load(cache):
    arrived, loads = threading.Barrier(20), []

    def load():
        loads.append(1)
        until(lambda: cache.pool.runtime.pollers, 60, "another thread waits")
        return {"rows": [(1, "a")]}

    def call(_):
        arrived.wait()
        return cache.get_or_load("k", load, **PATIENT)

    with ThreadPoolExecutor(20) as threads:
        results = list(threads.map(call, range(20)))
    assert results == [{"rows": [(1, "a")]}] * 20
    assert len({id(result) for result in results}) == 20
    assert (len(loads), cache.get("k"), cache.pool.runtime.pollers) == (1, results[0], {})


@each_loop
def test_tasks_share_one_load_and_take_over_from_a_cancelled_one(backend, servers):
    async def test(cache):
        started, loads, results = anyio.Event(), [], []

        async def stuck():
            started.set()
            await anyio.sleep_forever()

        async def load():
            loads.append(1)
            await anyio.sleep(0.02)
            return "value"

        async def call(loader):
            results.append(await cache.get_or_load("k", loader, **PATIENT | {"lease": 600, "max_wait": 600}))

        async with anyio.create_task_group() as waiters, anyio.create_task_group() as first:
            first.start_soon(call, stuck)
            await started.wait()
            for _ in range(100):
                waiters.start_soon(call, load)
            await anyio.sleep(0.05)
            first.cancel_scope.cancel()
        assert (results, len(loads)) == (["value"] * 100, 1)

    run(backend, servers, test)


@each_loop
def test_async_functions_and_methods(backend, servers):
    async def test(cache):
        count = itertools.count()

        @cache.cached(tags=["user:{user_id}"], **PATIENT)
        async def profile(user_id, full=False):
            return next(count)

        class Shop:
            def __init__(self, name):
                self.name = name

            @cache.cached(**PATIENT)
            async def price(self, item):
                return f"{self.name} {item} {next(count)}"

        assert inspect.iscoroutinefunction(profile)
        assert [await profile(1), await profile(user_id=1), await profile(2)] == [0, 0, 1]
        await profile.invalidate(1)
        await cache.invalidate_tag("user:2")
        assert [await profile(1), await profile(2)] == [2, 3]
        assert inspect.iscoroutinefunction(Shop("a").price)
        assert [await Shop(name).price("tea") for name in "aba"] == ["a tea 4", "b tea 5", "a tea 4"]
        await Shop("a").price.invalidate("tea")
        assert [await Shop(name).price("tea") for name in "ab"] == ["a tea 6", "b tea 5"]
        assert await cache.get_or_load("plain", lambda: 5) == 5

    run(backend, servers, test)


@each_loop
def test_a_stale_value_is_refreshed_in_a_task(backend, servers):
    async def test(cache):
        may_finish = anyio.Event()

        async def load():
            await may_finish.wait()
            return "new"

        options = PATIENT | {"ttl": 0.001, "stale_while_revalidate": 600, "background": True}
        await cache.get_or_load("k", lambda: "old", **options)
        await anyio.sleep(0.01)
        assert [await cache.get_or_load("k", load, **options) for _ in range(3)] == ["old"] * 3
        may_finish.set()
        while await cache.get("k") != "new":  # noqa: ASYNC110
            await anyio.sleep(0.01)

    run(backend, servers, test)


def test_a_stale_value_is_refreshed_in_a_thread(cache):
    options = PATIENT | {"ttl": 0.001, "stale_while_revalidate": 600, "background": True}
    here = cache.get_or_load("k", threading.get_ident, **options)
    until(lambda: cache.get_or_load("k", threading.get_ident, **options) != here, 60, "another thread refreshes")


def test_a_hit_comes_from_the_near_cache(cache, servers):
    near = dynacache.NearCache(max_staleness=600)
    with dynacache.Client(servers, namespace=cache.requests.namespace, near_cache=near) as client:
        count = itertools.count()

        @client.cached(**PATIENT)
        def rows(table):
            return [(table, next(count))]

        until(lambda: rows("a") and client.near_cache_statistics().hits, 60, "a near-cache hit")
        rows("a").append("changed by the caller")
        assert rows("a") == [("a", 0)]
        rows.invalidate("a")
        assert rows("a") == [("a", 1)]
        cache.delete(rows.key("a"))
        until(lambda: rows("a") == [("a", 2)], 60, "another client's invalidation arrives")


def test_a_loader_may_ask_for_its_own_key(cache):
    assert cache.get_or_load("k", lambda: cache.get_or_load("k", lambda: 1, max_wait=600, **PATIENT), **PATIENT) == 1


def test_an_async_loader_needs_the_async_client(cache):
    async def load():
        return 1

    with pytest.raises(dynacache.InvalidRequest, match=r"dynacache\.connect"):
        cache.get_or_load("k", load, **PATIENT)


def test_an_unreadable_value_is_replaced(cache, servers):
    with dynacache.Client(servers, namespace=cache.requests.namespace, serializer="pickle") as other:
        other.set("k", range(3))
    assert [cache.get_or_load("k", lambda value=value: value, **PATIENT) for value in "ab"] == ["a", "a"]


@each_loop
def test_loads_go_on_while_no_node_listens(backend, caplog):
    addresses = [f"{HOST}:{port}" for port in free_ports(2)]
    slow = dynacache.RetryPolicy(backoff_first_s=1000, backoff_longest_s=1000)
    with dynacache.Client(addresses, lazy=True, retries=slow) as cache:
        assert cache.get_or_load("k", lambda: 1, ttl=None, timeout=3600) == 1
    assert "the cache is unavailable" in caplog.text

    async def main():
        async with dynacache.connect(addresses, lazy=True, retries=slow) as cache:
            assert await cache.get_or_load("k", lambda: 2, ttl=None, timeout=3600) == 2

    anyio.run(main, backend=backend)


def test_loads_skip_a_frozen_node_until_it_answers(nodes):
    (node,) = nodes.found(free_ports(1))
    with dynacache.Client(f"{HOST}:{node.port}") as cache:
        assert cache.get_or_load("k", lambda: "cached", **PATIENT) == "cached"
        node.popen.send_signal(signal.SIGSTOP)
        os.waitpid(node.popen.pid, os.WUNTRACED)
        assert cache.get_or_load("k", lambda: "first", timeout=0.2) == "first"
        assert cache.get_or_load("k", lambda: "second", ttl=None, timeout=3600) == "second"
        node.popen.send_signal(signal.SIGCONT)
        until(lambda: cache.get_or_load("k", lambda: "third", **PATIENT) == "cached", 60, "the cache is used again")


def test_a_serializer_must_keep_the_types(servers):
    with dynacache.Client(servers, namespace=uuid.uuid4().hex, serializer="json") as cache:
        for value in ((1, 2), {1: "a"}, {"a": [(1,)]}, collections.Counter("a")):
            with pytest.raises(dynacache.InvalidRequest, match="would lose its type"):
                cache.get_or_load("k", lambda value=value: value, strict=True, **PATIENT)
        assert cache.get_or_load("k", lambda: {"a": [1.0, None]}, **PATIENT) == cache.get("k")
    with dynacache.Client(servers, namespace=uuid.uuid4().hex, serializer="pickle") as cache:
        cache.get_or_load("k", lambda: collections.Counter("aab"), **PATIENT)
        assert cache.get_or_load("k", pytest.fail, **PATIENT).most_common(1) == [("a", 2)]
        endless = []
        endless.append(endless)
        assert cache.get_or_load("cycle", lambda: endless, **PATIENT) is endless


@each_loop
def test_a_call_that_is_cancelled_before_its_loader_frees_the_lease(backend, servers):
    async def test(cache):
        options = PATIENT | {"lease": 600, "max_wait": 600}
        await cache.get_or_load("connected", list, **options)
        with anyio.CancelScope() as scope:
            scope.cancel()
            await cache.get_or_load("k", pytest.fail, **options)
        with anyio.fail_after(60):
            assert await cache.get_or_load("k", lambda: 1, **options) == 1

    run(backend, servers, test)


def test_subscriptions_leave_the_connections_to_calls(servers):
    client = dynacache.Client(servers, namespace=uuid.uuid4().hex, timeout=60, connections_per_node=1)
    with client as cache, cache.listen("a"), cache.listen("b") as messages:
        assert cache.get_or_load("k", lambda: 1, **PATIENT) == cache.get("k") == 1
        cache.publish("b", 2)
        assert messages.get(60).data == 2


def test_a_load_outlasts_an_address_that_speaks_another_protocol():
    class Proxy(socketserver.BaseRequestHandler):
        def handle(self):
            self.request.recv(4096)
            self.request.sendall(b"HTTP/1.1 503 Service Unavailable\r\n\r\n")

    with socketserver.ThreadingTCPServer((HOST, 0), Proxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        with dynacache.Client(f"{HOST}:{proxy.server_address[1]}", lazy=True) as cache:
            with pytest.raises(dynacache.ProtocolError, match="'HTTP', which belongs to another protocol"):
                cache.get("k")
            assert cache.get_or_load("k", lambda: 1, ttl=60) == 1
        proxy.shutdown()


def test_the_near_cache_serves_neither_another_shape_nor_an_expired_result(servers):
    class Old(TypedDict):
        name: str

    class New(Old, total=False):
        email: str

    near = dynacache.NearCache(max_staleness=600)
    with dynacache.Client(servers, namespace=uuid.uuid4().hex, near_cache=near) as cache:

        @cache.cached(key="k", stale_if_error=600, **PATIENT)
        def old() -> Old:
            return {"name": "old"}

        @cache.cached(key="k", stale_if_error=600, **PATIENT)
        def new() -> New:
            return {"name": "new"}

        until(lambda: old() and cache.near_cache_statistics().hits, 60, "a near-cache hit")
        hits = old.statistics().hits
        assert [each()["name"] for each in (new, old, new, old)] == ["new", "old", "new", "old"]
        assert (old.statistics().hits, new.statistics().loads) == (hits + 2, 1)

        for key, options in (("same", {"stale_if_error": 600}), ("removed", {})):
            cache.get_or_load(key, lambda: "expired", **PATIENT | {"ttl": 0.001, "stale_if_error": 600})
            until(lambda key=key: cache.get(key) and cache.requests.near.peek(key), 60, "the near cache has it")
            load = functools.partial(cache.get_or_load, key, lambda: "new", **PATIENT, **options)
            until(lambda load=load: load() == "new", 60, "it is loaded again")


def test_the_warning_names_the_serializers_own_error(cache, caplog):
    serializer = types.SimpleNamespace(dumps=str, loads=lambda _: {}["Renamed"])
    assert [cache.get_or_load("k", list, serializer=each, **PATIENT) for each in (marshal, serializer)] == [[], []]
    assert "Renamed" in next(text for text in caplog.messages if "cannot be decoded" in text)
