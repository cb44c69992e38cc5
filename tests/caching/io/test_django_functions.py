"""``cache.cached`` makes its keys and tags as Django's backend does."""

import asyncio
import contextvars
import hashlib
import threading
import uuid

import pytest
import trio
from django.core.exceptions import ImproperlyConfigured, SynchronousOnlyOperation
from django.db.models import Manager, QuerySet
from django.utils.functional import Promise, lazystr

from dynacache import InvalidRequest, testing
from dynacache.contrib.django import DynacacheCache

OPTIONS = {"ttl": "1h", "timeout": 60}
PURE = {"PURE_KEY_FUNCTION": True}
TENANT = contextvars.ContextVar("tenant", default="north")


def hashed(key, prefix, version):
    return hashlib.sha256(f"{TENANT.get()}:{key}".encode()).hexdigest()


def double(text):
    return 2 * text


class OwnKeys(DynacacheCache):
    def make_key(self, key, version=None):
        return hashed(key, "", version)


class SerializerData(dict):
    """Like ``serializer.data`` of Django REST framework, it is pickled as a plain dict."""

    def __reduce__(self):
        return dict, (dict(self),)


def in_loop(function, *arguments):
    async def view():
        return function(*arguments)

    return asyncio.run(view())


@pytest.fixture
def backend():
    url = f"memory://django-functions/{uuid.uuid4().hex}?timeout=60s"
    yield lambda kind=DynacacheCache, **params: kind(url, params)
    DynacacheCache(url, {}).client.close()


@pytest.mark.parametrize("params", [{"KEY_PREFIX": "[a]*"}, {"VERSION": 2}, {"KEY_FUNCTION": hashed}])
def test_each_setting_keeps_results_and_invalidations_apart(backend, params):
    plain, other = (each.cached(tags=["all"], **OPTIONS)(double) for each in (backend(), backend(**params)))
    for remove in (
        lambda: other.invalidate("a"),
        other.invalidate_all,
        lambda: backend(**params).invalidate_tag("all"),
    ):
        assert plain("a") == other("a") == other("a")
        remove()
    other("a")
    assert [plain.statistics().loads, other.statistics().loads] == [1, 4]


@pytest.mark.filterwarnings("ignore:Cache key")
@pytest.mark.parametrize("text", ["a", "é" * 900])
def test_a_template_names_a_key_of_the_backend(backend, text):
    cache = backend(KEY_PREFIX="site")
    cached = cache.cached(key="text:{text}", tags=["{text}"], **OPTIONS)(double)
    for remove in (cached.invalidate, cache.invalidate_tag):
        assert cached(text) == cache.get(f"text:{text}")
        remove(text)
        assert not cache.has_key(f"text:{text}")


@pytest.mark.parametrize("params", [{"KEY_FUNCTION": hashed}, {"kind": OwnKeys}])
def test_a_call_in_an_event_loop_runs_uncached_with_one_warning(backend, params, caplog):
    async def under_trio():
        return cached("b")

    cache = backend(**params)
    cached = cache.cached(strict=True, **OPTIONS)(double)
    assert [cached("a"), in_loop(cached, "a"), trio.run(under_trio)] == ["aa", "aa", "bb"]
    assert in_loop(cached.many, ["a"], lambda missing: {"a": "loaded"}) == {"a": "loaded"}
    assert [cached.statistics().uncacheable, len(list(cache.client.scan()))] == [3, 1]
    [warning] = caplog.records
    assert warning.levelname == "WARNING"
    assert all(word in warning.message for word in ("double", "sync_to_async", "PURE_KEY_FUNCTION"))


@pytest.mark.parametrize("key", [None, "text:{text}"])
@pytest.mark.parametrize("operation", ["invalidate", "invalidate_all", "refresh", "key", "invalidate_tag"])
def test_an_invalidation_in_an_event_loop_is_refused(backend, operation, key):
    cache = backend(KEY_FUNCTION=hashed)
    cached = cache.cached(key=None if operation == "invalidate_all" else key, tags=["{text}"], **OPTIONS)(double)
    remove = getattr(cache if operation == "invalidate_tag" else cached, operation)
    cached("a")
    with pytest.raises(SynchronousOnlyOperation, match=r"sync_to_async.*PURE_KEY_FUNCTION"):
        in_loop(remove, *([] if operation == "invalidate_all" else ["a"]))
    assert cache.client.exists(cached.key("a"))


def test_an_async_function_stores_nothing_under_a_key_that_was_made_before_its_loop(backend):
    cache = backend(KEY_FUNCTION=hashed)

    @cache.cached(key="name:{number}", **OPTIONS)
    async def name(number):
        return "public"

    with pytest.raises(SynchronousOnlyOperation):
        asyncio.run(name.refresh(1))
    assert asyncio.run(name.many([2], lambda missing: {2: "public"})) == {2: "public"}
    assert list(cache.client.scan()) == []


def test_the_clients_decorator_is_refused_where_tenants_would_share_its_results(backend):
    with pytest.raises(InvalidRequest, match=r"use cache\.cached"):
        backend(KEY_FUNCTION=hashed).client.cached(**OPTIONS)(double)
    assert backend().cached(**OPTIONS)(double)("a") == "aa"
    assert backend(KEY_FUNCTION=hashed, OPTIONS=PURE | {"lazy": False}).client.cached(**OPTIONS)(double)("a") == "aa"


def test_a_value_that_cannot_be_stored_is_logged_without_its_key(backend, caplog):
    class Unpicklable:
        pass

    backend().get_or_set("session:" + (cookie := uuid.uuid4().hex), Unpicklable)
    assert "Unpicklable is not cached" in caplog.text
    assert cookie not in caplog.text


@pytest.mark.parametrize("params", [{"KEY_PREFIX": "site"}, {"KEY_FUNCTION": hashed, "OPTIONS": PURE}])
def test_keys_that_do_not_depend_on_the_thread_work_in_loops_and_in_the_background(backend, params, caplog):
    cache = backend(**params)
    has_refreshed = threading.Event()

    @cache.cached(key="thread", tags=["all"], stale_while_revalidate="1h", background=True, **OPTIONS)
    def thread():
        if threading.current_thread() is not caller:
            has_refreshed.set()

    caller = threading.current_thread()
    for remove in (thread.invalidate, lambda: cache.invalidate_tag("all")):
        in_loop(thread)
        assert cache.has_key("thread")
        in_loop(remove)
        assert not cache.has_key("thread")
    thread()
    testing.advance(4000, "memory://django-functions")
    thread()
    assert has_refreshed.wait(60)
    assert "KEY_FUNCTION" not in caplog.text


def test_a_bad_value_of_the_option_is_refused(backend):
    with pytest.raises(ImproperlyConfigured, match="PURE_KEY_FUNCTION"):
        backend(OPTIONS={"PURE_KEY_FUNCTION": "maybe"})


@pytest.mark.parametrize("tag", ["product:7", b"\xff", "é" * 900])
def test_with_default_keys_the_backend_and_the_client_share_tags(backend, tag):
    cache = backend()
    cached = cache.cached(tags=lambda text: [tag], **OPTIONS)(double)
    of_client = cache.client.cached(tags=lambda text: [tag], **OPTIONS)(double)
    for invalidate_tag in (cache.invalidate_tag, cache.client.invalidate_tag):
        assert cached("a") == of_client("a")
        assert len(list(cache.client.scan())) == 2
        assert invalidate_tag(tag) is True
        assert list(cache.client.scan()) == []


def test_the_backend_takes_several_tags(backend):
    cache = backend(KEY_PREFIX="site")
    cached = cache.cached(tags=["{text}"], **OPTIONS)(double)
    list(map(cached, "abcde"))
    assert cache.invalidate_tag(("a", "b")) is cache.invalidate_tag(["c", "d"], version=1) is True
    assert list(cache.client.scan()) == [cached.key("e").encode()]
    with pytest.raises(InvalidRequest, match="as a list"):
        cache.invalidate_tag("e", "f")


def test_tags_reach_results_and_processes_of_0_8_0(backend):
    """That release knows only the scoped tag."""
    cache = backend()
    cached = cache.cached(tags=["all"], **OPTIONS)(double)
    cached("a")
    cache.client.invalidate_tag(":1:all")
    assert not cache.client.exists(cached.key("a"))
    cache.client.set(cached.key("a"), "aa", tags=[":1:all"])
    cache.invalidate_tag("all")
    assert not cache.client.exists(cached.key("a"))


@pytest.mark.parametrize("count", [30, 31, 61])
def test_bare_tags_take_only_the_room_that_is_left(backend, count):
    cache = backend()
    tags = [f"tag:{number}" for number in range(count)]
    cached = cache.cached(tags=tags, stale_if_error="1h", strict=True, **OPTIONS)(double)
    cached("a")
    stored = {each.decode() for each in cache.client.fetch(cached.key("a")).tags}
    assert stored >= {f":1:{tag}" for tag in tags}
    assert stored & set(tags) == set(tags[: 61 - count])


@pytest.mark.parametrize("params", [{"KEY_PREFIX": "site"}, {"VERSION": 2}, {"KEY_FUNCTION": hashed, "OPTIONS": PURE}])
def test_other_keys_have_no_bare_tags(backend, params):
    cache = backend(**params)
    cached = cache.cached(tags=["all"], **OPTIONS)(double)
    cached("a")
    cache.client.invalidate_tag("all")
    cache.client.set("page", 1, tags=["all"])
    assert cache.client.exists(cached.key("a"))
    cache.invalidate_tag("all")
    assert list(cache.client.scan()) == [b"page"]


@pytest.mark.parametrize("value", [SerializerData(name="tea"), [{"label": lazystr("Home")}], "file-\udcff"])
def test_a_function_stores_what_get_or_set_stores(backend, value):
    cache = backend()
    cached = cache.cached(key="result", strict=True, **OPTIONS)(lambda: value)
    assert cached() == cached() == cache.get_or_set("plain", lambda: value)
    assert cached.statistics().hits == 1


def test_a_lazy_text_stays_lazy(backend):
    cached = backend().cached(key="label", strict=True, **OPTIONS)(lambda: lazystr("Home"))
    assert [isinstance(cached(), Promise) for _ in range(2)] == [True, True]


def test_a_result_that_cannot_be_pickled_gets_no_advice_to_use_pickle(backend):
    @backend().cached(strict=True, **OPTIONS)
    def lock() -> list[int]:
        return [threading.Lock()]

    with pytest.raises(InvalidRequest, match="cannot pickle") as refusal:
        lock()
    assert "serializer=" not in str(refusal.value)


def test_a_manager_has_the_cached_methods_of_its_query_set(backend):
    prices = {"tea": 3}

    class Products(QuerySet):
        @backend().cached(key="price:{name}", **OPTIONS)
        def price(self, name):
            return prices[name]

    for manager in (Products.as_manager(), Manager.from_queryset(Products)()):
        for invalidate in (
            lambda m: m.price.invalidate(name="tea"),
            lambda m: m.price.invalidate("tea"),
            lambda m: m.all().price.invalidate("tea"),
        ):
            old = manager.price("tea")
            prices["tea"] += 1
            assert manager.price("tea") == old
            invalidate(manager)
            assert manager.price("tea") == prices["tea"]


def test_a_trusted_key_function_can_follow_a_context_variable(backend):
    @backend(KEY_FUNCTION=hashed, OPTIONS=PURE).cached(**OPTIONS)
    async def tenant():
        return TENANT.get()

    async def visit():
        for name in ["north", "south"] * 2:
            TENANT.set(name)
            assert await tenant() == name

    asyncio.run(visit())
    assert tenant.statistics().hits == 2


@pytest.mark.parametrize("name", ["a*", "a?", "a[b]", "a\\b"])
@pytest.mark.parametrize("layout", ["{tenant}:{prefix}:{key}", "{prefix}:{key}:{tenant}"])
def test_a_pattern_reaches_only_its_own_tenant(backend, name, layout):
    def cache_of(tenant):
        def make_key(key, prefix, version):
            return layout.format(tenant=tenant, prefix=prefix, key=key.lower())

        return backend(KEY_FUNCTION=make_key, KEY_PREFIX="[site]")

    ours, theirs = cache_of(name), cache_of("ab")
    values = {"job:1": 1, "job:2": 2, "job:*": 3, "job:33": 4, "user:1": 5}
    ours.set_many(values)
    theirs.set_many(values)
    assert len(ours.keys("JOB:?")) == 3
    assert [ours.delete_pattern(each) for each in ("job:1", "job:\\*", "job:[0-9]", "J?B:*")] == [1, 1, 1, 1]
    assert ours.get_many(values) == {"user:1": 5}
    assert theirs.get_many(values) == values


def test_djangos_switch_for_notebooks_lets_an_event_loop_cache_and_invalidate(backend, monkeypatch):
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "true")
    cache = backend(KEY_FUNCTION=hashed)
    cached = cache.cached(tags=["{text}"], **OPTIONS)(double)
    for remove in (cached.invalidate, cache.invalidate_tag):
        assert in_loop(cached, "a") == "aa"
        assert cache.client.exists(cached.key("a"))
        in_loop(remove, "a")
        assert not cache.client.exists(cached.key("a"))
