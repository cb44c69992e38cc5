"""Each kind of cached callable can be mocked, wrapped, inspected, copied and pickled like the undecorated one."""

import asyncio
import copy
import functools
import inspect
import pickle
import sys
import types
import typing
import uuid
import weakref
from unittest import mock

import pytest
from starlette.background import BackgroundTask

import dynacache

SOURCE = """
@cached
def function(day: int, unit: str = "kg") -> int:
    "Sales."
    return day

class Shop:
    def __cache_key__(self):
        return "north"

    @cached
    def method(self, day: int, unit: str = "kg") -> int:
        "Sales."
        return day

    @classmethod
    @cached(ignore="cls")
    def class_method(cls, day: int, unit: str = "kg") -> int:
        "Sales."
        return day

    @staticmethod
    @cached
    def static_method(day: int, unit: str = "kg") -> int:
        "Sales."
        return day
"""
KINDS = ["function", "method", "class_method", "static_method"]


class Subject:
    """One callable of a new module. ``owner`` defines it, and it is called through ``holder``."""

    def __init__(self, module, name):
        self.module = module
        self.name = name
        self.owner = module if name == "function" else module.Shop
        self.holder = module if name == "function" else module.Shop()

    @property
    def bound(self):
        return getattr(self.holder, self.name)

    @property
    def unbound(self):
        return getattr(self.owner, self.name)


@pytest.fixture(scope="module")
def client():
    with dynacache.Client("memory://callables?timeout=60s") as made:
        yield made


@pytest.fixture(params=[False, True], ids=["plain", "async"])
def is_async(request):
    return request.param


@pytest.fixture(params=KINDS)
def define(request, is_async, monkeypatch):
    def with_decorator(cached):
        module = types.ModuleType("shops")
        module.cached = cached
        monkeypatch.setitem(sys.modules, "shops", module)
        source = SOURCE
        for name in KINDS if is_async else ():
            source = source.replace(f"def {name}", f"async def {name}")
        exec(source, vars(module))
        return Subject(module, request.param)

    return with_decorator


@pytest.fixture
def subject(client, define):
    return define(functools.partial(client.namespace(uuid.uuid4().hex).cached, ttl=600, timeout=60, strict=True))


def unchanged(function=None, **_):
    return function or unchanged


def done(result):
    return asyncio.run(result) if inspect.iscoroutine(result) else result


def passing_on(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))


def described(function):
    return [
        [function.__module__, function.__qualname__, function.__name__, inspect.getdoc(function)],
        [inspect.signature(function), inspect.signature(passing_on(function), eval_str=True).return_annotation],
        [inspect.isroutine(function), bool(inspect.getfile(function))],
        [inspect.ismethod(function), inspect.iscoroutinefunction(function)],
        [typing.get_type_hints(function), inspect.unwrap(function).__code__.co_firstlineno],
        repr(function).partition(" at ")[0],
    ]


def mocked(subject, target):
    with mock.patch.object(target, subject.name, autospec=True, return_value=5) as fake:
        with pytest.raises(TypeError):
            done(subject.bound(week=1))
        return done(subject.bound(1)), len(fake.call_args.args)


def spied(subject):
    with mock.patch.object(subject.owner, subject.name, autospec=True, side_effect=subject.unbound):
        return done(done(subject.bound(1)))


def weakly_held(function):
    """As the receivers of signals are."""
    return weakref.WeakMethod(function) if inspect.ismethod(function) else weakref.ref(function)


def uses_of(subject):
    owner, holder, name = subject.owner, subject.holder, subject.name
    copiers = (copy.copy, copy.deepcopy, lambda each: pickle.loads(pickle.dumps(each)))
    return {
        "call": done(subject.bound(1)),
        "inspect bound": described(subject.bound),
        "inspect unbound": described(subject.unbound),
        "is a function": inspect.isfunction(subject.bound),
        "list members": [list(vars(subject.module.Shop)), name in dict(inspect.getmembers(holder, inspect.isroutine))],
        "compare": [subject.bound == subject.bound, subject.bound == mock.ANY, len({subject.bound, subject.bound})],
        "copy bound": [done(each(subject.bound)(1)) for each in copiers],
        "copy unbound": [each(subject.unbound) == subject.unbound for each in copiers],
        "refer weakly": done(weakly_held(subject.bound)()(1)),
        "wrap": [done(each(subject.bound)(1)) for each in (passing_on, functools.partial, functools.cache)],
        "lend to a class": inspect.signature(type("Other", (), {"lent": subject.bound})().lent),
        "mock in the class": mocked(subject, owner),
        "mock in the object": mocked(subject, holder),
        "spy": spied(subject),
    }


def test_it_works_like_the_undecorated_one(subject, define):
    assert uses_of(subject) == uses_of(define(unchanged))


def check_mock(fake, is_async):
    for result in (fake.invalidate(1), fake.refresh(1), fake.many([1], dict), fake.invalidate_all()):
        assert inspect.iscoroutine(result) == is_async
        done(result)
    assert fake.key(1)
    fake.invalidate.assert_called_once_with(1)


@pytest.mark.parametrize("target", ["owner", "holder"])
def test_its_mock_has_the_operations(subject, is_async, target):
    with mock.patch.object(getattr(subject, target), subject.name, autospec=True):
        check_mock(subject.bound, is_async)


def test_the_mock_of_its_class_or_module_has_the_operations(subject, is_async):
    check_mock(getattr(mock.create_autospec(subject.owner), subject.name), is_async)


def wrap_functions(owner):
    for name, value in list(vars(owner).items()):
        if inspect.isfunction(value):
            setattr(owner, name, passing_on(value))
        elif isinstance(value, staticmethod | classmethod) and inspect.isfunction(value.__func__):
            setattr(owner, name, type(value)(passing_on(value.__func__)))


def check_types(owner):
    beartype = pytest.importorskip("beartype").beartype
    if inspect.isclass(owner):
        beartype(owner)
    else:
        owner.function = beartype(owner.function)


@pytest.mark.parametrize("decorate", [wrap_functions, check_types])
def test_it_invalidates_after_a_decorator_has_wrapped_the_functions_of_its_class(subject, decorate):
    decorate(subject.owner)
    assert done(subject.bound(1)) == done(subject.bound(1)) == 1
    done(subject.bound.invalidate(1))
    done(subject.bound(1))
    assert (subject.bound.statistics().hits, subject.bound.statistics().misses) == (1, 2)


def test_a_framework_knows_whether_to_await_an_invalidation(subject):
    done(subject.bound(1))
    done(BackgroundTask(subject.bound.invalidate, 1)())
    done(subject.bound(1))
    assert subject.bound.statistics().hits == 0


def test_the_wrapped_function_bypasses_the_cache(subject):
    receiver = [subject.holder] if subject.name == "method" else []
    assert done(subject.bound.__wrapped__(1)) == done(subject.unbound.__wrapped__(*receiver, 1)) == 1
    assert subject.bound.statistics().misses == 0
