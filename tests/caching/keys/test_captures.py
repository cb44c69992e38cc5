"""Closures of different processes share keys and invalidations, but only share results if they hold the same data."""

import dataclasses
import functools
import threading
import time
import types

import pytest
from django.utils.functional import SimpleLazyObject

from dynacache import Client, testing

URL = "memory://captures?timeout=60s"


@dataclasses.dataclass
class Settings:
    tenant: str


class Connection:
    def __init__(self):
        self.lock = threading.Lock()

    def query(self):
        pass


def capturing(value):
    def title():
        return repr(value)

    return title


def in_process(function, operation=lambda cached: cached()):
    """Return the result of an operation and the number of loads. A closed client's functions are forgotten."""
    with Client(URL) as cache:
        cached = cache.cached(ttl="1h")(function)
        return operation(cached), cached.statistics().loads


@pytest.fixture(autouse=True)
def empty_cache():
    testing.reset(URL)


@pytest.mark.parametrize(
    "hold",
    [
        str,
        Settings,
        capturing,
        lambda tenant: types.SimpleNamespace(tenant=tenant),
        lambda tenant: {"tenant": tenant, "connection": Connection()},
        lambda tenant: functools.partial(print, tenant),
        lambda tenant: Settings(tenant).__repr__,
    ],
)
def test_each_tenant_has_its_own_results(hold):
    def loads():
        return [in_process(capturing(hold(tenant)))[1] for tenant in ("north", "south", "east")]

    assert [loads(), loads()] == [[1, 1, 1], [0, 0, 0]]
    in_process(capturing(hold("south")), lambda cached: cached.invalidate())
    assert loads() == [1, 1, 1]


def test_data_count_as_they_are_at_the_first_call():
    def start(name):
        calls = []

        def title():
            calls.append(time.monotonic())
            return tenant

        with Client(URL) as cache:
            cached = cache.cached(ttl="1h")(title)
            tenant = name
            return cached(), cached(), len(calls)

    assert [start("north"), start("south"), start("north")] == [
        ("north", "north", 1),
        ("south", "south", 1),
        ("north", "north", 0),
    ]


def test_an_entry_of_a_release_that_ignored_captured_data_is_not_returned():
    with Client(URL) as cache:
        title = cache.cached(ttl="1h")(capturing("north"))
        cache.set(title.key(), "south")
        assert title() == "'north'"


@pytest.mark.parametrize(
    ("captured", "warnings"),
    [
        *[(lambda each=each: each, 1) for each in (Connection(), Connection().query, [Connection()])],
        (lambda: SimpleLazyObject(pytest.fail), 1),
        *[(lambda each=each: each, 0) for each in ("north", Settings("north"), [], threading.Lock(), Connection, time)],
    ],
)
def test_a_captured_object_that_is_not_data_causes_a_warning(caplog, captured, warnings):
    with Client(URL, lazy=True) as cache:
        cache.cached(key="title:north")(capturing(captured()))
        cache.cached(capturing(captured()))
    assert ["takes value" in each for each in caplog.messages] == [True] * warnings
