"""``keep_ttl=True`` replaces a value, and leaves its TTL as it is."""

from contextlib import closing

import pytest

from dynacache import InvalidRequest, LevelNotAvailable
from sim.cluster import SimulatedCluster


def in_batch(cache, value):
    with cache.atomic() as batch:
        batch.set("k", "between", keep_ttl=True)
        batch.set("k", value, keep_ttl=True)
    return batch.results[1]


WRITES = {
    "set": lambda cache, value: cache.set("k", value, keep_ttl=True),
    "with ttl": lambda cache, value: cache.set("k", value, keep_ttl=True, ttl=5, timeout=60),
    "replace": lambda cache, value: cache.replace("k", value, keep_ttl=True),
    "version": lambda cache, value: cache.compare_and_set("k", cache.fetch("k").version, value, keep_ttl=True),
    "batch": in_batch,
}


@pytest.fixture
def cluster():
    with closing(SimulatedCluster.start(1)) as started:
        yield started


@pytest.mark.parametrize("settings", [{}, {"default_ttl_ms": 7000}, {"mode": "strong"}], ids=str)
def test_a_fixed_ttl_runs_on(cluster, settings):
    cache = cluster.client(namespace="shop")
    if settings:
        cache.configure(settings, level="all")
    cache.set("k", 0, ttl=100)
    began_s = cluster.now_s
    for name, write in WRITES.items():
        cluster.advance(10)
        if write is in_batch and "mode" in settings:  # a strong namespace has no batches
            continue
        assert write(cache, name)
        assert [cache.get("k"), cache.ttl("k")] == [name, pytest.approx(began_s + 100 - cluster.now_s, abs=0.5)]
    cluster.advance(51)
    assert not cache.replace("k", 1, keep_ttl=True)


@pytest.mark.parametrize("write", WRITES)
def test_a_sliding_ttl_goes_on_sliding(cluster, write):
    cache = cluster.client()
    cache.set("k", "old", ttl=100, sliding=True, tags=["old"])
    cluster.advance(50)
    assert WRITES[write](cache, "new")
    assert cache.set("k", "new", keep_ttl=True, tags=["new"])
    cache.invalidate_tag("old")
    for _ in range(3):
        cluster.advance(40)
        assert cache.get("k") == "new"
    cluster.advance(101)
    assert cache.get("k", level="all") is None


def test_a_fixed_ttl_does_not_begin_to_slide(cluster):
    cache = cluster.client()
    cache.set("k", 0, ttl=100)
    cache.set("k", 1, ttl=100, sliding=True, keep_ttl=True)
    cluster.advance(60)
    assert cache.get("k") == 1
    cluster.advance(41)
    assert cache.get("k") is None


def test_only_a_new_key_gets_the_given_ttl(cluster):
    cache = cluster.client()
    cache.set("lasting", 0)
    cache.increment("counter", ttl=50)
    cache.set("expired", 0, ttl=1)
    cache.set("invalidated", 0, ttl=50, tags=["old"])
    cache.invalidate_tag("old")
    cluster.advance(2)
    ttls = {"lasting": None, "counter": 48, "expired": 10, "invalidated": 10, "new": 10}
    for key, ttl in ttls.items():
        assert cache.set(key, "value", ttl=10, keep_ttl=True)
        assert cache.ttl(key) == pytest.approx(ttl, abs=1)


def test_a_maximum_ttl_still_applies(cluster):
    cache = cluster.client(namespace="shop")
    cache.set("k", 0)
    cache.configure({"maximum_ttl_ms": 30_000}, level="all")
    cache.set("k", 1, keep_ttl=True)
    assert cache.ttl("k") == pytest.approx(30, abs=1)


def test_an_owner_that_has_missed_the_key_learns_its_ttl(cluster):
    cache = cluster.client()
    keys = [f"k{number}" for number in range(20)]
    cluster.fault("kill", node="n1")
    cluster.advance(10)
    cache.set_many(dict.fromkeys(keys, 0), ttl=1000)
    cluster.heal()
    for key in keys:
        cache.set(key, 1, keep_ttl=True)
        cluster.advance(0.2)
    cluster.settle()
    assert all(800 < cache.ttl(key, level="all") < 1000 for key in keys)


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("settings", [{}, {"default_ttl_ms": 100_000, "sliding": True}], ids=str)
def test_a_value_replaces_a_collection_and_keeps_its_ttl(cluster, write, settings):
    cache = cluster.client(namespace="shop")
    if settings:
        cache.configure(settings, level="all")
    cache.hash("k").set("field", 1, ttl=None if settings else 100)
    cluster.advance(5)
    assert WRITES[write](cache, "new")
    assert cache.ttl("k") == pytest.approx(95, abs=1)
    cluster.advance(60)
    assert cache.get("k", level="all") == "new"
    cluster.advance(60)
    assert cache.exists("k") == bool(settings)


def test_what_cannot_keep_a_ttl_is_refused(cluster):
    cache = cluster.client()
    with pytest.raises(LevelNotAvailable):
        cache.set("k", 1, keep_ttl=True, level="strong")
    for options in ({"keep_ttl": "no"}, {"keep_ttl": True, "fill": cache.fetch("k").fill}):
        with pytest.raises(InvalidRequest, match="keep_ttl"):
            cache.set("k", 1, **options)
