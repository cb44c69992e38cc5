"""Loads whose loader, result or cluster fails, TTLs that depend on the result, and the counters of each."""

import itertools
import math
import uuid
from datetime import timedelta

import attrs
import pytest

from dynacache import InvalidRequest, LoadStatistics, NotEnoughReplicas
from sim.cluster import SimulatedCluster


@pytest.fixture(scope="module")
def cluster():
    return SimulatedCluster.start(1)


@pytest.fixture
def clients(cluster):
    name = uuid.uuid4().hex
    return [cluster.client().namespace(name) for _ in range(2)]


@pytest.fixture
def cache(clients):
    return clients[0]


def fail():
    raise OSError("the database is down")


def scripted(cache, *loaders, **options):
    """Return a cached function that runs the next loader each time."""
    remaining = iter(loaders)
    return cache.cached(key="k", **options)(lambda: next(remaining)())


def counts(function):
    return attrs.evolve(function.statistics(), load_seconds=0)


@pytest.mark.parametrize(
    ("result", "ttl", "error"),
    [(object(), 60, InvalidRequest), (1, lambda _: "soon", InvalidRequest), (1, len, TypeError)],
    ids=["unencodable", "invalid ttl", "ttl raises"],
)
def test_a_result_that_cannot_be_stored_is_returned_unless_strict(cache, result, ttl, error):
    function = cache.cached(key="k", ttl=ttl)(lambda: result)
    assert [function(), function(), cache.exists("k")] == [result, result, False]
    assert counts(function) == LoadStatistics(misses=2, loads=2, uncacheable=2)
    with pytest.raises(error):
        cache.get_or_load("k", lambda: result, ttl=ttl, strict=True)


@pytest.mark.parametrize("window", ["stale_while_revalidate", "stale_if_error"])
def test_a_result_that_cannot_be_stored_removes_the_older_one(cluster, cache, window):
    function = scripted(cache, lambda: "old", object, ttl=1, **{window: 60})
    function()
    cluster.advance(1.1)
    assert type(function()) is object
    assert not cache.exists("k")


@pytest.mark.parametrize(
    ("ttl", "seconds"),
    [(30, 30), ("2m", 120), (timedelta(hours=1), 3600), (0, 0), (None, 0), (-5, 0), (math.inf, None)],
)
def test_the_ttl_can_depend_on_the_result(cache, ttl, seconds):
    assert cache.get_or_load("k", lambda: [ttl], ttl=lambda result: result[0], strict=True) == [ttl]
    assert cache.ttl("k") == pytest.approx(seconds, abs=0.5)


@pytest.mark.parametrize(
    ("options", "due_s"), [({"stale_while_revalidate": 600}, 4), ({"early_refresh": 1}, 3), ({"early_refresh": 9}, 2)]
)
def test_a_computed_ttl_is_refreshed_on_time(cluster, clients, options, due_s):
    cache, other = clients
    options = options | {"ttl": lambda seconds: seconds}
    function = scripted(cache, lambda: 4, lambda: 10 * other.get_or_load("k", pytest.fail, **options), **options)
    function()
    cluster.advance(due_s - 0.2)
    assert function() == 4
    cluster.advance(0.3)
    assert [function(), function()] == [40, 40]


def test_an_expired_result_is_served_only_when_the_loader_fails(cluster, cache):
    function = scripted(cache, lambda: "old", fail, lambda: "new", fail, ttl=1, stale_if_error=5)
    assert [function(), function()] == ["old", "old"]
    cluster.advance(1.1)
    assert [function(), function()] == ["old", "old"]
    cluster.advance(3.1)
    assert [function(), function()] == ["new", "new"]
    cluster.advance(6.1)
    with pytest.raises(OSError, match="database"):
        function()
    assert counts(function) == LoadStatistics(hits=2, stale_hits=2, misses=3, loads=4, load_errors=2)
    assert function.statistics().errors == 2


@pytest.mark.parametrize("options", [{"stale_if_error": 60}, {}], ids=["same options", "without the option"])
def test_others_do_not_get_an_expired_result_while_it_is_loaded(cluster, clients, options):
    cache, other = clients

    def load():
        return other.get_or_load("k", lambda: "own", ttl=1, max_wait=0.5, **options)

    function = scripted(cache, lambda: "old", load, ttl=1, stale_if_error=60)
    function()
    cluster.advance(1.1)
    assert function() == "own"


@pytest.mark.parametrize("stale_s", [0, 30])
@pytest.mark.parametrize("is_during_load", [False, True])
@pytest.mark.parametrize("method", ["delete", "invalidate_tag", "invalidate_pattern"])
def test_an_invalidated_result_is_not_served_when_the_loader_fails(cluster, clients, method, is_during_load, stale_s):
    cache, other = clients

    def load():
        if is_during_load:
            getattr(other, method)("k")
        fail()

    function = scripted(
        cache, lambda: "old", load, ttl=1, stale_if_error=60, stale_while_revalidate=stale_s, tags=["k"]
    )
    function()
    cluster.advance(1.1)
    if not is_during_load:
        getattr(other, method)("k")
    with pytest.raises(OSError, match="database"):
        function()


def test_the_ttl_begins_when_a_slow_loader_returns(cluster, cache):
    function = scripted(cache, lambda: cluster.advance(2), pytest.fail, ttl=1, stale_if_error=60)
    function()
    function()
    assert function.statistics().load_seconds == pytest.approx(2)
    assert counts(function) == LoadStatistics(hits=1, misses=1, loads=1)


def test_a_maximum_ttl_shortens_only_the_stale_period(cluster, cache):
    cache.configure({"maximum_ttl_ms": 5000}, level="all")
    function = scripted(cache, lambda: "old", pytest.fail, ttl=2, stale_if_error="1h")
    function()
    cluster.advance(1.5)
    assert function() == "old"


@pytest.mark.parametrize(
    ("options", "stale_hits"), [({"ttl": 1, "stale_while_revalidate": 9}, 1), ({"ttl": 10, "early_refresh": 9}, 0)]
)
def test_a_hit_is_stale_only_after_the_ttl(cluster, cache, options, stale_hits):
    function = scripted(cache, list, list, background=True, **options)
    for pause_s in (1.1, 0.1, 0.1):
        function()
        cluster.advance(pause_s)
    assert counts(function) == LoadStatistics(hits=2 - stale_hits, stale_hits=stale_hits, misses=1, loads=2)


@pytest.mark.parametrize("since_s", [0, 30])
def test_a_minority_that_stores_results_also_invalidates_them(since_s):
    cluster = SimulatedCluster.start(2)
    cache = cluster.client()
    numbers = itertools.count()

    @cache.cached
    def function():
        return next(numbers)

    function()
    for node in ("n1", "n2"):
        cluster.fault("crash", node=node)
    cluster.advance(since_s)
    for invalidate in (function.invalidate, function.invalidate_all, lambda: cache.invalidate(function.key())):
        before = function()
        invalidate()
        assert function() > before
    cluster.advance(30)
    assert function() == function()
    with pytest.raises(NotEnoughReplicas):
        cache.invalidate(function.key(), level="quorum")
