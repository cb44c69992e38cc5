"""With ``max_database_lag``, callers share a load that follows an invalidation, but only until the lag ends."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from sqlalchemy.orm import Session

import dynacache
from dynacache import testing
from dynacache.client.patterns.loading.lookups import Lookup
from dynacache.client.patterns.transactions.enclosing import PlainValue
from dynacache.coordinator.transaction import operations
from tests.client.patterns.transactions.application import OPTIONS, URL, elsewhere, load_role, touch

REMOVALS = {
    "key": lambda cache: cache.invalidate("key"),
    "tag": lambda cache: cache.invalidate_tag("tag"),
    "pattern": lambda cache: cache.invalidate_pattern("ke?"),
    "flush": lambda cache: cache.flush(),
}


@pytest.fixture(params=REMOVALS)
def invalidate(request, cache):
    return lambda: elsewhere(REMOVALS[request.param], cache)


@pytest.fixture(params=["single", "batch"])
def load(request, cache):
    def call(result, **options):
        loader = result if callable(result) else lambda: result
        options = OPTIONS | {"tags": ["tag"], "lease": 60} | options
        if request.param == "single":
            return client.get_or_load("key", loader, **options)
        return client.get_or_load_many(["key"], lambda keys: {"key": loader()}, **options)["key"]

    with dynacache.Client(f"{URL}/{cache.requests.namespace}?max_database_lag=200s&timeout=60s") as client:
        yield call


@pytest.mark.parametrize("options", [{}, {"stale_while_revalidate": "1h", "stale_if_error": "1h"}])
def test_a_result_is_cached_until_the_lag_ends(cache, load, invalidate, options):
    invalidate()
    assert [load("old", **options), load("other", **options)] == ["old", "old"]
    assert 0 < cache.ttl("key") <= 200
    testing.advance(201, URL)
    assert load("new", **options) == "new"
    assert cache.ttl("key") > 200


def test_a_plain_value_is_stored_for_its_whole_ttl(cache, invalidate):
    invalidate()
    with dynacache.Client(f"{URL}/{cache.requests.namespace}?max_database_lag=200s&timeout=60s") as client:
        assert client.get_or_load("key", PlainValue(lambda: "code"), **OPTIONS) == "code"
    assert cache.ttl("key") > 200


def test_a_load_that_began_before_an_invalidation_is_not_shared(load, invalidate):
    invalidate()
    assert [load(lambda: [invalidate(), "first"][1]), load("second")] == ["first", "second"]
    invalidate()
    assert load("third") == "third"


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_load_that_outlasts_the_lag_is_only_for_its_waiters(cache, load, invalidate, monkeypatch, is_overtaken):
    """The waiters stop after their first read, so that the jump in time does not give them the lease."""
    have_read = threading.Barrier(4)
    may_go_on = threading.Event()
    waiters = []
    read_and_claim = Lookup.read_and_claim

    def pausing(lookup):
        found = yield from read_and_claim(lookup)
        if found.is_taken and not may_go_on.is_set():
            have_read.wait(60)
            may_go_on.wait(60)
        return found

    def slow():
        waiters.extend(threads.submit(load, "new") for _ in range(3))
        have_read.wait(60)
        testing.advance(201, URL)
        return "old"

    monkeypatch.setattr(Lookup, "read_and_claim", pausing)
    invalidate()
    with ThreadPoolExecutor(3) as threads:
        assert [load(slow), cache.get("key"), load("late", ttl=lambda _: 0)] == ["old", None, "late"]
        if is_overtaken:
            invalidate()
        may_go_on.set()
    assert [each.result() for each in waiters] == ["new" if is_overtaken else "old"] * 3


def test_a_transaction_shares_neither_its_writes_nor_what_it_read_earlier(engine, cache, load, invalidate):
    with Session(engine) as db:
        load_role(1, db)
        invalidate()
        assert [load("read earlier"), cache.get("key")] == ["read earlier", None]
    testing.advance(1, URL)
    with Session(engine) as db:
        touch(db)
        assert [load("uncommitted"), cache.get("key")] == ["uncommitted", None]


def test_a_node_of_an_earlier_release_stores_nothing_during_the_lag(load, invalidate, monkeypatch):
    monkeypatch.setattr(operations, "last_change", lambda *_: {})
    invalidate()
    assert [load("first"), load("second")] == ["first", "second"]


def test_there_is_no_lag_without_the_database(cache, load):
    cache.invalidate("key")
    load("rate", uses_database=False)
    assert cache.ttl("key") > 200
