"""A result whose load began within ``max_database_lag`` of its invalidation is neither stored nor shared."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynacache
from dynacache import testing
from dynacache.caching.loading.lookups import Lookup
from dynacache.caching.transactions.enclosing import PlainValue
from dynacache.client.calls import call_of
from dynacache.common.encoding.values import encode_key
from dynacache.common.versioning.fill_times import dated
from dynacache.common.versioning.hybrid_clock import milliseconds
from dynacache.common.wire.messages import PAYLOAD_RAW, SET
from dynacache.common.wire.metadata import META_LAST_CHANGE
from dynacache.common.wire.requests import build
from dynacache.core.versioning.records.fill_tokens import PROBE_TIME
from tests.caching.transactions.application import OPTIONS, URL, elsewhere

REMOVALS = {
    "key": lambda cache: cache.invalidate("key"),
    "tag": lambda cache: cache.invalidate_tag("tag"),
    "pattern": lambda cache: cache.invalidate_pattern("ke?"),
    "flush": lambda cache: cache.flush(),
}


@pytest.fixture(params=REMOVALS)
def invalidate(request, cache):
    return lambda: elsewhere(REMOVALS[request.param], cache)


@pytest.fixture
def client(cache):
    with dynacache.Client(f"{URL}/{cache.requests.namespace}?max_database_lag=200s&timeout=60s") as lagging:
        yield lagging


@pytest.fixture(params=["single", "batch"])
def load(request, client):
    def call(result, **options):
        loader = result if callable(result) else lambda: result
        options = OPTIONS | {"tags": ["tag"], "lease": 60} | options
        if request.param == "single":
            return client.get_or_load("key", loader, **options)
        return client.get_or_load_many(["key"], lambda keys: {"key": loader()}, **options)["key"]

    return call


@pytest.mark.parametrize("options", [{}, {"stale_while_revalidate": "1h", "stale_if_error": "1h"}])
def test_each_caller_loads_for_itself_until_the_lag_ends(cache, load, invalidate, options):
    invalidate()
    assert [load("replica", **options), load("primary", **options), cache.get("key")] == ["replica", "primary", None]
    testing.advance(201, URL)
    assert [load("new", **options), load("other", **options)] == ["new", "new"]


def test_a_plain_value_is_stored_for_its_whole_ttl(cache, client, invalidate):
    invalidate()
    assert client.get_or_load("key", PlainValue(lambda: "code"), **OPTIONS) == "code"
    assert cache.ttl("key") > 200


def test_an_outer_result_does_not_keep_the_old_row_of_an_inner_one(cache, client):
    def page(row):
        return client.get_or_load("page", lambda: client.get_or_load("row", lambda: row, **OPTIONS), **OPTIONS)

    cache.invalidate("page")
    testing.advance(100, URL)
    cache.invalidate("row")
    assert page("old") == "old"
    testing.advance(101, URL)
    assert [page("new"), cache.get("page")] == ["new", "new"]


def test_a_load_that_outlasts_the_lag_is_not_for_its_waiters(load, invalidate, monkeypatch):
    """The waiter stops after its first read, so that the jump in time does not give it the lease."""
    has_read = threading.Event()
    may_go_on = threading.Event()
    waiters = []
    read_and_claim = Lookup.read_and_claim

    def pausing(lookup):
        found = yield from read_and_claim(lookup)
        if found.is_taken:
            has_read.set()
            may_go_on.wait(60)
        return found

    def slow():
        waiters.append(threads.submit(load, "new"))
        assert has_read.wait(60)
        testing.advance(201, URL)
        return "old"

    monkeypatch.setattr(Lookup, "read_and_claim", pausing)
    invalidate()
    with ThreadPoolExecutor(1) as threads:
        first = load(slow)
        may_go_on.set()
    assert [first, waiters[0].result()] == ["old", "new"]


def test_a_node_tells_a_client_of_0_8_0_when_a_key_last_changed(cache, invalidate):
    """That client asks with a fill of a special date, and dates its real fill just after the answer."""
    invalidate()
    testing.advance(10, URL)
    token = cache.fetch("key").fill
    key = encode_key("key", cache.requests.head)
    probe = build(
        SET, key=key, payload_flags=PAYLOAD_RAW, payload=b"", level=1, tags=[b"tag"], fill=dated(token, PROBE_TIME)
    )
    changed, now_ms = cache.execute(call_of(probe, key, lambda reply, *_: reply[-1][META_LAST_CHANGE]))
    assert 9 < (now_ms - milliseconds(changed)) / 1000 < 200
    assert cache.set("key", "row", tags=["tag"], fill=dated(token, changed + 1))


def test_there_is_no_lag_without_the_database(cache, load):
    cache.invalidate("key")
    load("rate", uses_database=False)
    assert cache.ttl("key") > 200
