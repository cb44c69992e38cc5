"""A counter has one TTL for all its subtotals."""

import math

import msgpack
import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.messages import BATCH, ERROR, GET, INCREMENT, MISS, SET
from dynacache.core.versioning.records import packed
from sim.cluster import SimulatedCluster
from tests.core.datatypes.counters import NOW, add, number, put, wire
from tests.fake_cluster import FakeCluster
from tests.old_records import undated_ttls


@pytest.fixture
def cluster():
    return SimulatedCluster.start(seed=1, nodes=3, partition_count=16)


@pytest.mark.parametrize("way", ["increment", "touch"])
def test_the_last_ttl_applies_to_the_whole_counter(cluster, way):
    cache = cluster.client()
    ttls = {"longer": (2, 600), "shorter": (600, 2), "added": (None, 2), "removed": (2, math.inf)}
    for key, (first, last) in ttls.items():
        cache.set(key, 100, ttl=first, tags=["stock"])
        if way == "increment":
            cache.increment(key, -1, ttl=last)
        else:
            cache.increment(key, -1)
            assert cache.touch(key, last)
        assert cache.increment(key, -1) == 98
    cluster.advance(3)
    assert [cache.get(key, level="all") for key in ttls] == [98, None, None, 98]
    assert [cache.increment(key) for key in ttls] == [99, 1, 1, 99]
    cache.invalidate_tag("stock")
    assert [cache.get(key, level="all") for key in ttls] == [None, 1, 1, None]


def test_touch_shortens_and_removes_the_ttl_of_values_and_collections(cluster):
    cache = cluster.client()
    for key, first, last in (("short", 600, 1), ("kept", 1, None)):
        cache.set(key, "text", ttl=first)
        cache.hash(f"{key} hash").increment("field", ttl=first)
        assert cache.touch(key, last)
        assert cache.touch(f"{key} hash", last)
    cluster.advance(2)
    assert [cache.exists(key) for key in ("short", "short hash", "kept", "kept hash")] == [False, False, True, True]


def test_reads_renew_a_sliding_number_after_an_increment(cluster):
    cache = cluster.client()
    cache.set("k", 100, ttl=2, sliding=True)
    cache.increment("k")
    for level in ("one", "one", "quorum", "quorum", "one"):
        cluster.advance(1.2)
        assert cache.get("k", level=level) == 101
    cluster.advance(2.5)
    assert cache.get("k") is None


def test_a_maximum_ttl_caps_a_counter_and_does_not_extend_it(cluster):
    cache = cluster.client().namespace("capped")
    cache.configure({"maximum_ttl_ms": 5000})
    for key, ttl in (("short", 1), ("long", 600), ("none", None)):
        cache.increment(key, ttl=ttl)
        cache.increment(key)
    assert [round(cache.ttl(key)) for key in ("short", "long", "none")] == [1, 5, 5]


@pytest.mark.parametrize(("value", "expected"), [("41", 42), (b"41", 42), ("-7", -6), ("007", 8)])
def test_digits_can_be_incremented(cluster, value, expected):
    cache = cluster.client()
    cache.set("k", value)
    cache.hash("h").set("field", value)
    assert cache.increment("k") == cache.get("k", level="all") == expected
    assert cache.hash("h").increment("field") == cache.hash("h").get("field", level="all") == expected


def test_an_increment_of_a_float_returns_the_sum():
    cluster = FakeCluster(1)
    cluster.ask("n1", [SET, b"k", 0, msgpack.packb(5.5)])
    assert cluster.ask("n1", [INCREMENT, b"k", 1]).value == 6.5


def test_ttl_on_create_makes_a_fixed_window():
    cluster = FakeCluster(3)
    request = [INCREMENT, b"k", 1, 0, 0, 1000, None, None, True]
    counts = [cluster.ask(f"n{turn % 3 + 1}", [*request], wait_s=0.4).value for turn in range(7)]
    assert counts == [1, 2, 3, 1, 2, 3, 1]
    assert cluster.ask("n1", [*request[:-1], "yes"])[0] == ERROR


def test_a_batch_shortens_the_ttl_of_the_whole_counter():
    cluster = FakeCluster(3)
    cluster.ask("n1", [SET, b"k", 0, msgpack.packb(100)])
    cluster.ask("n2", [INCREMENT, b"k", 1])
    cluster.ask("n3", [BATCH, [[INCREMENT, b"k", 1, 0, 0, 1000]]])
    assert msgpack.unpackb(cluster.ask("n1", [GET, b"k"], wait_s=1).payload) == 102
    assert cluster.ask("n1", [GET, b"k"])[0] == MISS


@pytest.mark.parametrize("is_undated", [True, False])
def test_a_shorter_ttl_and_a_concurrent_increment_both_take_effect(is_undated):
    first, second = ActorIssuer(1), ActorIssuer(2)
    before = add(wire(add(put(None, first, 100), first, 1, time=2)), second, 10, time=3)
    with undated_ttls(is_undated):
        touched = wire(packed.set_expiry(before, NOW + 50, 4, NOW))
    concurrent = wire(add(before, second, 10, time=5))
    merged = packed.merge(touched, concurrent)
    assert merged == packed.merge(concurrent, touched)
    assert packed.is_well_formed(merged)
    assert (number(merged, NOW + 49), number(merged, NOW + 50)) == (121, None)
    expired = packed.clean(merged, NOW + 50)
    assert number(packed.merge(expired, concurrent), NOW + 60) is None, "a replica that missed the touch"
    with undated_ttls(is_undated):
        extended = packed.set_expiry(merged, NOW + 900, 6, NOW)
    assert number(packed.merge(expired, extended), NOW + 60) == 121, "a replica that missed the extension"
