"""``cache.cached`` makes its keys and tags as Django's backend does."""

import asyncio
import contextvars
import hashlib
import uuid

import pytest

from dynacache.contrib.django import DynacacheCache

OPTIONS = {"ttl": "1h", "timeout": 60}
TENANT = contextvars.ContextVar("tenant", default="north")


def hashed(key, prefix, version):
    return hashlib.sha256(f"{TENANT.get()}:{key}".encode()).hexdigest()


def double(text):
    return 2 * text


@pytest.fixture
def backend():
    url = f"memory://django-functions/{uuid.uuid4().hex}?timeout=60s"
    yield lambda **params: DynacacheCache(url, params)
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


def test_an_async_function_follows_a_context_variable(backend):
    @backend(KEY_FUNCTION=hashed).cached(**OPTIONS)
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
