"""One client serves any thread and any event loop, however short-lived."""

import asyncio
import contextlib
import gc
import threading
import uuid
import weakref
from concurrent.futures import ThreadPoolExecutor

import anyio
import anyio.from_thread
import pytest
import trio

import dynacache
from tests.processes.nodes import until


def in_asyncio(function, *arguments):
    return asyncio.run(function(*arguments))


def without_shutdown(function, *arguments):
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        result = loop.run_until_complete(function(*arguments))
        assert not asyncio.all_tasks(loop)
        return result


class Table(dict):
    load = dict.get

    def write(self, changes):
        self.update((change.key, change.value) for change in changes)


@pytest.fixture
def cache():
    client = dynacache.connect(f"memory://{uuid.uuid4().hex}", lazy=True, timeout=60)
    yield client
    asyncio.run(client.aclose())


@pytest.fixture
def home(cache):
    with anyio.from_thread.start_blocking_portal() as portal, portal.wrap_async_context_manager(cache):
        yield portal


@pytest.mark.parametrize("run", [in_asyncio, trio.run])
def test_overlapping_loops_share_a_lazy_client(cache, run):
    loads = []

    @cache.cached(key="price:{number}", ttl=None, timeout=60, lease=60, max_wait=60)
    async def price(number):
        loads.append(number)
        await anyio.sleep(0.01)
        return number

    async def request(number):
        values = {f"{number}:{each}": each for each in range(20)}
        await cache.set_many(values)
        assert await cache.get_many(values) == values
        return await price(number % 3)

    with ThreadPoolExecutor(4) as threads:
        assert list(threads.map(lambda number: run(request, number), range(12))) == [0, 1, 2] * 4
    assert sorted(loads) == [0, 1, 2]


@pytest.mark.usefixtures("home")
@pytest.mark.parametrize("run", [in_asyncio, without_shutdown])
def test_a_loop_leaves_nothing_behind(cache, run):
    async def request(number):
        loops.add(asyncio.get_running_loop())
        return await cache.get_or_load(f"k{number}", lambda: number, ttl=None, timeout=60)

    loops = weakref.WeakSet()
    run(request, -1)
    before = set(threading.enumerate())
    assert [run(request, number) for number in range(10)] == list(range(10))
    until(lambda: set(threading.enumerate()) <= before, 60, "the threads exit")
    before.clear()  # a worker thread refers to its loop
    until(lambda: gc.collect() >= 0 and not loops, 20, "the loops are freed")
    assert sum(each.connections for each in cache.router.nodes) <= 2


def test_a_write_does_not_overtake_one_that_another_loop_has_queued(cache, home):
    table = Table()
    rows = cache.backed_by(table, prefix="row:", write_behind=dynacache.WriteBehind(delay=600), ttl=None, timeout=60)
    home.call(rows.set, 1, "old")
    assert in_asyncio(rows.get, 1) == "old"
    in_asyncio(rows.set, 1, "new")
    home.call(rows.set, 2, "queued")
    in_asyncio(rows.flush)
    assert table == {1: "new", 2: "queued"}
    assert home.call(rows.get, 1) == "new"


def test_loops_share_a_load_during_an_outage(unused_addresses):
    def waiting():
        return sum(len(load._finished._waiters) for load in list(cache.monitor.task_loads.values()))

    async def load():
        loads.append(1)
        if len(loads) == 1:
            until(lambda: waiting() == 5, 60, "the other callers wait")
        return "value"

    loads = []
    cache = dynacache.connect(unused_addresses, lazy=True)
    with ThreadPoolExecutor(6) as threads:
        results = list(threads.map(lambda _: asyncio.run(cache.get_or_load("k", load, max_wait=60)), range(6)))
    asyncio.run(cache.aclose())
    assert (results, len(loads)) == (["value"] * 6, 2)
