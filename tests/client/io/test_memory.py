"""What is special about memory:// clients. The behaviour tests in tests/processes run against them too."""

import contextlib
import datetime
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import anyio
import freezegun
import pydantic
import pytest
import time_machine

import dynacache
from dynacache import testing
from dynacache.contrib.django import DynacacheCache
from dynacache.core.node import Node

URL = "memory://own"


@pytest.fixture
def cache():
    testing.reset(URL)
    with dynacache.Client(URL, timeout=60) as client:
        yield client


def test_clients_of_one_name_share_data_that_outlasts_them():
    with dynacache.Client("memory://a") as first:
        first.set("k", 1)
    with dynacache.Client(["MEMORY://a/?timeout=1m"]) as same, dynacache.Client("memory://b") as other:
        assert same.get("k") == 1
        assert other.get("k") is None
        other.set("k", 2)
        testing.reset("memory://a")
        assert same.get("k") is None
        assert other.get("k") == 2
        testing.reset()
        assert other.get("k") is None


def test_the_url_has_a_namespace_and_credentials_are_ignored(cache):
    with dynacache.Client(f"{URL}/shop", secret="production", tls="/no/such/ca.pem", cluster_id="ab") as shop:
        shop.set("k", 1)
    assert cache.namespace("shop").get("k") == 1


@pytest.mark.parametrize("url", ["memory://a,b", ["memory://", "127.0.0.1"], "127.0.0.1,memory://", "memory://?lazy"])
def test_a_malformed_url_is_refused(url):
    with pytest.raises(dynacache.InvalidRequest, match=r"expected memory://\[name\]"):
        dynacache.Client(url)


def test_the_controls_refuse_bad_arguments():
    with pytest.raises(dynacache.InvalidRequest, match="expected memory://"):
        testing.reset("127.0.0.1:7400")
    with pytest.raises(dynacache.InvalidRequest, match="duration"):
        testing.advance(-1)


@pytest.mark.parametrize("level", ["one", "quorum", "strict_quorum", "all"])
def test_every_level_is_available(cache, level):
    cache.set("k", level, level=level)
    assert cache.get("k", level=level) == level


def test_reset_removes_locks_and_settings_and_keeps_cached_functions_working(cache):
    calls = []
    cached = cache.cached(key="f", ttl=60)(lambda: calls.append(1))
    payments = cache.namespace("payments")
    for count in (1, 2, 3):
        cached()
        cached()
        assert len(calls) == count
        assert payments.increment("n") == 1
        assert cache.lock("job", renew=False).acquire(timeout=0)
        testing.reset(URL)
        payments.configure({"mode": "strong"})
        cache.namespace("single").configure({"replication_factor": 1})
        assert payments.increment("n") == 1
        assert cache.namespace("single").increment("n") == 1
        testing.reset(URL)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_an_open_async_client_survives_a_reset(cache, backend):
    async def main():
        async with dynacache.connect(URL) as client:
            for _ in range(3):
                assert await client.increment("n") == 1
                testing.reset(URL)

    anyio.run(main, backend=backend)


@pytest.mark.parametrize("change", [lambda: testing.reset(URL), lambda: testing.advance("2m", URL)])
def test_the_controls_empty_near_caches(cache, change):
    with dynacache.Client(URL, near_cache=dynacache.NearCache(30)) as near:
        near.set("k", 1, ttl=60)
        while not near.near_cache_statistics().hits:
            assert near.get("k") == 1
        change()
        assert near.get("k") is None


def test_advance_expires_keys_locks_and_idle_subscriptions(cache):
    with cache.listen("news") as messages:
        cache.set("short", 1, ttl="1h")
        cache.set("long", 1, ttl="3h")
        assert cache.lock("job", ttl=60, renew=False).acquire()
        testing.advance("2h", URL)
        assert cache.get_many(["short", "long"]) == {"long": 1}
        assert 3400 < cache.ttl("long") <= 3600
        assert cache.lock("job", renew=False).acquire(timeout=0)
        assert isinstance(messages.get(30), dynacache.EventsLost)
        while not cache.publish("news", "late"):
            messages.get(0.05)
        assert isinstance(messages.get(30), dynacache.Message)


@contextlib.contextmanager
def with_freezegun(moment):
    with freezegun.freeze_time(moment) as frozen:
        yield frozen.tick


@contextlib.contextmanager
def with_time_machine(moment):
    with time_machine.travel(moment, tick=False) as frozen:
        yield frozen.shift


@pytest.mark.parametrize("year", [1970, 2012, 2999])
@pytest.mark.parametrize("freeze", [with_freezegun, with_time_machine])
def test_ttls_follow_a_frozen_clock(cache, freeze, year):
    cache.set("kept", 1)
    with freeze(datetime.datetime(year, 1, 1, tzinfo=datetime.UTC)) as move:
        cache.set("k", 1, ttl=600)
        move(300)
        assert 200 < cache.ttl("k") <= 300.01
        move(301)
        assert cache.get("k") is None
        with dynacache.Client(f"memory://{freeze.__name__}{year}") as new, new.lock("job"):
            assert new.get_or_load("k", lambda: 1, tags=["t"]) == 1
            assert new.get("k") == 1
            new.invalidate_tag("t")
            assert new.get("k") is None
    assert cache.increment("kept") == 2
    cache.get_or_load("loaded", lambda: 1)
    assert cache.get("loaded") == 1


def test_timeouts_end_while_the_clock_is_frozen(cache):
    with freezegun.freeze_time("2012-01-01"), cache.lock("job"), cache.listen("news") as messages:
        assert not cache.lock("job").acquire(timeout=0.05)
        assert messages.get(0.05) is None


def test_an_exhausted_clock_restarts_the_node(cache, caplog):
    for _ in range(12):
        testing.advance("36500d", URL)
        cache.set("k", 1, ttl="1h")
        cache.hash("h").set("f", 1)
        assert cache.get("k") == 1
    assert "jumped by centuries" in caplog.text


def test_ttl_ignores_the_clock_of_the_client(cache):
    strong = cache.namespace("strong")
    strong.configure({"mode": "strong"})
    for each in (cache, strong):
        each.set("k", 1, ttl=600)
    with time_machine.travel(time.time() - 3600):
        with cache.atomic() as batch:
            batch.ttl("k")
        found = [cache.ttl("k"), cache.fetch("k").ttl, cache.ttl("k", level="all"), strong.ttl("k"), *batch.results]
    assert all(400 < each <= 600 for each in found), found


def test_a_forked_child_has_a_copy(cache):
    cache.set("n", 1)
    if not (child := os.fork()):
        try:
            os._exit(cache.increment("n", 6))
        finally:
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
    assert cache.increment("n") == 2


def test_django_backends_of_all_threads_share_the_node(cache):
    DynacacheCache(URL, {}).set("n", 0)
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda _: DynacacheCache(URL, {}).incr("n"), range(40)))
    assert DynacacheCache(URL, {}).get("n") == 40


def test_the_thread_exits_with_the_last_connection():
    before = set(threading.enumerate())
    with dynacache.Client("memory://brief"):
        [thread] = [each for each in set(threading.enumerate()) - before if each.name == "dynacache-memory"]
    thread.join(60)
    assert not thread.is_alive()


def test_a_bug_in_the_node_is_logged_and_the_node_restarts(cache, monkeypatch, caplog):
    def fail_once(*_):
        monkeypatch.undo()
        raise ZeroDivisionError

    monkeypatch.setattr(Node, "handle", fail_once)
    assert cache.get("k") is None
    assert "ZeroDivisionError" in caplog.text


PROGRAM = """
import gc, logging, signal, sys
from dynacache import Client
assert "dynacache.core.node" not in sys.modules

def settings():
    handlers = [signal.getsignal(each) for each in (signal.SIGINT, signal.SIGTERM)]
    return gc.get_threshold(), gc.get_freeze_count(), gc.isenabled(), handlers, list(logging.root.handlers)

events = set()
sys.addaudithook(lambda event, _: events.add(event))
before = settings()
cache = Client("memory://")
cache.set("k", 1)
assert settings() == before
assert not events & {"socket.bind", "socket.connect", "socket.getaddrinfo", "subprocess.Popen", "os.fork"}
assert not {"lupa", "trio", "opentelemetry"} & sys.modules.keys()
assert all(name.startswith("dynacache.server.in_process") for name in sys.modules if "dynacache.server." in name)
"""


def test_the_process_is_left_alone_and_exits_without_closing():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


class Order(pydantic.BaseModel):
    created: datetime.datetime
    due: datetime.date


def test_timestamps_have_the_same_keys_and_results_under_freezegun(cache):
    real = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)

    @cache.cached(strict=True, ttl=None, timeout=20)
    def order(created, kind) -> "Order | dict[str, datetime.date]":
        return kind(created=created, due=created.date())

    with freezegun.freeze_time(real):
        frozen = datetime.datetime.now(datetime.UTC)
        for kind in (Order, dict):
            for first, second in ((real, frozen), (frozen, real)):
                order.invalidate(first, kind)
                assert order(first, kind) == order(second, kind) == kind(created=real, due=real.date())
    assert order(real, Order).created == real
    assert order.statistics().loads == 4


def test_waiting_does_not_use_a_mocked_sleep(cache, monkeypatch):
    sleepers = []
    monkeypatch.setattr(time, "sleep", lambda _: sleepers.append(threading.current_thread()))
    with cache.lock("held"):
        assert not cache.lock("held").acquire(timeout=0.2)
    assert threading.current_thread() not in sleepers
