"""Code that works without the cache still works with it."""

import asyncio
import copy
import functools
import inspect
import pickle
import weakref
from unittest import mock

import pytest

import dynacache


class Shop:
    def sales(self, day):
        return day


@pytest.fixture
def cache():
    with dynacache.Client("memory://transparency") as client:
        yield client


def test_a_cached_method_binds_like_a_real_one(cache, monkeypatch):
    monkeypatch.setattr(Shop, "sales", cache.cached(ttl=60, key="sales:{day}")(Shop.sales))
    Shop.sales.alters_data = True
    shop = Shop()
    assert shop.sales.alters_data
    assert list(inspect.signature(shop.sales).parameters) == ["day"]
    assert inspect.getfullargspec(Shop.sales).varargs == "args"
    assert mock.create_autospec(Shop)().sales(day=1)
    assert len({shop.sales, shop.sales, Shop().sales}) == 2
    assert weakref.WeakMethod(shop.sales)()(1) == 1  # as signals hold their receivers
    assert pickle.loads(pickle.dumps(shop.sales))(2) == copy.deepcopy(shop.sales)(2) == 2


def test_an_async_function_behind_a_plain_wrapper_is_awaited_by_its_caller(cache):
    async def double(number):
        return 2 * number

    cached = cache.cached(ttl=60, key="double:{number}")(functools.wraps(double)(lambda *args: double(*args)))
    assert [asyncio.run(cached(2)) for _ in range(2)] == [4, 4]
    assert cached.statistics().uncacheable == 2


def test_a_long_key_is_cached_and_invalidated(cache):
    key = "search:" + "x" * 5_000
    assert [cache.get_or_load(key, lambda: 1), cache.get_or_load(key, lambda: 2)] == [1, 1]
    assert cache.get_or_load(key + "y", lambda: 3) == 3
    cache.invalidate(key)
    assert cache.get_or_load(key, lambda: 4) == 4


def test_the_hashed_key_of_a_function_can_be_invalidated(cache):
    search = cache.cached(ttl=60, key="find:{text}")(lambda text: len(text))
    assert search("x" * 5_000) == 5_000
    assert cache.invalidate(search.key("x" * 5_000))
    assert not cache.exists(search.key("x" * 5_000))
