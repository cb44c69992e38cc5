"""Cached functions of one name, and what their invalidations remove."""

import asyncio
import functools
import importlib
import itertools
import sys
import threading
import typing
import uuid
from unittest import mock

import pytest

from dynacache import Client, InvalidRequest, connect, testing
from sim.cluster import SimulatedCluster


@pytest.fixture(scope="module")
def cluster():
    return SimulatedCluster.start(1, nodes=1)


@pytest.fixture
def cache(cluster):
    return cluster.client().namespace(uuid.uuid4().hex)


@pytest.fixture
def count():
    return itertools.count(1).__next__


def capturing(captured):
    def read(number):
        return captured, number

    return read


def logged(function):
    def call(*args):
        return function(*args)

    return call


def scaled(factor, function):
    return functools.wraps(function)(lambda *args: factor * function(*args))


def user(number):
    return number


def order(number):
    return -number


class Table:
    def __init__(self, name):
        self.name = name

    def read(self):
        pass


@pytest.mark.parametrize(
    ("make", "first", "second"),
    [
        (capturing, lambda: 1, lambda: 2),
        (capturing, functools.cache(user), functools.cache(order)),
        (logged, user, order),
        (lambda factor: scaled(factor, user), 2, 3),
    ],
)
def test_a_different_function_of_the_same_name_is_refused(cache, make, first, second):
    cache.cached(make(first))
    cache.cached(make(first))
    with pytest.raises(InvalidRequest, match=r"also named .* key="):
        cache.cached(make(second))
    cache.cached(key="its own")(make(second))
    cache.namespace("another").cached(make(second))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("user", "order"),
        ({"table": "user"}, {"table": "order"}),
        (Table, int),
        (Table("user").read, Table("order").read),
        (functools.partial(user, 1), functools.partial(user, 2)),
        (capturing("user"), capturing("order")),
    ],
)
def test_functions_of_the_same_name_with_other_data_have_their_own_results(cache, first, second):
    def showing(value):
        def show(number):
            return repr(value)

        return show

    plain = [showing(first), showing(second)]
    functions = [cache.cached(each) for each in plain]
    assert [each(7) for each in functions * 2] == [each(7) for each in plain * 2]
    assert [each.statistics().hits for each in functions] == [1, 1]


def test_a_reset_frees_the_names_of_its_own_node():
    with Client("memory://reset") as cache, Client("memory://kept") as other:
        cache.cached(logged(user))
        other.cached(logged(user))
        testing.reset("memory://reset")
        assert cache.cached(logged(order))(7) == -7
        with pytest.raises(InvalidRequest, match="also named"):
            other.cached(logged(order))


def test_open_clients_of_one_cluster_see_each_others_functions():
    one, two = "127.0.0.1:1", "127.0.0.1:2"  # decorating does not connect
    with Client([one, two], lazy=True) as first, Client("127.0.0.1:3", lazy=True) as elsewhere:
        first.cached(logged(user))
        elsewhere.cached(logged(order))
        second = connect(two, lazy=True)
        with pytest.raises(InvalidRequest, match="differs in function"):
            second.cached(logged(order))
    second.cached(logged(order))
    asyncio.run(second.aclose())
    with Client(two, lazy=True) as third:
        third.cached(logged(user))


def test_an_application_factory_can_run_again(cache):
    loaded = mock.Mock()

    def create_app(default):
        connection, calls, own = threading.Lock(), 0, []

        @cache.cached
        def read(number=default):
            nonlocal calls
            with connection:
                calls += 1
                own.append(number)
                loaded(number)
            return number

        return read

    assert [create_app(default)() for default in (1, 1, 2)] == [1, 1, 2]
    assert loaded.call_args_list == [mock.call(1), mock.call(2)]


def test_a_module_can_be_reloaded_but_not_define_a_name_twice(cache, tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    (file := tmp_path / "reloaded.py").write_text("")
    module = importlib.import_module("reloaded")
    monkeypatch.setitem(sys.modules, "reloaded", module)
    module.cache, definitions = cache, [f"@cache.cached\ndef read(): return {number}\n" for number in (1, 2)]
    for definition in definitions:
        file.write_text(definition)
        importlib.reload(module)
    file.write_text("".join(definitions))
    with pytest.raises(InvalidRequest, match="its code"):
        importlib.reload(module)


def test_different_classes_of_one_name_are_refused(cache):
    class Base:
        @cache.cached(strict=True)
        def read(self):
            return self.table

    def make(name):
        class Repository(Base):
            table = name

        return Repository()

    assert make("user").read() == make("user").read() == "user"
    with pytest.raises(InvalidRequest, match="differs in table"):
        make("order").read()


def test_a_factory_cannot_make_different_classes_with_one_cached_method(cache):
    def make(name):
        class Repository:
            table = name

            @classmethod
            @cache.cached(strict=True)
            def read(cls):
                return cls.table

        return Repository

    assert make("user").read() == make("user").read() == "user"
    with pytest.raises(InvalidRequest, match="differs in table"):
        make("order").read()


@pytest.mark.parametrize("options", [{"ignore": "db"}, {"key": "page:{page}"}])
def test_an_argument_is_not_taken_for_one_that_another_decorator_supplies(cache, options):
    def with_db(function):
        return functools.wraps(function)(lambda *args: function(Table("user"), *args))

    def listing(db: Table | None, page=1):
        return page

    with pytest.raises(InvalidRequest, match=r"db: got int.* above @cached"):
        cache.cached(strict=True, **options)(with_db(listing))(2)
    function = with_db(cache.namespace(uuid.uuid4().hex).cached(**options)(scaled(1, listing)))
    assert [function(), function(2)] == [1, 2]


Identifier = int | str
Number = typing.NewType("Number", int)


@pytest.mark.parametrize("annotation", [int | str, "Identifier", Number | str, "Undefined | int | str"])
def test_a_template_tells_a_number_from_its_text_if_the_annotation_names_both(cache, annotation):
    @cache.cached(key="k:{value}")
    def same(value: annotation):
        return value

    assert [same(7), same("7")] == [7, "7"]


def test_invalidate_does_not_guess_which_argument_it_was_given(cache, count):
    @cache.cached(ignore="db")
    def listing(db, page=1):
        return count()

    db = object()
    assert [listing(db, 1), listing(db, 2)] == [1, 2]
    with pytest.raises(TypeError, match="page="):
        listing.invalidate(2)
    listing.invalidate(page=2)
    assert [listing(db, 1), listing(db, 2)] == [1, 3]
    listing.invalidate(db)
    assert [listing(db, 1), listing(db, 2)] == [4, 3]
    with pytest.raises(TypeError, match=r"\*ids"):
        cache.cached(key="{ids}")(lambda db, *ids: 0).invalidate(1)


def test_invalidate_needs_an_argument_that_fastapi_would_supply(cache):
    dependency = pytest.importorskip("fastapi").Depends()
    with pytest.raises(TypeError, match="'query'"):
        cache.cached(key="{query}")(lambda query=dependency: 0).invalidate()


def test_a_key_function_gets_the_same_arguments_from_invalidate(cache):
    function = cache.cached(key=lambda *args, **kwargs: f"{args}{kwargs}")(lambda a, b=1: 0)
    function(a=1)
    assert cache.exists(function.key(a=1))


def test_methods_of_every_kind_are_invalidated(cache, count):
    class Pages:
        @classmethod
        @cache.cached
        def of_class(cls, number=1):
            return count()

        @cache.cached(ignore="this")
        def of_object(this, number=1):
            return count()

        @staticmethod
        @cache.cached
        def static(number=1):
            return count()

        @cache.cached
        def plain(self, number=1):
            return count()

    class Child(Pages):
        pass

    methods = [Pages.of_class, Child().of_class, Pages().of_object, Pages().static, Pages().plain]
    calls = [(method, number) for method in methods for number in (1, 2)]
    for method in methods:
        before = [each(number) for each, number in calls]
        method.invalidate(2)
        assert [call for call, old in zip(calls, before, strict=True) if call[0](call[1]) != old] == [(method, 2)]
    with pytest.raises(TypeError, match="self: got int"):
        Pages.plain.invalidate(2, 1)


@pytest.mark.parametrize(
    ("options", "result"),
    [({"ignore": "db"}, 2), ({"key": "k:{number}"}, 2), ({"ignore": "db", "background": True}, 1), ({}, 2)],
)
def test_a_function_reloads_within_the_call_by_default(cluster, cache, count, options, result):
    @cache.cached(ttl="1s", stale_while_revalidate="1m", **options)
    def total(db, number):
        return count()

    total(None, 1)
    cluster.advance(1.1)
    assert total(None, 1) == result


def test_a_long_key_and_tag_can_be_invalidated(cache, count):
    search = cache.cached(key="k:{word}", tags=["t:{word}"])(lambda word: count())
    word = "é" * 2000
    assert [search(word), search(word + "x"), search(word)] == [1, 2, 1]
    search.invalidate(word)
    cache.invalidate_tag(f"t:{word}x")
    assert [search(word), search(word + "x")] == [3, 4]
