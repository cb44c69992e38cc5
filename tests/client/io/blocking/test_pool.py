"""The synchronous client's connections under threads, forks and interruptions."""

import gc
import math
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynacache
from dynacache.client.io.blocking import pool
from dynacache.client.io.blocking.pool import Lease
from dynacache.common.wire.messages import SET
from tests.client.io.fake_node import ANSWER, SILENCE, FakeCluster

ONCE = dynacache.RetryPolicy(attempts_limit=1)


@pytest.fixture
def cluster():
    with FakeCluster(1) as one:
        yield one


def test_a_connection_is_reused_until_it_is_closed_or_idle_for_long(cluster, monkeypatch):
    [node] = cluster.nodes
    with dynacache.Client(cluster.addresses, retries=ONCE) as client:
        assert [client.increment("n"), client.increment("n"), node.accepted] == [1, 2, 1]
        node.stop()
        node.start()
        assert [client.increment("n"), node.accepted] == [3, 2]
        monkeypatch.setattr(pool, "IDLE_LIMIT_S", -1.0)
        assert [client.increment("n"), node.accepted] == [4, 3]


def test_an_idle_connection_is_checked_before_a_read_and_any_before_a_write(cluster, monkeypatch):
    [node] = cluster.nodes
    with dynacache.Client(cluster.addresses, retries=ONCE) as client:
        for just_used_s, call, result in [(math.inf, client.increment, 1), (0.0, client.get, 1)]:
            monkeypatch.setattr(pool, "_JUST_USED_S", just_used_s)
            node.stop()
            node.start()
            assert call("n") == result


@pytest.mark.usefixtures("without_probes")
def test_a_connection_that_timed_out_is_not_reused(cluster):
    cluster.behaviour = lambda _, request: SILENCE if request[2] == b"silent" else ANSWER
    with dynacache.Client(cluster.addresses, retries=ONCE) as client:
        with client.pipeline(raise_on_error=False) as pipeline:
            pipeline.get("silent", timeout=0.05)
            pipeline.increment("n")
        assert [type(result) for result in pipeline.results] == [dynacache.TimedOut, int]
        assert [client.increment("n"), cluster.nodes[0].accepted] == [2, 2]


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")
def test_a_full_pool_refuses_until_a_connection_is_released_or_dropped(cluster):
    with dynacache.Client(cluster.addresses, connections_per_node=1) as client, ThreadPoolExecutor() as threads:
        pool, lease = client.pool, Lease()
        pool.acquire(lease, *pool.nodes(), math.inf)
        with pytest.raises(dynacache.Overloaded, match="all 1 connections"):
            client.increment("n", timeout=0.05)
        waiting = threads.submit(client.increment, "n", ttl=None, timeout=30)
        pool.release(lease)
        assert waiting.result() == 1
        pool.acquire(Lease(), *pool.nodes(), math.inf)
        gc.collect()
        assert client.increment("n") == 2


class Interrupted(BaseException):
    pass


@pytest.mark.slow
@pytest.mark.every_python
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")
@pytest.mark.parametrize("connected", [True, False])
def test_an_exception_at_any_step_of_a_call_frees_its_connection(cluster, connected):
    """Raises where CPython runs signal handlers: on entering a function and after a call into C."""

    def interrupt(frame, event, _):
        nonlocal countdown
        if event in ("call", "c_return") and frame.f_globals.get("__name__", "").startswith("dynacache"):
            countdown -= 1
            if not countdown:
                raise Interrupted

    kept = []
    for step in range(1, 10_000):
        with dynacache.Client(cluster.addresses, connections_per_node=1, lazy=not connected, retries=ONCE) as client:
            countdown = step
            try:
                sys.setprofile(interrupt)
                client.get("absent")
                client.set("k", step)
            except Interrupted as error:
                kept.append(error)  # as an error reporter would, so garbage collection cannot help
            finally:
                sys.setprofile(None)
            assert client.increment("n") == step
        if countdown > 0:
            break
    assert len(kept) > 30
    gc.collect()


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_threads_of_forked_workers_get_their_own_replies():
    def work(name):
        gate.wait()
        pipeline = web.pipeline()
        for number in range(10):
            key = f"{name}:{number}"
            pipeline.set(key, key)
            pipeline.get(key)
            assert pipeline.run()[1] == session.get(key) == key

    def worker(number):
        sys.setswitchinterval(1e-6)
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(work, [f"{number}:{thread}" for thread in range(4)]))

    gate = threading.Barrier(4)
    with FakeCluster(3) as cluster, dynacache.Client(cluster.addresses[0], timeout=30) as client:
        web = client.namespace("web")
        session = web.session()
        web.set_many({f"warm:{number}": 1 for number in range(30)})
        cluster.nodes[0].stop()  # the workers know the other members from their parent
        for number in range(8):
            with client.pool.lock:  # as if another thread were inside the client
                child = os.fork()
            if not child:
                try:
                    worker(number)
                    os._exit(0)
                finally:
                    os._exit(1)
            assert os.waitpid(child, 0)[1] == 0
        assert web.get("7:3:9") == "7:3:9"
        writes = [request for request in cluster.requests if request[0] == SET]
    assert len({request[11] for request in writes}) == len({request[2] for request in writes})


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_subscription_refuses_to_read_its_parents_events(cluster):
    with dynacache.Client(cluster.addresses) as client, client.subscribe() as events:
        child = os.fork()
        if not child:
            try:
                events.get(1)
            except dynacache.InvalidRequest:
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0


def test_a_subscription_ends_with_its_client(cluster):
    with dynacache.Client(cluster.addresses) as client, client.subscribe() as events:
        client.close()
        with pytest.raises(dynacache.UnavailableError, match="closed"):
            next(events)
