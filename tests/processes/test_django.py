"""The Django backend behaves as Django's own in-memory backend does."""

import asyncio
import collections
import random
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
from django.core.cache.backends.base import CacheKeyWarning
from django.core.cache.backends.locmem import LocMemCache
from django.core.exceptions import ImproperlyConfigured

import dynacache
from dynacache.contrib.django import DynacacheCache
from tests.processes.nodes import HOST, free_ports, until

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("patterns")]
Point = collections.namedtuple("Point", "x y")
VALUES = [0, -1, 7, 1.5, None, "", "text", b"\xff", (1, [2]), Point(1, 2), {"a": {1}}]


@pytest.fixture
def params():
    return {"OPTIONS": {"NAMESPACE": uuid.uuid4().hex, "timeout": 60, "read_level": "quorum"}}


@pytest.fixture
def cache(servers, params):
    backend = DynacacheCache(servers, params)
    yield backend
    backend.client.close()


def draw_call(chance):
    key, other = chance.choice("abc"), chance.choice("abc")
    value, timeout = chance.choice(VALUES), chance.choice([None, 0, -1, 1000, 10**12])
    calls = [
        *[(name, key) for name in ("get", "has_key", "delete", "incr", "decr", "incr_version", "decr_version")],
        *[(name, key, value, timeout) for name in ("set", "set", "add", "get_or_set")],
        ("get", key, "default"),
        ("get_or_set", key, lambda: value, timeout),
        ("touch", key, timeout),
        ("incr", key, 10),
        ("get_many", [key, other]),
        ("set_many", {key: value, other: 3}, timeout),
        ("delete_many", [key, other]),
        *[(name, argument) for name, argument in (("get_many", []), ("set_many", {}), ("delete_many", []))],
    ]
    return chance.choice(calls), chance.choice([None, 2])


def outcome(method, arguments, version):
    try:
        result = method(*arguments, version=version)
        result = asyncio.run(result) if asyncio.iscoroutine(result) else result
    except (TypeError, ValueError) as error:
        return type(error)
    return type(result), result


def test_random_calls_give_the_results_of_djangos_backend(cache):
    chance, model = random.Random(1), LocMemCache(uuid.uuid4().hex, {})
    for step in range(700):
        (name, *arguments), version = draw_call(chance)
        if name == "delete":
            model.get(arguments[0], version=version)  # that backend reports the deletion of an expired key
        expected = outcome(getattr(model, name), arguments, version)
        method = getattr(cache, f"a{name}" if step % 5 == 0 else name)
        assert outcome(method, arguments, version) == expected, (step, name, arguments, version)


def test_timeouts(cache):
    cache.set("default", 1)
    cache.set("short", 1, 0.05)
    cache.incr("default")
    assert 0 < cache.client.ttl(":1:default") <= 301
    assert cache.touch("default", None)
    assert cache.client.ttl(":1:default") is None
    until(lambda: "short" not in cache, 60, "the key expires")


def test_threads_share_a_client_and_lose_no_increment(cache, servers, params):
    cache.set("count", 0)
    with ThreadPoolExecutor(8) as threads:
        backends = list(threads.map(lambda _: DynacacheCache(servers, params), range(40)))
        assert sorted(threads.map(lambda backend: backend.incr("count"), backends)) == list(range(1, 41))
    backends[0].close()
    assert {backend.client for backend in backends} == {cache.client}
    assert cache.get("count") == 40


def test_a_key_that_vanishes_during_incr_is_not_created(cache, monkeypatch):
    monkeypatch.setattr(cache.client, "fetch", lambda key: dynacache.Fetched(5, True))
    with pytest.raises(ValueError, match="not found"):
        cache.incr("gone")
    until(lambda: cache.get("gone") is None, 60, "the key expires")


def test_get_or_set_stores_no_overtaken_result(cache):
    assert cache.get_or_set("k", lambda: cache.delete("k") or threading.get_ident()) == threading.get_ident()
    assert "k" not in cache


def test_long_keys_stay_apart(cache):
    first, second = "k" * 2000 + "1", "k" * 2000 + "2"
    with pytest.warns(CacheKeyWarning):
        cache.set_many({first: 1, second: 2})
    with pytest.warns(CacheKeyWarning):
        assert cache.get_many([first, second]) == {first: 1, second: 2}


def test_clear_spares_other_namespaces(servers):
    backend = DynacacheCache(";".join(servers), {"KEY_PREFIX": "site", "OPTIONS": {"MAX_ENTRIES": 5, "timeout": 60}})
    with backend.client as client:
        backend.set("k", 1)
        client.namespace("spared").set("site:1:k", 2)
        assert client.namespace("django").get("site:1:k") == 1
        backend.clear()
        assert (backend.get("k"), client.namespace("spared").get("site:1:k")) == (None, 2)


def test_an_outage_is_not_silent():
    backend = DynacacheCache(f"dynacache://{HOST}:{free_ports(1)[0]}/pages?fail_fast=true", {})
    with pytest.raises(dynacache.UnavailableError):
        backend.set_many({"a": 1})
    assert backend.get_or_set("a", lambda: 2) == 2


@pytest.mark.parametrize(("location", "options"), [("host:port", {}), ("", {"timeout": -1}), ("", {"colour": 1})])
def test_bad_settings(location, options):
    with pytest.raises(ImproperlyConfigured, match="dynacache: "):
        DynacacheCache(location, {"OPTIONS": options})
