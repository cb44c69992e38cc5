"""The circuit breaker over sockets. A call with the timeout `FOREVER` ends only if the breaker ends it."""

import asyncio
import gc
import os
import threading
import time

import pytest

import dynacache
from dynacache import DynacacheError, NotReady, RetryPolicy, UnavailableError
from dynacache.client.io import pinger
from dynacache.common.wire.messages import PING
from tests.client.io.fake_node import ANSWER, SILENCE, FakeCluster, answer_all
from tests.client.io.shells import SHELLS, run
from tests.processes.nodes import until

FOREVER = 3000
NO_RETRY_IN_TIME = RetryPolicy(backoff_first_s=1000, backoff_longest_s=1000)
KEYS = [f"k{number}" for number in range(40)]


@pytest.fixture
def cluster():
    with FakeCluster(3) as one:
        yield one


def breaker_of(client):
    return getattr(client, "_client", client).callers_pool.breaker


def wait_until_open(client):
    breaker = breaker_of(client)
    until(lambda: breaker.outage(time.monotonic()), 60, "the breaker opens")


def wait_until_closed(client):
    breaker = breaker_of(client)
    until(lambda: not breaker.is_suspicious, 60, "the breaker closes")


@pytest.mark.parametrize("shell", SHELLS)
def test_no_call_is_sent_to_silent_nodes_until_one_answers(shell, cluster):
    async def scenario(client):
        cluster.behaviour = lambda *_: SILENCE
        with pytest.raises(DynacacheError):
            await client.get("first", timeout=0.1)
        wait_until_open(client)
        calls = [(client.get, "k"), (client.increment, "n"), (client.get_many, KEYS), (client.delete_many, KEYS)]
        for operation, argument in calls:
            with pytest.raises(UnavailableError, match="circuit breaker"):
                await operation(argument)
        assert await client.get_or_load("k", lambda: 1, ttl=None, timeout=FOREVER) == 1
        assert all(request[0] == PING or request[2] == b"first" for request in cluster.requests)
        cluster.behaviour = answer_all
        wait_until_closed(client)
        assert await client.increment("n") == 1

    run(shell, cluster.addresses, scenario, timeout=FOREVER)


@pytest.mark.parametrize("shell", SHELLS)
def test_nodes_that_refuse_or_are_starting_cost_no_backoff(shell, cluster, monkeypatch):
    async def scenario(client):
        cluster.behaviour = lambda *_: [NotReady.code, "starting"]
        cluster.nodes[0].stop()
        with pytest.raises(DynacacheError):
            await client.get("k", timeout=60)
        wait_until_open(client)
        with pytest.raises(UnavailableError):
            await client.set("k", 1)
        cluster.behaviour = answer_all
        assert await client.set("k", 1)

    monkeypatch.setattr(pinger, "_QUICK_S", FOREVER)
    monkeypatch.setattr(pinger, "_PROBE_INTERVAL_S", FOREVER)  # so only a call can notice the recovery
    monkeypatch.setattr(pinger, "_SILENT_SHARE", FOREVER)
    run(shell, cluster.addresses, scenario, timeout=FOREVER, retries=NO_RETRY_IN_TIME)


def test_one_node_that_answers_keeps_it_closed(cluster):
    cluster.behaviour = lambda node, request: ANSWER if (node.node_id, request[0]) == ("n2", PING) else SILENCE
    with dynacache.Client(cluster.addresses, retries=RetryPolicy(attempt_timeout_s=60)) as client:
        with pytest.raises(DynacacheError):
            client.get("k", timeout=0.01)
        wait_until_closed(client)


def test_time_in_which_the_process_did_not_run_is_not_silence(cluster):
    cluster.behaviour = lambda *_: SILENCE
    with dynacache.Client(cluster.addresses, lazy=True, retries=RetryPolicy(attempt_timeout_s=0.2)) as client:
        pool = client.pool
        prober = pinger.Prober(pool.settings)
        shared = pool.settings, pool.router, pool.lock
        pings = pinger.Pinger(pinger.Suspects(*shared), pinger.Mismatches(*shared), prober)
        prober.send(client.pool.settings.addresses)
        for _ in range(3):
            pings.step(())
            time.sleep(0.21)
        pings.close()
    assert prober.failures == {}


def test_it_can_be_switched_off(unused_addresses):
    with dynacache.Client(unused_addresses, lazy=True, retries=RetryPolicy(circuit_breaker=False)) as client:
        with pytest.raises(UnavailableError):
            client.get("k", timeout=0.01)
        assert not breaker_of(client).is_suspicious


def test_it_holds_across_event_loops(cluster):
    async def fail():
        with pytest.raises(DynacacheError):
            await client.get("k", timeout=0.1)
        wait_until_open(client)

    cluster.behaviour = lambda *_: SILENCE
    client = dynacache.connect(cluster.addresses, lazy=True, timeout=FOREVER)
    asyncio.run(fail())
    for _ in range(3):
        with pytest.raises(UnavailableError, match="circuit breaker"):
            asyncio.run(client.increment("n"))
    asyncio.run(client.aclose())


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_notices_the_recovery_itself(cluster):
    cluster.behaviour = lambda *_: SILENCE
    with dynacache.Client(cluster.addresses, timeout=60) as client:
        with pytest.raises(DynacacheError):
            client.get("k", timeout=0.1)
        wait_until_open(client)
        if not (child := os.fork()):
            try:
                assert breaker_of(client).is_suspicious
                client.pool.outage()
                wait_until_closed(client)
                client.set("child", 1)
            finally:
                os._exit(0)
        cluster.behaviour = answer_all
        os.waitpid(child, 0)
    assert b"child" in cluster.data


@pytest.mark.parametrize("is_closed", [True, False])
def test_the_probes_end_with_their_client(unused_addresses, is_closed):
    before = set(threading.enumerate())
    client = dynacache.Client(unused_addresses, lazy=True)
    assert client.get_or_load("k", lambda: 1) == 1
    [thread] = [each for each in set(threading.enumerate()) - before if each.name == "dynacache-ping"]
    if is_closed:
        client.close()
    else:
        del client
    until(lambda: gc.collect() >= 0 and not thread.is_alive(), 60, "the thread exits")
