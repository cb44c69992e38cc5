"""A node that has restarted beside a dead one, and the last node."""

import pytest

import dynacache
from dynacache.contrib import django
from tests.sim.small_clusters.operating import logged, node_of, restart, stop

pytestmark = pytest.mark.slow

KEYS = [f"key:{number}" for number in range(12)]


@pytest.fixture
def last_node(start):
    cluster = start()
    stop(cluster, "n2", "n3")
    cluster.advance(8)
    return cluster


def test_a_warming_owner_completes_a_majority_below_the_strict_levels(start):
    cluster = start()
    cache = cluster.client()
    for key in KEYS:
        cache.set(key, "old", ttl=100)
        cache.set(f"sliding:{key}", "old", ttl=40, sliding=True)
    cluster.fault("crash", node="n1")
    cluster.fault("crash", node="n2", down_s=2)
    cluster.advance(10)
    for key in KEYS:
        assert not cache.add(key, "new")
        assert cache.add(f"new:{key}", 1)
        assert not cache.add(f"new:{key}", 2)
        assert cache.increment(f"count:{key}", ttl=500) == 1
        assert cache.touch(key, 500)
    for write in (cache.add, cache.touch):
        with pytest.raises(dynacache.NotEnoughReplicas):
            write(KEYS[0], 500, level="strict_quorum")
    for _ in range(10):
        assert all(cache.get(f"sliding:{key}") == "old" for key in KEYS)
        cluster.advance(10)
    assert node_of(cluster, "n2").engine.warming
    cluster.settle()
    assert cache.get_many(KEYS, level="all") == dict.fromkeys(KEYS, "old")


def test_a_warming_owner_does_not_replace_one_that_is_only_late(start):
    cluster = start()
    cache = cluster.client(timeout=2)
    key = next(key for key in KEYS if cache.owners(key)["owners"][0] == "n3")
    restart(cluster, "n2")
    cluster.advance(4)
    cluster.fault("pause", node="n1")
    with pytest.raises((dynacache.NotEnoughReplicas, dynacache.TimedOut)):
        cache.add(key, 1)


def test_the_last_node_decides_only_at_level_one(last_node):
    cache = last_node.client(write_level="one")
    assert cache.add("login", 1)
    assert not cache.add("login", 2)
    cache.list("jobs").push_right("job")
    assert [cache.list("jobs").pop_left(), cache.list("jobs").pop_left()] == ["job", None]
    with pytest.raises(dynacache.NotEnoughReplicas, match="level one would work"):
        django.DynacacheCache(last_node.url, {}).add("login", 1)


def test_django_does_not_raise_for_an_incr_after_an_ignored_add(last_node):
    backend = django.DynacacheCache(last_node.url, {"OPTIONS": {"IGNORE_EXCEPTIONS": True}})
    assert backend.add("attempts", 0) is None
    assert backend.incr("attempts") is None
    with pytest.raises(ValueError, match="not found"):
        backend.incr("other")


def test_a_django_login_gives_up_soon_and_works_after_recovery(last_node):
    backend = django.DynacacheCache(last_node.url, {"OPTIONS": {"IGNORE_EXCEPTIONS": True}})
    backend.set("page", 1)
    began_s = last_node.now_s
    for number in range(10_000):  # as Django's session engine does
        assert not backend.has_key(f"session:{number}")
        assert not backend.add(f"session:{number}", {})
    assert last_node.now_s - began_s < 2
    assert backend.get("page") == 1
    last_node.settle()
    assert backend.add("session", {})


def test_a_refused_django_touch_returns_false_unless_the_level_is_strict(start, caplog):
    cluster = start()
    cluster.client().namespace("strict").configure({"default_write_level": "strict_quorum"}, level="all")
    choices = ({}, {"write_level": "strict_quorum"}, {"namespace": "strict"})
    backend, *strict = (django.DynacacheCache(cluster.url, {"OPTIONS": options}) for options in choices)
    backend.set("key", 1, 100)
    stop(cluster, "n2", "n3")
    cluster.advance(8)
    django._warn_of_refused_touch.cache_clear()
    assert [backend.touch("key", 500), backend.touch("key", 500)] == [False, False]
    assert caplog.text.count("cache.touch returns False") == 1
    for each in strict:
        with pytest.raises(dynacache.NotEnoughReplicas):
            each.touch("key", 500)


@pytest.mark.parametrize(("nodes", "factor", "warns"), [(1, 1, False), (2, 2, True), (2, 1, False), (3, 3, False)])
def test_a_cluster_without_a_spare_machine_says_so(start, nodes, factor, warns):
    cluster = start(nodes, replication_factor=factor)
    assert ("level `one`" in (node_of(cluster, "n1").reports.status()["write_warning"] or "")) == warns
    assert len(logged(cluster, "cluster.no_spare_machine")) == nodes * warns


def test_a_node_explains_that_the_clocks_were_set_back(start):
    cluster = start()
    for machine in cluster.world.machines.values():
        machine.clock.offset_ms -= 60_000
    cluster.advance(5)
    restart(cluster, "n1")
    cluster.advance(10)
    assert "ahead of this node's clock" in node_of(cluster, "n1").reports.ready()["reason"]
    assert len(logged(cluster, "clock.behind_cluster")) == 1
    assert cluster.wait_until(lambda: node_of(cluster, "n1").reports.ready()["ready"], 90)


@pytest.fixture
def one_owner(start):
    """A Django backend whose cluster has lost two of five nodes, and keys that have one owner left."""
    cluster = start(nodes=5)
    backend = django.DynacacheCache(cluster.url, {})
    backend.get("first")
    for name in ("n4", "n5"):
        cluster.world.machines[name].crash()
    cluster.advance(15)

    def key(prefix):
        keys = (f"{prefix}{number}" for number in range(100))
        return next(each for each in keys if {"n4", "n5"} < set(backend.client.owners(f":1:{each}")["owners"]))

    return backend, key


def test_django_takes_no_lock_with_one_owner(one_owner):
    backend, key = one_owner
    for value in ("mine", 1):
        with pytest.raises(dynacache.NotEnoughReplicas):
            backend.add(key("lock"), value)
    assert backend.get(key("lock")) is None
    backend.set(key("page"), "old")
    with pytest.raises(dynacache.NotEnoughReplicas):
        backend.set(key("page"), "new", xx=True)


def test_django_creates_sessions_with_one_owner(one_owner):
    backend, key = one_owner
    assert backend.add(key("django.contrib.sessions.cache"), {"user": 7}) is True


def test_django_gets_or_sets_a_plain_value_with_one_owner(one_owner):
    backend, key = one_owner
    name = key("page")
    assert backend.get_or_set(name, "first", 60) == "first"
    assert backend.get_or_set(name, "second", 60) == "first"
    assert 50 < backend.ttl(name) <= 60


def test_a_refused_add_of_django_leaves_no_counter(one_owner):
    backend, key = one_owner
    name = key("credits")
    with pytest.raises(dynacache.NotEnoughReplicas):
        backend.add(name, 100, 60)
    with pytest.raises(ValueError, match="not found"):
        backend.decr(name)
    backend.set(name, 100, 60)
    assert backend.decr(name) == 99
