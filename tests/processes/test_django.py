"""The Django backend behaves as Django's own in-memory backend does."""

import asyncio
import collections
import inspect
import math
import random
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from decimal import Decimal
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
from asgiref.sync import async_to_sync
from django.core.cache.backends.base import BaseCache, CacheKeyWarning
from django.core.cache.backends.filebased import FileBasedCache
from django.core.cache.backends.locmem import LocMemCache
from django.core.exceptions import ImproperlyConfigured
from django.utils.functional import Promise, SimpleLazyObject, lazystr
from django.utils.safestring import mark_safe

import dynacache
from dynacache.common.encoding.values import VALUE_LIMIT_BYTES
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


@pytest.fixture
def runner():
    with asyncio.Runner() as made:
        yield made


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


def outcome(method, arguments, version, run=asyncio.run):
    try:
        result = method(*arguments, version=version)
        result = run(result) if asyncio.iscoroutine(result) else result
    except Exception as error:
        return type(error)
    return described(result)


def described(value):
    if isinstance(value, Promise):
        return Promise, str(value)
    if isinstance(value, dict):
        return type(value), {key: described(each) for key, each in value.items()}
    return type(value), repr(value)


@pytest.mark.slow
@pytest.mark.every_python
def test_random_calls_give_the_results_of_djangos_backend(cache):
    chance, model = random.Random(1), LocMemCache(uuid.uuid4().hex, {})
    for step in range(700):
        (name, *arguments), version = draw_call(chance)
        if name == "delete":
            model.get(arguments[0], version=version)  # that backend reports the deletion of an expired key
        expected = outcome(getattr(model, name), arguments, version)
        method = getattr(cache, f"a{name}" if step % 5 == 0 else name)
        assert outcome(method, arguments, version) == expected, (step, name, arguments, version)


class Serialized(dict):
    """Pickles as a plain dict, as the data of a REST framework serializer does."""

    def __reduce__(self):
        return dict, (dict(self),)


def refuse_to_load():
    raise LookupError


class Unloadable:
    def __reduce__(self):
        return refuse_to_load, ()


UNPICKLABLE = (threading.Lock(), [lambda: 1], (each for each in ()))
ODD_VALUES = [
    *(Serialized(a=1), {"page": Serialized(a=[1])}, lazystr("lazy"), {"a": lazystr("b")}, SimpleLazyObject(list)),
    *(mark_safe("<b>"), "\udc80", "é", bytearray(b"a"), frozenset([1]), [1], range(3), 1j, True, math.nan, math.inf),
    *(2**63 - 1, -(2**63), 2**64, Decimal("1.10"), datetime(2020, 1, 1, tzinfo=ZoneInfo("UTC")), timedelta(1)),
    *UNPICKLABLE,
]
ODD_DELTAS = [1, -1, 0, 0.5, True, 2**70, Decimal(1), timedelta(1), "a", None]
ODD_KEYS = ["", "a b\n", "é", "\udc80", b"bytes", 7, None, (1, 2), lazystr("lazy"), "k" * 2000]
ODD_TIMEOUTS = [100.5, False, -0.5, math.inf, timedelta(1)]


def calls_on(key, value, timeout=None, deltas=(1,)):
    reads = [("get", key), ("has_key", key), ("get_many", [key])]
    if not any(value is each for each in UNPICKLABLE):  # Django's backends raise, and this one returns it uncached
        yield from [("get_or_set", key, lambda: value, timeout), *reads, ("delete_many", [key])]
    yield from [("get_or_set", key, value, timeout), ("delete_many", [key]), ("add", key, value, timeout), *reads]
    yield from [("set_many", {key: value}, timeout), *reads, ("delete_many", [key])]
    for delta in deltas:
        yield from [("set", key, value, timeout), ("incr", key, delta), ("decr", key, delta), ("get", key)]
    yield from [
        ("set", key, value, None),
        ("touch", key, timeout),
        ("incr_version", key),
        ("decr_version", key),
        ("delete", key),
    ]


@pytest.mark.filterwarnings("ignore::django.core.cache.backends.base.CacheKeyWarning")
@pytest.mark.parametrize("prefix", ["", pytest.param("a", marks=pytest.mark.slow)])
def test_unusual_arguments_give_the_results_and_errors_of_djangos_backends(prefix, cache, tmp_path, runner):
    """Where Django's backends differ from each other, either is right."""
    models = [LocMemCache(uuid.uuid4().hex, {}), FileBasedCache(tmp_path, {})]
    scripts = [calls_on(f"value{at}", value) for at, value in enumerate(ODD_VALUES)]
    scripts += [calls_on(f"sum{at}", value, None, ODD_DELTAS) for at, value in enumerate([1, 1.5, "a", Decimal(2)])]
    scripts += [calls_on(key, 1) for key in ODD_KEYS]
    scripts += [calls_on(f"time{at}", 1, timeout) for at, timeout in enumerate(ODD_TIMEOUTS)]
    compared, differences = {"clear", "close"}, []
    for script in scripts:
        for name, *arguments in script:
            expected = [outcome(getattr(model, prefix + name), arguments, None, runner.run) for model in models]
            if (found := outcome(getattr(cache, prefix + name), arguments, None, runner.run)) not in expected:
                differences.append((name, arguments, found, expected))
            compared.add(name)
    assert not differences, "\n".join(map(repr, differences))
    assert compared == {name[1:] for name, _ in inspect.getmembers(BaseCache, inspect.iscoroutinefunction)}


def test_a_value_that_cannot_be_unpickled_raises_its_own_error(cache):
    cache.set("k", Unloadable())
    for read in (cache.get, cache.incr, lambda key: cache.get_many([key]), lambda key: cache.get_or_set(key, 1)):
        with pytest.raises(LookupError):
            read("k")
    assert cache.get_or_set("k", lambda: "reloaded") == cache.get("k") == "reloaded"


def test_other_sums_are_atomic_and_keep_the_timeout(cache):
    cache.set("price", Decimal(0), 1000)
    with ThreadPoolExecutor(4) as threads:
        assert sorted(threads.map(lambda _: cache.incr("price"), range(20))) == list(range(1, 21))
    assert 0 < cache.client.ttl(":1:price") <= 1001


def test_get_or_set_returns_a_value_that_cannot_be_stored(cache, caplog, monkeypatch):
    monkeypatch.setattr("dynacache.caching.django.loads._logged_types", set())
    for value in (*UNPICKLABLE, bytes(VALUE_LIMIT_BYTES + 1), Unloadable()):
        assert cache.get_or_set("k", lambda value=value: value) is value
        assert "k" not in cache
    assert "cannot pickle" in caplog.text


def test_async_writes_pickle_in_the_thread_of_the_request(cache):
    threads = []

    class Query:
        def __reduce__(self):
            threads.append(threading.get_ident())
            return list, ()

    async def view():
        await cache.aset("a", Query())
        await cache.aadd("b", Query())
        await cache.aset_many({"c": Query()})

    async_to_sync(view)()
    assert threads == [threading.get_ident()] * 3


def test_timeouts(cache):
    cache.set("default", 1)
    cache.set("text", 1, "100")
    assert 0 < cache.client.ttl(":1:text") <= 101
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


@pytest.mark.parametrize("written", ["written", None])
def test_get_or_set_returns_a_value_that_was_set_during_its_load(cache, written):
    assert cache.get_or_set("k", lambda: cache.set("k", written) or "loaded") == cache.get("k", "gone") == written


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


def test_a_memory_location_needs_no_cluster():
    backend = DynacacheCache(f"memory://{uuid.uuid4().hex}", {})
    with backend.client:
        backend.set("k", Point(1, 2))
        assert backend.get_or_set("k", pytest.fail) == Point(1, 2)
        backend.clear()
        assert "k" not in backend


@pytest.fixture
def nowhere():
    location = f"dynacache://{HOST}:{free_ports(1)[0]}/{uuid.uuid4().hex}?fail_fast=true"
    with DynacacheCache(location, {}).client:
        yield location


@pytest.mark.parametrize("prefix", ["", "a"])
def test_an_ignored_outage_is_a_miss(nowhere, prefix, caplog):
    backend = DynacacheCache(nowhere, {"OPTIONS": {"IGNORE_EXCEPTIONS": True}})
    results = {"get_or_set": 7, "get_many": {}}
    for name, *arguments in calls_on("k", 7):
        assert outcome(getattr(backend, prefix + name), arguments, None) == described(results.get(name)), name
    assert (backend.get("k", default=3), backend.clear(), "k" in backend) == (3, None, False)
    assert "ignored" not in caplog.text
    with pytest.raises(TypeError, match="pickle"):
        backend.set("k", threading.Lock())


@pytest.mark.parametrize("prefix", ["DYNACACHE", "DJANGO_REDIS"])
def test_global_settings_ignore_and_log_an_outage(nowhere, prefix, monkeypatch, caplog):
    given = {"IGNORE_EXCEPTIONS": True, "LOG_IGNORED_EXCEPTIONS": True, "LOGGER": "site.cache"}
    settings = SimpleNamespace(configured=True, **{f"{prefix}_{name}": value for name, value in given.items()})
    monkeypatch.setattr("dynacache.contrib.django.settings", settings)
    assert DynacacheCache(nowhere, {}).get("k") is None
    assert [each.exc_info[0] for each in caplog.records if each.name == "site.cache"] == [dynacache.UnavailableError]
    with pytest.raises(dynacache.UnavailableError):
        DynacacheCache(nowhere, {"OPTIONS": {"IGNORE_EXCEPTIONS": "false"}}).get("k")


@pytest.mark.slow
def test_a_lone_node_can_remove_what_it_serves(nodes):
    survivor, *others = nodes.found(free_ports(3))
    strict, ignoring = (
        DynacacheCache(f"{HOST}:{survivor.port}", {"OPTIONS": {"timeout": 60, "IGNORE_EXCEPTIONS": ignores}})
        for ignores in (False, True)
    )
    with strict.client:
        strict.client.set_many({strict.make_key(key): "old" for key in "abcd"}, level="all")
        for node in others:
            node.popen.kill()
            node.popen.wait()
        strict.delete("a")
        strict.delete_many(["b"])
        ignoring.set("c", "new")
        assert strict.get_many("abcd") == {"c": "new", "d": "old"}
        strict.clear()
        assert strict.get_many("abcd") == {}


def test_an_outage_is_not_silent(nowhere):
    backend = DynacacheCache(nowhere, {})
    with pytest.raises(dynacache.UnavailableError):
        backend.set_many({"a": 1})
    assert backend.get_or_set("a", lambda: 2) == 2


@pytest.mark.parametrize(("location", "options"), [("host:port", {}), ("", {"timeout": -1}), ("", {"colour": 1})])
def test_bad_settings(location, options):
    with pytest.raises(ImproperlyConfigured, match="dynacache: "):
        DynacacheCache(location, {"OPTIONS": options})
