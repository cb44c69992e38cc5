"""Each async method is cancelled at each of its awaits, in the way of ``asyncio.timeout`` and ``TaskGroup``."""

import asyncio
import contextlib
import inspect
import itertools
import math
import time
import types
import uuid
from datetime import timedelta

import anyio
import pytest

import dynacache
from dynacache.client.io.asynchronous.client import AsyncOperations
from tests.client.io.shells import ASYNCHRONOUS
from tests.processes.cancelling import MOST_AWAITS, Canceller, entered, settled
from tests.processes.urls import url_of

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("patterns")]
PATIENT = {"prefix": "row:", "ttl": 600, "timeout": 60}
SCENARIOS = []


def scenario(function):
    """Register a test body. It gets a client, another one, and the function that awaits and cancels an operation."""
    SCENARIOS.append(function)
    return function


@pytest.fixture
def url(servers, monkeypatch):
    for name in ("watching._ANSWER_S", "watching.FAREWELL_S", "io.asynchronous.subscription.FAREWELL_S"):
        monkeypatch.setattr(f"dynacache.client.{name}", 60.0)  # like the URL's timeout
    return f"{url_of(servers)}/{uuid.uuid4().hex}?timeout=60s&read_level=quorum"


async def at_each_await(body, url, moment):
    async with dynacache.connect(url, connections_per_node=2) as cache, dynacache.connect(url) as other:
        cache.url = url
        for nth in range(MOST_AWAITS):
            cancelled = Canceller(nth, moment)
            async with asyncio.timeout(100):
                await body(cache, other, cancelled)
            if not cancelled.has_cancelled:
                break
        assert nth, "the operation never waited"
        assert not cache.pool.callers
    assert asyncio.all_tasks() == {asyncio.current_task()}


async def is_free(other, name):
    lock = other.lock(name, renew=False)
    if is_acquired := await lock.acquire(timeout=0):
        await lock.release()
    return is_acquired


@scenario
async def lock_block(cache, other, cancelled):
    lock = cache.lock("block", ttl=600)

    async def hold():
        async with lock:
            await lock.renew()

    await cancelled(hold())
    assert await is_free(other, "block")
    await hold()


@scenario
async def lock_on_a_new_connection(cache, other, cancelled):
    async with dynacache.connect(cache.url, lazy=True, connections_per_node=2) as new:
        lock = new.lock("new", ttl=600)
        if await cancelled(lock.acquire()):
            await lock.release()
        await new.ping()
        assert await is_free(other, "new")


@scenario
async def lock_that_is_taken(cache, other, cancelled):
    async with other.lock("taken", ttl=600):
        lock = cache.lock("taken", ttl=600)
        await cancelled(lock.acquire(timeout=0.02))
        assert not lock.held
    assert await is_free(other, "taken")


@scenario
async def message(cache, other, cancelled):
    async with cache.listen("news") as messages:
        seen = []

        async def take():
            seen.append(await messages.get(timeout=60))
            seen.append(await anext(messages))

        async def send():
            for number in range(3):
                await other.publish("news", number)

        await asyncio.gather(cancelled(take()), send())
        while len(seen) < 3:
            seen.append(await messages.get(timeout=20))
        assert [each and each.data for each in seen] == [0, 1, 2]


@scenario
async def no_message(cache, other, cancelled):
    async with cache.listen("quiet") as messages:
        await cancelled(messages.get(timeout=0.001))
        await other.publish("quiet", 1)
        assert (await messages.get(timeout=60)).data == 1


@scenario
async def subscription_block(cache, other, cancelled):
    before = len(asyncio.all_tasks() - links())

    async def listen():
        async with cache.listen("brief"):
            pass

    await cancelled(listen())
    assert len(asyncio.all_tasks() - links()) == before
    assert await other.publish("brief", 1) == 0


def links():
    return {task for task in asyncio.all_tasks() if "AsyncLink" in task.get_name()}


@scenario
async def change_of_channels(cache, other, cancelled):
    async with cache.listen("old") as messages:
        await cancelled(messages.change("new"))
        assert (await other.publish("old", 1), await other.publish("new", 2)) == (0, 1)
        assert (await messages.get(timeout=60)).data == 2


@scenario
async def scan(cache, other, cancelled):
    await other.set_many({f"s{number}": number for number in range(3)}, level="all")
    keys, seen = cache.scan("s", count=1), []

    async def take():
        async for key in keys:
            seen.append(key)  # noqa: PERF401

    await cancelled(take())
    await take()
    assert sorted(seen) == [b"s0", b"s1", b"s2"]


@scenario
async def client_block(cache, other, cancelled):
    client, before = dynacache.connect(cache.url, near_cache=dynacache.NearCache()), asyncio.all_tasks()

    async def use():
        async with client:
            pass

    await cancelled(use())
    assert asyncio.all_tasks() <= before
    await use()


class Table(dict):
    __hash__ = object.__hash__

    async def load(self, key):
        await asyncio.sleep(0)
        return self.get(key)

    async def write(self, changes):
        await asyncio.sleep(0.001)
        self.update((change.key, change.value) for change in changes)


async def queue_a_row(client):
    table = Table()
    rows = client.backed_by(table, write_behind=dynacache.WriteBehind(delay=600), **PATIENT)
    await rows.set(1, "queued")
    return table, rows


@scenario
async def closing_a_client(cache, other, cancelled):
    client = await dynacache.connect(cache.url).open()
    table, _ = await queue_a_row(client)
    await cancelled(client.aclose())
    assert (table, await other.get("row:1")) == ({1: "queued"}, None)


@scenario
async def closing_a_queue(cache, other, cancelled):
    table, rows = await queue_a_row(cache)
    await cancelled(rows.aclose())
    assert (table, await other.get("row:1")) == ({1: "queued"}, None)


@scenario
async def flushing_a_queue(cache, other, cancelled):
    table, rows = await queue_a_row(cache)
    await cancelled(rows.flush())
    await rows.aclose()
    assert table == {1: "queued"}


@scenario
async def rows_of_a_store(cache, other, cancelled):
    table = Table({1: "old"})
    for behind in (None, dynacache.WriteBehind(delay=600)):
        rows = cache.backed_by(table, write_behind=behind, lease=60, **PATIENT)

        async def use(rows=rows):
            await rows.invalidate(1)
            await rows.get(1)
            await rows.set(1, uuid.uuid4().hex)
            await rows.delete(1)

        cancelled.has_cancelled, before = False, cancelled.has_cancelled
        await cancelled(use())
        cancelled.has_cancelled |= before
        await rows.aclose()
        assert await other.backed_by(table, max_wait=600, **PATIENT).get(1) == table[1]


@scenario
async def load(cache, other, cancelled):
    key = uuid.uuid4().hex
    await cancelled(cache.get_or_load(key, lambda: asyncio.sleep(0, "loaded"), lease=60, ttl=None, timeout=60))
    async with asyncio.timeout(30):  # the lease was given back
        assert await other.get_or_load(key, lambda: "loaded", max_wait=600, ttl=None, timeout=60) == "loaded"


@scenario
async def batch_load(cache, other, cancelled):
    values = {uuid.uuid4().hex: "loaded" for _ in range(8)}
    options = {"ttl": 600, "lease": 60, "max_wait": 600, "timeout": 60}
    await cancelled(cache.get_or_load_many(values, lambda _: asyncio.sleep(0, values), **options))
    async with asyncio.timeout(30):  # the leases were given back
        assert await other.get_or_load_many(values, lambda _: values, **options) == values


@pytest.mark.slow
@pytest.mark.every_python
@pytest.mark.parametrize("moment", ["waiting", "woken", "again"])
@pytest.mark.parametrize("body", SCENARIOS)
def test_a_cancelled_operation_leaves_nothing_behind(body, moment, url):
    asyncio.run(at_each_await(body, url, moment))


async def in_block(block):
    async with block:
        block.set("{k}1", 1)
        block.set("{k}2", 2)


ARGUMENTS = {
    **dict.fromkeys(["get", "fetch", "entry", "exists", "ttl", "delete", "get_and_delete", "persist"], ("k",)),
    **dict.fromkeys(["length", "invalidate", "invalidate_tag", "invalidate_pattern", "owners"], ("k",)),
    **dict.fromkeys(["set", "add", "replace", "get_and_set", "append", "publish"], ("k", "text")),
    **dict.fromkeys(["ping", "flush", "settings", "status", "scan_page"], ()),
    **dict.fromkeys(["get_many", "delete_many"], (["k", "l"],)),
    "touch": ("k", 600),
    "increment": ("count",),
    "range": ("k", 0, 1),
    "report": ("status",),
    "configure": ({"default_ttl_ms": 600_000},),
    "set_many": ({"k": "text", "l": "text"},),
}
REQUESTS = {
    **{name: lambda cache, _, name=name: getattr(cache, name)(*ARGUMENTS[name]) for name in ARGUMENTS},
    "compare_and_set": lambda cache, version: cache.compare_and_set("k", version, "text"),
    "invalidate_version": lambda cache, version: cache.invalidate_version("k", version),
    "update": lambda cache, _: cache.update("k", lambda values: "text"),
    "pipeline": lambda cache, _: in_block(cache.pipeline()),
    "atomic": lambda cache, _: in_block(cache.atomic()),
    "session": lambda cache, _: cache.session().set("k", "text"),
    "a collection": lambda cache, _: cache.hyperloglog("a").add("item"),
    "several collections": lambda cache, _: cache.hyperloglog("b").merge("a"),
}


def test_every_request_method_is_listed():
    methods = {name for name, _ in inspect.getmembers(AsyncOperations, inspect.iscoroutinefunction)}
    below = {"execute", "execute_steps", "run_one", "command"}  # `command` is `report` with another message kind
    below |= {"carry", "carry_steps"}  # aliases
    assert {name for name in methods if name[0] != "_"} - below - REQUESTS.keys() == {"get_or_load", "get_or_load_many"}


@pytest.mark.slow
@pytest.mark.every_python
@pytest.mark.parametrize("moment", ["waiting", "woken"])
def test_a_cancelled_request_disturbs_no_other(moment, url):
    async def main():
        async with dynacache.connect(url, near_cache=dynacache.NearCache()) as cache:
            apart = cache.namespace(uuid.uuid4().hex)
            for name, request in REQUESTS.items():
                for nth in itertools.count():
                    version, cancelled = (await cache.set("k", "text", receipt=True)).version, Canceller(nth, moment)
                    # The cancelled task is the one that sends for the third.
                    others = [apart.set("k", name + str(nth)), cache.ping()]
                    await asyncio.gather(others[0], cancelled(request(cache, version)), others[1])
                    assert await apart.get("k") == (name + str(nth))
                    if not cancelled.has_cancelled:
                        break
            assert not cache.pool.callers

    asyncio.run(main())


TIMEOUTS = [None, 0, 0.0, -1, 1e-9, 30, 10**9, math.inf, -math.inf, math.nan, True, "soon", b"1", timedelta(0)]
TIMEOUTS += [timedelta(seconds=30), timedelta(seconds=-1)]


async def outcomes(cache, timeout):
    """Return what each method that takes a timeout returns or raises."""

    async def get():
        return await settled(cache.get("none", "default", timeout=timeout))

    async def lock():
        return (await entered(stack, cache.lock("free", timeout=timeout))).held

    async def acquire():
        if is_held := await settled((free := cache.lock("free")).acquire(timeout)):
            await settled(free.release())
        return is_held

    async def listen():
        return bool((await entered(stack, cache.listen("none", timeout=timeout))).nodes)

    async def receive():
        messages, until_s = await entered(stack, cache.listen("news")), time.monotonic() + 20
        await settled(cache.publish("news", "first"))
        while not (item := await settled(messages.get(timeout))) and time.monotonic() < until_s:
            pass
        return item and item.data

    async def flush():
        store = types.SimpleNamespace(load=lambda key: None, write=lambda changes: None)
        return await settled(cache.backed_by(store, prefix="", write_behind=dynacache.WriteBehind()).flush(timeout))

    found = {}
    for method in (lock, acquire, receive, flush, *(() if timeout in (1e-9, True) else (get, listen))):
        async with contextlib.AsyncExitStack() as stack:
            try:
                found[method.__name__] = await method()
            except dynacache.InvalidRequest as error:
                found[method.__name__] = str(error)
    return found


def test_both_clients_treat_every_timeout_alike(url):
    async def all_outcomes(client):
        async with contextlib.AsyncExitStack() as stack:
            cache = await entered(stack, client)
            return {repr(timeout): await outcomes(cache, timeout) for timeout in TIMEOUTS}

    expected = asyncio.run(all_outcomes(dynacache.Client(url)))
    assert [expected[each]["receive"] for each in ("0", "-1", "None")] == ["first"] * 3
    for backend in ASYNCHRONOUS:
        assert anyio.run(all_outcomes, dynacache.connect(url), backend=backend) == expected
