"""`get_or_load` and `cached` in virtual time. A loader that calls the cluster stands for what happens during a load."""

import itertools
from datetime import timedelta

import pydantic
import pytest

from dynacache import InvalidRequest, LevelNotAvailable, WrongType
from dynacache.common.wire.messages import VALUE_LIMIT_BYTES
from sim.cluster import SimulatedCluster


@pytest.fixture(scope="module")
def cluster():
    return SimulatedCluster.start(1)


@pytest.fixture
def clients(cluster):
    name = f"n{len(cluster.world.trouble.clients)}"
    return [cluster.client().namespace(name) for _ in range(2)]


@pytest.fixture
def cache(clients):
    return clients[0]


@pytest.fixture
def count():
    return itertools.count(1).__next__


def test_a_value_is_loaded_once_for_each_ttl(cluster, cache, count):
    seen = []
    for _ in range(3):
        seen += [cache.get_or_load("k", count, ttl=timedelta(seconds=1)) for _ in range(2)]
        cluster.advance(1.01)
    assert seen == [1, 1, 2, 2, 3, 3]


def test_a_slow_loader_keeps_its_lease(cluster, clients):
    def slow():
        began_s = cluster.now_s
        assert clients[1].get_or_load("k", lambda: None, lease=1, max_wait=5, negative_ttl=0) is None
        return cluster.now_s - began_s

    assert 5 <= clients[0].get_or_load("k", slow, lease=1) < 5.2


@pytest.mark.parametrize("is_batch", [False, True])
def test_a_caller_that_waits_counts_as_one_miss(cluster, clients, is_batch):
    def counted():
        all_counters = [machine.node.counters for machine in cluster.world.machines.values()]
        return sum(each.hits for each in all_counters), sum(each.misses for each in all_counters)

    def slow():
        if is_batch:
            return clients[1].get_or_load_many(["k"], lambda _: {}, max_wait=2)
        return clients[1].get_or_load("k", lambda: None, max_wait=2, negative_ttl=0)

    hits, misses = counted()
    clients[0].get_or_load("k", slow)
    assert counted() == (hits, misses + 2)


@pytest.mark.parametrize(
    "overtake",
    [
        lambda cache: cache.delete("k"),
        lambda cache: cache.invalidate_tag("t"),
        lambda cache: cache.invalidate_pattern("k*"),
        lambda cache: cache.flush(),
    ],
    ids=["delete", "tag", "pattern", "flush"],
)
@pytest.mark.parametrize("is_refresh", [False, True])
def test_an_overtaken_load_is_not_stored(cluster, clients, overtake, is_refresh):
    cache, other = clients
    options = {"ttl": 1, "stale_while_revalidate": 60, "tags": ["t"], "max_wait": 0.5, "background": True}
    if is_refresh:
        cache.get_or_load("k", lambda: "stale", **options)
        cluster.advance(1.1)

    def load():
        overtake(other)
        return "old"

    assert cache.get_or_load("k", load, **options) == ("stale" if is_refresh else "old")
    cluster.advance(0.5)
    assert cache.get("k", level="all") is None
    assert [cache.get_or_load("k", lambda each=each: each, **options) for each in ("new", "newer")] == ["new", "new"]


def test_a_write_during_the_load_wins(clients):
    cache, other = clients
    assert cache.get_or_load("k", lambda: other.set("k", "written") and "loaded") == "loaded"
    assert cache.get_or_load("k", lambda: "again") == "written"


@pytest.mark.parametrize("options", [{"ttl": 2, "stale_while_revalidate": 3}, {"ttl": 5, "early_refresh": 3}])
def test_an_ageing_value_is_refreshed_once_in_the_background(cluster, clients, count, options):
    def read():
        return [cache.get_or_load("k", count, background=True, **options) for cache in clients]

    assert read() == [1, 1]
    cluster.advance(1.8)
    assert read() == [1, 1]
    cluster.advance(0.3)
    assert read()[0] == 1
    cluster.advance(0.1)
    assert read() == [2, 2]
    cluster.advance(5.1)
    assert read() == [3, 3]


def test_a_failing_refresh_keeps_the_value_and_is_spaced_out(cluster, cache, count):
    cache.get_or_load("k", lambda: "old", ttl=1, stale_while_revalidate=60)
    cluster.advance(1.1)
    for _ in range(20):
        assert cache.get_or_load("k", lambda: count() / 0, ttl=1, stale_while_revalidate=60) == "old"
        cluster.advance(0.2)
    assert count() - 1 == 2


def test_a_refresh_that_finds_nothing_removes_the_value(cluster, cache):
    options = {"ttl": 1, "stale_while_revalidate": 60, "negative_ttl": 0}
    cache.get_or_load("k", lambda: "old", **options)
    cluster.advance(1.1)
    cache.get_or_load("k", lambda: None, **options)
    cluster.advance(0.2)
    assert not cache.exists("k")


@pytest.mark.parametrize("result", [None, bytes(VALUE_LIMIT_BYTES + 1)], ids=["nothing", "too large"])
def test_a_refresh_that_stores_nothing_keeps_a_write_made_meanwhile(cluster, clients, result):
    (cache, other), options = clients, {"ttl": 1, "stale_while_revalidate": 60, "negative_ttl": 0}
    cache.get_or_load("k", lambda: "old", **options)
    cluster.advance(1.1)
    cache.get_or_load("k", lambda: other.set("k", "queued") and result, **options)
    cluster.advance(0.2)
    assert cache.get("k", level="all") == "queued"


def test_none_has_its_own_ttl(cache):
    for key, negative_ttl in (("default", None), ("short", 5), ("never", 0)):
        cache.get_or_load(key, lambda: None, ttl=100, negative_ttl=negative_ttl)
    assert [round(cache.ttl(key)) for key in ("default", "short", "never")] == [100, 5, 0]
    assert cache.get_or_load("short", lambda: "found", ttl=100) is None


def test_jitter_only_shortens(cache):
    for number in range(20):
        cache.get_or_load(f"k{number}", list, ttl=1000, jitter=0.2)
    ttls = [cache.ttl(f"k{number}") for number in range(20)]
    assert 799 < min(ttls) < 850 < 950 < max(ttls) <= 1000


@pytest.mark.parametrize(
    ("loader", "error"), [(lambda: 1 / 0, ZeroDivisionError), (object, InvalidRequest)], ids=["raises", "unencodable"]
)
def test_a_failed_load_holds_up_nobody(cluster, clients, loader, error):
    with pytest.raises(error):
        clients[0].get_or_load("k", loader, strict=True)
    began_s = cluster.now_s
    assert clients[1].get_or_load("k", lambda: 1) == 1
    assert cluster.now_s - began_s < 0.2


def test_callers_do_not_queue_for_a_value_that_is_never_stored(cluster, clients):
    first, second = clients
    first.get_or_load("k", lambda: None, negative_ttl=0)
    began_s = cluster.now_s
    first.get_or_load("k", lambda: second.get_or_load("k", lambda: None, negative_ttl=0), negative_ttl=0)
    assert cluster.now_s - began_s < 0.2


def test_a_minority_keeps_caching(count):
    cluster = SimulatedCluster.start(2)
    cache = cluster.client()
    for node in ("n1", "n2"):
        cluster.fault("crash", node=node)
    cluster.advance(30)
    cache.get("the client finds the last node")
    began_s = cluster.now_s
    assert [cache.get_or_load("k", count) for _ in range(3)] == [1, 1, 1]
    assert cluster.now_s - began_s < 1


def test_a_decorated_function(cache, count):
    @cache.cached(ttl=60)
    def area(width, height=1):
        """Documented."""
        return width * height, count()

    assert [area(2), area(2, 1), area(height=1, width=2), area(2.0)] == [(2, 1), (2, 1), (2, 1), (2.0, 2)]
    assert (area.__name__, area.__doc__, area.__wrapped__(3)) == ("area", "Documented.", (3, 3))
    area.invalidate(width=2)
    assert [area(2), area(2.0)] == [(2, 4), (2.0, 2)]
    cache.set("other", 1)
    area.invalidate_all()
    assert [area(2), area(2.0), cache.get("other")] == [(2, 5), (2.0, 6), 1]
    with pytest.raises(TypeError, match="width"):
        area()


def test_decorated_methods(cache, count):
    class Shop:
        def __init__(self, name):
            self.name = name

        @cache.cached(key="stock:{self.name}:{item}")
        def stock(self, item):
            return count()

        @classmethod
        @cache.cached()
        def brand(cls):
            return cls.__name__

        @staticmethod
        @cache.cached()
        def tax(rate):
            return count()

    class Outlet(Shop):
        pass

    assert [Shop(name).stock("tea") for name in "aba"] == [1, 2, 1]
    Shop("a").stock.invalidate("tea")
    Shop.stock.invalidate(Shop("b"), "tea")
    assert [Shop("a").stock("tea"), cache.get("stock:a:tea"), Shop("b").stock("tea")] == [3, 3, 4]
    assert [Shop.brand(), Outlet.brand(), Shop("a").tax(1), Shop.tax(1)] == ["Shop", "Outlet", 5, 5]
    with pytest.raises(InvalidRequest, match="tag"):
        Shop.stock.invalidate_all()


@pytest.mark.parametrize(
    "options",
    [
        {"ttl": 0},
        {"ttl": "soon"},
        {"serializer": "yaml"},
        {"ttl": [1]},
        {"stale_while_revalidate": 1},
        {"ttl": 1, "early_refresh": 1},
        {"background": "no"},
        {"strict": "no"},
        {"stale_if_error": 1},
        {"ttl": 1, "jitter": 5},
        {"negative_ttl": -1},
        {"lease": 0},
        {"stale_on": KeyboardInterrupt},
        {"max_wait": float("nan")},
        {"tags": "one"},
        {"level": "most"},
        {"tll": 3},
    ],
    ids=str,
)
def test_a_bad_option_is_named_before_anything_runs(cache, options):
    with pytest.raises(InvalidRequest, match=list(options)[-1]):
        cache.get_or_load("k", pytest.fail, **options)


def test_misuse(cache):
    cache.set_of("set").add("a")
    with pytest.raises(WrongType):
        cache.get_or_load("set", pytest.fail)
    with pytest.raises(InvalidRequest, match="loader"):
        cache.get_or_load("k", "a value")
    with pytest.raises(InvalidRequest, match="returns its result"):
        cache.cached(key="k")(lambda: (yield))
    with pytest.raises(InvalidRequest, match="above"):
        cache.cached()(classmethod(print))
    strong = cache.namespace("strong")
    strong.configure({"mode": "strong"}, level="all")
    with pytest.raises(LevelNotAvailable):
        strong.get_or_load("k", pytest.fail)


def test_a_refresh_has_its_own_arguments(cluster, cache, count):
    @cache.cached(ttl=1, stale_while_revalidate=60, ignore="log", background=True)
    def page(query, log):
        log.append(query["page"])
        return query["page"]

    query, log = {}, []
    for _ in range(3):
        for query["page"] in (1, 2):
            assert page(query, log) == query["page"]
        query["page"] = "changed"
        cluster.advance(1.1)
    assert log == [1, 2] * 3


def test_a_loader_is_not_run_after_its_caller_has_moved_on(cluster, cache, count):
    query = {}

    def load():
        return query["page"], count()

    for first in (1, 3, 5):
        for query["page"] in (0, 1):
            cache.get_or_load(str(query["page"]), load, ttl=1, stale_while_revalidate=60)
        query["page"] = "changed"
        cluster.advance(1.1)
        assert [cache.get("0"), cache.get("1")] == [(0, first), (1, first + 1)]


@pytest.mark.parametrize("is_decorated", [False, True])
def test_others_get_the_old_value_at_once_during_a_refresh_in_the_call(cluster, clients, is_decorated):
    cache, other = clients
    options = {"ttl": 1, "stale_while_revalidate": 60}
    cache.get_or_load("k", lambda: "old", **options)
    cluster.advance(1.1)
    began_s = cluster.now_s

    def load():
        return "new after " + other.get_or_load("k", pytest.fail, **options)

    if is_decorated:
        assert cache.cached(key="k", **options)(load)() == "new after old"
    else:
        assert cache.get_or_load("k", load, **options) == "new after old"
    assert cluster.now_s - began_s < 0.1


def test_arguments_that_cannot_be_copied_are_refreshed_in_the_call(cluster, cache, count):
    class Shop:
        def __init__(self):
            self.name, self.connection = "a", object()

        @cache.cached(key="{self.name}", ttl=1, stale_while_revalidate=60, background=True)
        def stock(self):
            return count()

    assert Shop().stock() == 1
    cluster.advance(1.1)
    assert [Shop().stock(), Shop().stock()] == [2, 2]


def test_a_result_is_not_stored_if_the_arguments_changed(cache):
    @cache.cached
    def page(query):
        query["page"] += 1
        return query["page"]

    assert page({"page": 1}) == 2
    assert not cache.exists(page.key({"page": 1}))


def test_a_method_of_a_pydantic_model(cache, count):
    class User(pydantic.BaseModel):
        id: int

        @cache.cached(ignore="db")
        def orders(self, db, year):
            return count()

    assert [User(id=number).orders(object(), 2020) for number in (1, 2, 1)] == [1, 2, 1]
    User(id=1).orders.invalidate(year=2020)
    assert User(id=1).orders(object(), 2020) == 3
    with pytest.raises(TypeError, match="year"):
        User(id=1).orders.invalidate()


def test_a_result_that_is_too_large_is_returned(cache):
    assert len(cache.get_or_load("k", lambda: [bytes(17 << 20)])[0]) == 17 << 20
    assert cache.get_or_load("k", lambda: "small") == "small"


@pytest.mark.parametrize("level", [None, "quorum"])
def test_only_the_first_owner_is_asked_about_a_miss_unless_the_level_is_higher(level):
    cluster = SimulatedCluster.start(1, nodes=3)
    cache = cluster.client(read_level="one")
    cluster.advance(3)
    counters = [machine.node.turn.counters for machine in cluster.world.machines.values()]
    before = sum(each.replica_reads for each in counters)
    assert cache.get_or_load("k", lambda: "loaded", level=level) == "loaded"
    assert (sum(each.replica_reads for each in counters) > before) == (level is not None)
