"""Different calls never share a result, calls without a key still work, and correct keys stay as they were."""

import asyncio
import collections
import dataclasses
import functools
import logging
import time
import types
import uuid

import attrs
import pydantic
import pytest
from django.utils import functional as django
from werkzeug import utils as werkzeug

from dynacache import Client, InvalidRequest, connect
from dynacache.caching.keys.call_keys import KeyMaker
from dynacache.caching.keys.descriptions import describe
from sim.cluster import SimulatedCluster


@pytest.fixture(scope="module")
def client():
    return SimulatedCluster.start(1, nodes=1).client()


@pytest.fixture
def cache(client):
    return client.namespace(uuid.uuid4().hex)


class Database:
    pass


class Filters(dict):
    pass


class MultiDict(dict):
    def items(self):
        return [(name, values[0]) for name, values in super().items()]


class Preview(list):
    def __iter__(self):
        return iter(self[:1])


class Name(str):
    __slots__ = ()


Pair = collections.namedtuple("Pair", "a b")


@pytest.mark.parametrize("key", [None, "k:{value}"])
def test_what_a_subclass_holds_counts_even_if_it_shows_less(cache, key):
    @cache.cached(key=key)
    def show(value):
        return repr(value)

    values = [MultiDict(color=["red"]), MultiDict(color=["red", "blue"]), Preview([1]), Preview([1, 2])] * 2
    assert list(map(show, values)) == list(map(repr, values))
    assert show.statistics().uncacheable == 0


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (Filters(a=[1]), __name__ + ".Filters{'a':[1]}{}"),
        (Name("a"), __name__ + ".Name(\"'a'\"){}"),
        (Pair(1, 2), __name__ + ".Pair(1,2){}"),
        (frozenset({2, 1}), "builtins.frozenset<1,2>{}"),
        (collections.Counter("aa"), "collections.Counter{'a':2}{}"),
        (collections.OrderedDict(b=1, a=2), "collections.OrderedDict{'b':1,'a':2}{}"),
        (collections.defaultdict(int), "collections.defaultdict{}{'default_factory':builtins.int}"),
    ],
)
def test_descriptions_of_release_0_3_are_kept(value, text):
    assert describe(value) == text


def logged(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        logging.getLogger(__name__).debug(function.__name__)
        return function(*args, **kwargs)

    return wrapper


def awaited(function):
    @functools.wraps(function)
    async def wrapper(first, *args, **kwargs):
        return await function(first, *args, **kwargs)

    return wrapper


def spelled_out(function):
    return functools.wraps(function)(lambda db, page=1: function(db, page))


def indirect(function):
    return functools.wraps(function)(lambda *args, **kwargs: functools.partial(function, *args, **kwargs)())


def articles(db, page=1, size=10):
    return page, size


def annotated(db: str, page: int = 1, size: int = 10):
    pass


@pytest.mark.parametrize(
    ("function", "args", "kwargs"),
    [
        *[(wrap(articles), ("main", 1), {}) for wrap in (logged, awaited, spelled_out, functools.cache)],
        (indirect(articles), (Database(), 1), {}),
        (indirect(articles), ("main", 1, 10), {}),
        (indirect(articles), ("main",), {"page": 1}),
        (indirect(annotated), ("main", 1), {}),
    ],
)
def test_keys_of_release_0_3_are_kept_behind_a_decorator_that_supplies_nothing(function, args, kwargs):
    assert KeyMaker(function, None, (), "db").key(args, kwargs) == f"{__name__}.{function.__name__}(1,10)"


def supplying(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(Database(), *args, **kwargs))


def prepending(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        args = (Database(), *args)
        return function(*args, **kwargs)

    return wrapper


def in_transaction(function, *args, **kwargs):
    return function(Database(), *args, **kwargs)


def delegating(function):
    return functools.wraps(function)(lambda *args, **kwargs: in_transaction(function, *args, **kwargs))


@pytest.mark.parametrize("options", [{"ignore": "db"}, {"key": "k:{page}:{size}"}, {}])
@pytest.mark.parametrize("wrap", [supplying, prepending, delegating, lambda function: logged(supplying(function))])
def test_arguments_that_a_decorator_shifts_are_not_dropped(cache, wrap, options):
    plain = wrap(articles)
    function = cache.cached(**options)(plain)
    for args in [(), (1,), (2,), ("3",), (None,), (2, 1), (2, 10), (3, 1)] * 2:
        assert function(*args) == plain(*args)


def test_an_object_that_a_decorator_shifts_is_not_dropped(cache):
    @cache.cached(ignore="db")
    @supplying
    def greeting(db, user=None):
        return user.name

    assert [greeting(types.SimpleNamespace(name=name)) for name in "ab"] == ["a", "b"]


def test_named_arguments_are_cached_behind_a_decorator_that_supplies_one(cache):
    function = cache.cached(ignore="db")(supplying(articles))
    assert function(page=2) == cache.get(function.key(page=2)) == (2, 10)


def test_a_subclass_behind_an_ignored_self_has_its_own_results_and_shares_invalidations(cache):
    rows = {}

    class Users:
        @cache.cached(ignore=["self", "rows"])
        def count(self, day=1):
            return rows[type(self)]

        @classmethod
        @cache.cached(ignore="cls")
        def name(cls):
            return cls.__name__

    class Admins(Users):
        pass

    assert [Users.name(), Admins.name()] == ["Users", "Admins"]
    assert Users().count.key() == f"{__name__}.{Users.__qualname__}.count(1)"
    removals = [Users.count.invalidate, Users().count.invalidate, Admins().count.invalidate, Users.count.invalidate_all]
    for number, remove in enumerate([*removals, Users.count.invalidate], 1):
        rows.update({Users: number, Admins: -number})
        assert [Users().count(), Admins().count()] == [number, -number]
        rows.clear()
        assert [Users().count(), Admins().count()] == [number, -number]
        remove()


def same(value):
    return value


async def same_later(value):
    return value


@pytest.mark.parametrize(
    ("options", "value", "error", "cause"),
    [
        ({}, Database(), InvalidRequest, "Database"),
        ({}, time.gmtime(0), InvalidRequest, "struct_time"),
        ({"key": "{value}"}, "", InvalidRequest, "got 0"),
        ({"key": "user:{value.id}"}, None, AttributeError, "'id'"),
        ({"tags": ["user:{value[id]}"]}, {}, KeyError, "'id'"),
    ],
)
def test_a_call_without_a_key_runs_uncached_unless_it_is_strict(caplog, options, value, error, cause):
    with Client("memory://", lazy=True) as cache:
        function = cache.cached(**options)(same)
        assert function(value) is function(value) is value
        assert function.statistics().uncacheable == 2
        (message,) = caplog.messages
        assert cause in message
        with pytest.raises(error, match=cause):
            cache.cached(strict=True, **options)(same)(value)


def test_an_async_call_without_a_key_runs_and_its_invalidation_drops_everything(caplog):
    async def main():
        cache = connect("memory://", lazy=True)
        function = cache.cached(same_later)
        assert isinstance(await function(Database()), Database)
        await function.invalidate(Database())
        await cache.aclose()

    asyncio.run(main())
    assert "drops all its results" in caplog.messages[1]


@pytest.mark.parametrize("lazy", [functools.cached_property, django.cached_property, werkzeug.cached_property])
@pytest.mark.parametrize("base", [dataclasses.dataclass(frozen=True), attrs.define(slots=False)])
def test_reading_a_cached_property_does_not_change_the_key(cache, lazy, base):
    @base
    class Product:
        name: str

        @lazy
        def slug(self):
            return self.name.lower()

    @cache.cached(strict=True)
    def page(product):
        return product.slug

    product = Product("Tea")
    assert [page(product), page(product), page(Product("Tea")), page(Product("Rice"))] == ["tea"] * 3 + ["rice"]
    page.invalidate(product)
    page(Product("Tea"))
    assert page.statistics().loads == 3


def test_a_cached_property_of_a_model_is_left_out():
    class Product(pydantic.BaseModel):
        name: str

        @pydantic.computed_field
        @functools.cached_property
        def slug(self) -> str:
            return self.name.lower()

    product = Product(name="Tea")
    before = describe(product)
    assert product.model_dump()["slug"] == "tea"
    assert describe(product) == before


def test_a_cached_property_that_its_class_assigns_stays_in_the_key(cache):
    class Report:
        tenant = functools.cached_property(lambda self: "public")

        def __init__(self, tenant):
            if tenant:
                self.tenant = tenant

        @cache.cached
        def title(self):
            return self.tenant

    assert [Report(each).title() for each in ("north", "south", "")] == ["north", "south", "public"]
