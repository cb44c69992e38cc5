"""The guide's table of a result's states and a loader's endings, as two clients see it in virtual time."""

import uuid

import pytest

import dynacache
from sim.cluster import SimulatedCluster

OPTIONS = {"ttl": 1, "stale_while_revalidate": 6, "stale_if_error": 60, "stale_on": OSError, "max_wait": 0.5}
PAUSE_S = 3.1


class SoftTimeLimitExceeded(OSError):
    """Like Celery's, it cancels the call even though `stale_on` covers it."""


ENDINGS = {"fails": [OSError], "raises": [KeyError], "is cancelled": [KeyboardInterrupt, SoftTimeLimitExceeded]}


@pytest.fixture(scope="module")
def cluster():
    return SimulatedCluster.start(1, nodes=3)


@pytest.fixture(scope="module")
def connected(cluster):
    return cluster.client(), cluster.client()


@pytest.fixture
def clients(connected):
    name = uuid.uuid4().hex
    return [each.namespace(name) for each in connected]


def single(cache, loader):
    return cache.get_or_load("k", loader, **OPTIONS)


def batch(cache, loader):
    return cache.get_or_load_many(["k"], lambda keys: {"k": loader()}, **OPTIONS)["k"]


def throw(kind=OSError):
    raise kind


def reach(cluster, cache, state):
    cache.delete("k")
    if state != "absent":
        single(cache, lambda: "old")
        cluster.advance({"fresh": 0, "stale": 1.1}.get(state, 7.1))
    if state == "failing":
        single(cache, throw)
        cluster.advance(PAUSE_S)


def behavior(cluster, call, cache):
    """Return what a caller does now."""
    began_s = cluster.now_s
    result = call(cache, lambda: "loads")
    return "waits" if cluster.now_s - began_s >= 0.5 else result


@pytest.mark.parametrize("call", [single, batch])
@pytest.mark.parametrize(
    ("state", "others"), [("stale", "old"), ("fallback", "waits"), ("failing", "old"), ("absent", "waits")]
)
def test_one_caller_loads(cluster, clients, call, state, others):
    cache, other = clients
    reach(cluster, cache, state)
    assert single(cache, lambda: [behavior(cluster, call, other)]) == [others]
    assert call(other, pytest.fail) == ("loads" if state == "absent" else [others])  # the first fill wins


@pytest.mark.slow
@pytest.mark.every_python
@pytest.mark.parametrize("call", [single, batch])
@pytest.mark.parametrize(
    ("state", "ending", "caller", "afterwards"),
    [
        ("fresh", "raises", "old", "old"),
        ("stale", "fails", "old", "old"),
        ("stale", "raises", "error", "old"),
        ("stale", "is cancelled", "error", "old"),
        ("fallback", "fails", "old", "old"),
        ("fallback", "raises", "error", "all load"),
        ("fallback", "is cancelled", "error", "one loads"),
        ("failing", "fails", "old", "old"),
        ("failing", "raises", "error", "all load"),
        ("failing", "is cancelled", "error", "old"),
        ("absent", "fails", "error", "all load"),
        ("absent", "raises", "error", "all load"),
        ("absent", "is cancelled", "error", "one loads"),
    ],
)
def test_a_loader_without_a_result(cluster, clients, call, state, ending, caller, afterwards):
    cache, other = clients

    def next_loader():
        assert cluster.now_s - ended_s < 0.4
        return {"loads": "all load", "waits": "one loads"}[behavior(cluster, single, cache)]

    for kind in ENDINGS[ending]:
        reach(cluster, cache, state)
        try:
            result = call(cache, lambda kind=kind: throw(kind))
        except kind:
            result = "error"
        ended_s = cluster.now_s
        cluster.advance(0.1)
        assert (result, single(other, next_loader)) == (caller, afterwards)
        cluster.advance(PAUSE_S)
        assert call(other, lambda: "new") == "new"


def test_a_pause_holds_back_no_caller_that_lacks_an_old_result(cluster, clients):
    cache, other = clients
    reach(cluster, cache, "stale")
    cluster.advance(5.5)
    with pytest.raises(KeyboardInterrupt):
        single(cache, lambda: throw(KeyboardInterrupt))
    cluster.advance(0.6)
    assert behavior(cluster, single, other) == "loads"

    reach(cluster, cache, "fallback")
    single(cache, throw)
    cache.invalidate("k")
    assert behavior(cluster, single, other) == "loads"

    reach(cluster, cache, "fallback")
    single(cache, throw)
    assert behavior(cluster, lambda cache, loader: cache.get_or_load("k", loader), other) == "loads"


def test_a_success_ends_the_failing_state(cluster, clients):
    cache, other = clients
    reach(cluster, cache, "failing")
    single(cache, lambda: "new")
    cluster.advance(7.1)
    assert single(cache, lambda: behavior(cluster, single, other)) == "waits"


@pytest.mark.parametrize(
    "options",
    [
        {"ttl": 2},
        {"ttl": 2, "stale_while_revalidate": 60},
        {"ttl": 2, "stale_while_revalidate": 1},
        {"ttl": 2, "stale_if_error": 60},
        {"ttl": 3, "early_refresh": 1},
        {"ttl": 1, "stale_while_revalidate": 60, "negative_ttl": 2},
    ],
    ids=str,
)
def test_a_slow_result_is_fresh_for_its_whole_ttl(cluster, clients, options):
    function = clients[0].cached(key="k", **options)(lambda: cluster.advance(4))
    for loads in (1, 2):
        function()
        cluster.advance(1.8)
        function()
        assert function.statistics().loads == loads
        cluster.advance(0.3)


def test_a_refreshed_result_may_have_all_tags(clients):
    tags = [str(number) for number in range(64)]
    clients[0].get_or_load("k", list, ttl=1, stale_while_revalidate=9, tags=tags, strict=True)
    assert clients[0].exists("k")


@pytest.mark.parametrize("state", ["fresh", "stale", "fallback", "failing", "absent"])
def test_refresh_loads_in_every_state_and_hides_no_error(cluster, clients, state):
    cache, other = clients
    function = cache.cached(key="k", background=True, **OPTIONS)(lambda loader: loader())
    reach(cluster, cache, state)
    with pytest.raises(OSError):
        function.refresh(throw)
    assert other.get("k") == (None if state == "absent" else "old")
    assert [function.refresh(lambda: "new"), single(other, pytest.fail)] == ["new", "new"]
    assert function.refresh(lambda: single(other, pytest.fail) + "er") == "newer"
    function.refresh(lambda: other.delete("k") and "overtaken")
    assert not other.exists("k")


def test_refresh_replaces_a_result_that_another_load_stored_first(clients):
    cache, other = clients
    with pytest.raises(OSError):
        single(cache, throw)  # now all may load
    cache.cached(key="k", **OPTIONS)(lambda: single(other, lambda: "old") and "new").refresh()
    assert single(other, pytest.fail) == "new"


def test_refresh_refuses_arguments_without_a_key(clients):
    with pytest.raises(dynacache.InvalidRequest, match="cannot make a key"):
        clients[0].cached(throw).refresh(object())


def test_a_long_timeout_without_a_ttl_is_refused():
    with dynacache.Client("memory://timeouts") as cache:
        for store in (
            cache.cached,
            lambda **options: cache.get_or_load("a", list, **options),
            lambda **options: cache.get_or_load_many(["b"], dict.fromkeys, **options),
        ):
            keys = set(cache.scan())
            for timeout in (1, "5m"):
                with pytest.raises(dynacache.InvalidRequest, match=f"pass ttl={timeout!r}"):
                    store(timeout=timeout)
            assert set(cache.scan()) == keys
            store(timeout=50, ttl=50)
            store(timeout=0.9)
        assert cache.get_or_load("f", list, timeout=50, ttl=None) == []
