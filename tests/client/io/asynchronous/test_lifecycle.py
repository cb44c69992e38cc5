"""Opening and closing the asynchronous client across tasks, event loops and processes."""

import asyncio
import os
import time

import anyio
import pytest

import dynacache
from dynacache.client.io.asynchronous import link
from dynacache.common.wire.messages import SET
from tests.client.io.fake_node import ANSWER, SILENCE, FakeCluster
from tests.client.io.shells import ASYNCHRONOUS, run

pytestmark = pytest.mark.parametrize("backend", ASYNCHRONOUS)


@pytest.fixture
def cluster():
    with FakeCluster(1) as one:
        yield one


async def in_new_task(function, *arguments):
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(function, *arguments)


def test_client_and_subscription_open_and_close_in_different_tasks(backend, cluster):
    async def scenario():
        client = dynacache.connect(cluster.addresses)
        events = client.subscribe()
        await in_new_task(client.__aenter__)
        await in_new_task(events.__aenter__)
        cluster.nodes[0].reported.append(b"k")
        assert await client.set("k", 1)
        assert (await anext(events)).key == b"k"
        await in_new_task(events.__aexit__, None, None, None)
        await in_new_task(client.__aexit__, None, None, None)
        with pytest.raises(dynacache.UnavailableError, match="not open"):
            await client.get("k")

    anyio.run(scenario, backend=backend)


@pytest.mark.parametrize("verdict", [SILENCE, [dynacache.Overloaded.code, "busy"]], ids=["waiting", "backing off"])
def test_closing_fails_calls_in_flight_at_once(backend, cluster, verdict):
    cluster.behaviour = lambda _, __: verdict
    retries = dynacache.RetryPolicy(attempt_timeout_s=1000, backoff_first_s=1000, backoff_longest_s=1000)
    errors = {}

    async def call(name, operation, *arguments, **options):
        with pytest.raises(dynacache.DynacacheError, match="closed") as caught:
            await operation(*arguments, **options)
        errors[name] = caught.value

    async def scenario():
        client = await dynacache.connect(cluster.addresses, timeout=3000, retries=retries).open()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(call, "get", client.get, "k")
            tasks.start_soon(call, "set", client.set, "k", 1)
            tasks.start_soon(call, "hits", client.get_many, list(map(str, range(20))))
            tasks.start_soon(lambda: call("many", client.get_many, list(map(str, range(3000))), level="quorum"))
            while len(cluster.requests) < 1027:  # noqa: ASYNC110
                await anyio.sleep(0.01)
            await anyio.sleep(0.2)
            await client.aclose()

    anyio.run(scenario, backend=backend)
    assert len(errors) == 4
    assert not (verdict == SILENCE and errors["set"].definite)


def test_closing_ends_a_subscription_with_an_error(backend, cluster):
    async def scenario():
        async with dynacache.connect(cluster.addresses) as client, client.subscribe() as events:
            await client.aclose()
            with pytest.raises(dynacache.UnavailableError):
                await anext(events)

    anyio.run(scenario, backend=backend)


@pytest.mark.parametrize("other", ASYNCHRONOUS)
def test_a_second_event_loop_can_call_but_not_read_a_subscription(backend, cluster, other):
    async def scenario(client):
        async with client.subscribe() as events:
            assert await anyio.to_thread.run_sync(lambda: anyio.run(client.ping, backend=other))
            with pytest.raises(dynacache.InvalidRequest, match="another event loop"):
                await anyio.to_thread.run_sync(lambda: anyio.run(events.__anext__, backend=other))
        assert await client.ping()

    run(backend, cluster.addresses, scenario)


def test_a_client_whose_loop_has_shut_down_can_be_opened_in_another(backend, cluster):
    async def use():
        with pytest.raises(dynacache.UnavailableError, match="not open"):
            await client.ping()
        await client.open()
        assert await client.ping()

    client = dynacache.connect(cluster.addresses)
    for _ in range(2):
        anyio.run(use, backend=backend)
    asyncio.run(client.aclose())


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_workers_do_not_share_operation_ids(backend, cluster):
    async def write():
        async with client:
            await web.set("k", 1)

    client = dynacache.connect(cluster.addresses)
    web = client.namespace("web")
    for _ in range(2):
        if not (child := os.fork()):
            try:
                anyio.run(write, backend=backend)
            finally:
                os._exit(0)
        os.waitpid(child, 0)
    assert len({request[11] for request in cluster.requests if request[0] == SET}) == 2


def test_a_blocked_event_loop_does_not_time_out_an_answered_call(backend, cluster):
    async def block():
        await anyio.sleep(0.05)
        time.sleep(1.5)  # noqa: ASYNC251

    async def scenario(client):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(block)
            assert await client.increment("n", ttl=None, timeout=1) == 1

    cluster.behaviour = lambda _, __: time.sleep(0.2) or ANSWER
    run(backend, cluster.addresses, scenario)


@pytest.mark.usefixtures("without_probes")
def test_a_connection_that_stays_silent_is_replaced(backend, cluster, monkeypatch):
    monkeypatch.setattr(link, "SILENCE_LIMIT_S", 0.01)

    async def scenario(client):
        with pytest.raises(dynacache.TimedOut, match="or for an owner that it forwarded"):
            await client.increment("silent", timeout=0.1)
        assert await client.increment("n") == 1
        assert cluster.nodes[0].accepted == 2

    cluster.behaviour = lambda _, request: SILENCE if request[2] == b"silent" else ANSWER
    run(backend, cluster.addresses, scenario)


def test_a_lazy_client_opens_itself_in_each_loop_until_it_is_closed(backend, cluster):
    async def close():
        assert await client.ping()
        async with client:
            assert await client.get("n") == 2
        with pytest.raises(dynacache.UnavailableError, match="not open"):
            await client.get("n")

    client = dynacache.connect(cluster.addresses, lazy=True)
    assert [anyio.run(client.increment, "n", backend=backend) for _ in range(2)] == [1, 2]
    anyio.run(close, backend=backend)
