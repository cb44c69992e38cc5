"""A cached function's `many`, and `get_or_load_many`."""

import functools
import itertools
import uuid

import anyio
import attrs
import pytest

import dynacache
from dynacache import InvalidRequest
from dynacache.caching.cache_aside import batch_of
from dynacache.caching.loading.batch_loads import ITEMS_LIMIT
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.steps import Invoke, Sleep
from dynacache.common import fast_paths
from dynacache.common.wire.messages import GET, GET_HITS, MISS, SET
from dynacache.common.wire.metadata import META_FILL_TOKEN, META_LEASE
from sim.cluster import SimulatedCluster
from tests.caching.loading.outage import Outage


@attrs.frozen
class User:
    id: object


def load_user(user_id) -> User:
    return User(user_id)


def load_users(ids) -> dict[object, User]:
    return {each: User(each) for each in ids}


@pytest.fixture(scope="module")
def cluster():
    return SimulatedCluster.start(1, nodes=3)


@pytest.fixture
def cache(cluster):
    return cluster.client(read_level="one").namespace(uuid.uuid4().hex)


class Loader(list):
    def __call__(self, ids, **shared):
        self.append(ids)
        return load_users(ids)


@pytest.fixture
def loader():
    return Loader()


def test_entries_and_invalidations_are_those_of_the_single_form(cache, loader):
    user = cache.cached(ttl=60, tags=["user:{user_id}"], strict=True)(load_user)
    user(2)
    assert list(user.many([3, 2, 1, 3], loader).items()) == [(3, User(3)), (2, User(2)), (1, User(1))]
    assert user(1) == User(1)
    user.invalidate(1)
    cache.invalidate_tag("user:3")
    assert [user.many(iter([1, 2, 3]), loader), user.many([], loader)] == [load_users([1, 2, 3]), {}]
    assert loader == [[3, 1], [1, 3]]
    assert attrs.evolve(user.statistics(), load_seconds=0) == dynacache.LoadStatistics(hits=3, misses=5, loads=3)


def test_keys_share_their_shape_with_get_or_load(cache):
    cache.get_or_load_many(["a", "b"], load_users, tags=lambda key: [key], strict=True)
    cache.invalidate_tag("b")
    assert [cache.get_or_load(key, functools.partial(load_user, 0)) for key in "ab"] == [User("a"), User(0)]


def test_round_trips(cache, loader, monkeypatch):
    user = cache.cached(ttl=60)(load_user)
    user(0)
    sent = []
    run = cache.run
    monkeypatch.setattr(cache, "run", lambda calls: (sent.append([each.message[0] for each in calls]), run(calls)))
    assert user.many(range(50), loader) == user.many(range(50), loader) == load_users(range(50))
    assert sent == [[GET_HITS] * 3, [GET] * 49, [SET] * 49, [GET_HITS] * 3]


@pytest.mark.parametrize("enabled", [True, False])
@pytest.mark.parametrize("window", ["stale_while_revalidate", "stale_if_error"])
def test_only_fresh_results_of_the_right_shape_are_hits(cluster, cache, loader, monkeypatch, window, enabled):
    monkeypatch.setattr(fast_paths, "enabled", enabled)
    user = cache.cached(ttl=2, **{window: 60})(load_user)
    user(0)
    cluster.advance(2.1)
    cache.set(user.key(1), {"id": 1})
    user.many(range(2, 10), load_users)
    user.invalidate(2)
    assert user.many(range(10), loader) == user.many(range(10), loader) == load_users(range(10))
    assert loader == [[0, 1, 2]]


def test_an_overtaken_or_omitted_item_is_not_stored(cache):
    def load(keys):
        cache.invalidate("overtaken")
        return {"overtaken": 1, "none": None, "unasked": 2}

    assert cache.get_or_load_many(["overtaken", "none", "omitted"], load) == {"overtaken": 1, "none": None}
    assert list(cache.scan(level="all")) == [b"none"]


def test_items_and_shared_arguments(cache, loader):
    class Shop:
        @cache.cached(ignore=["self", "db"])
        def price(self, db, product, currency="EUR") -> User:
            pytest.fail("not cached")

    price = Shop().price
    price.many(["tea", ("tea", "USD"), ("tea", "EUR")], loader, db=object())
    price.many([("a", "b")], loader, db=object(), currency="CHF")
    assert loader == [["tea", ("tea", "USD")], [("a", "b")]]
    assert [price(None, "tea"), price(None, "tea", "USD")] == [User("tea"), User(("tea", "USD"))]
    assert price(None, ("a", "b"), "CHF") == User(("a", "b"))
    with pytest.raises(TypeError, match="db"):
        price.many(["tea"], loader)
    with pytest.raises(TypeError, match="product, currency"):
        price.many([(1, 2, 3)], loader, db=None)


def test_an_item_without_a_key_or_tags_is_loaded_each_time(cache, loader):
    user = cache.cached(tags=lambda user_id: [str(1 / user_id)])(load_user)
    items = [1, object(), 0]
    assert user.many(items, loader) == user.many(items, loader) == load_users(items)
    assert loader == [items, items[1:]]


def test_waiting_batches_poll_one_key_between_them():
    runtime = Outage()
    reads = []

    def until_it_sleeps(steps):
        while not isinstance(step := next(steps), Sleep | Invoke):
            reads.extend(step)
            for call in step:
                call.reply = [MISS, 0, 0, {META_FILL_TOKEN: b"token", META_LEASE: False}]
        return step

    keys = list(map(str, range(100)))
    first, second = (batch_of(Requests(Options(), b"id"), keys, dict.fromkeys, (), {}).run(runtime) for _ in range(2))
    for steps in (first, first, second):
        until_it_sleeps(steps)
    assert until_it_sleeps(second).event is not None
    reads.clear()
    for _ in range(80):
        runtime.time_s += until_it_sleeps(first).seconds
    assert len(reads) == 80


def test_nested_calls_do_not_wait_for_their_own_caller(cluster, cache):
    began_s = cluster.now_s
    assert cache.get_or_load_many(["a"], lambda keys: {"a": cache.get_or_load("a", list)}) == {"a": []}
    assert cache.get_or_load("b", lambda: cache.get_or_load_many(["b"], dict.fromkeys)) == {"b": None}
    assert cluster.now_s - began_s < 1


@pytest.mark.parametrize(
    ("keys", "load"),
    [
        ("ab", dict.fromkeys),
        ([None], dict.fromkeys),
        ([["a"]], dict.fromkeys),
        (range(ITEMS_LIMIT + 1), dict.fromkeys),
        (["a"], None),
        (["a"], list),
        (["7"], lambda keys: {7: "row"}),
    ],
)
def test_misuse(cache, keys, load):
    with pytest.raises(InvalidRequest):
        cache.get_or_load_many(keys, load)


def test_overlapping_batches_load_each_item_once_and_never_deadlock(cluster):
    loaded = []
    results = []

    def work(cache, keys):
        def load(missing):
            loaded.extend(missing)
            cache.host.sleep(4)  # longer than a lease
            return dict.fromkeys(missing)

        results.append(cache.get_or_load_many(keys, load) == dict.fromkeys(keys))

    groups = [[f"{letter}{number}" for number in range(5)] for letter in "abc"]
    for first, second in itertools.permutations(groups, 2):
        client = cluster.client()
        client.host.start_thread(functools.partial(work, client, first + second), "batch")
    cluster.advance(5)
    assert results == [True] * 6
    assert sorted(loaded) == [*itertools.chain(*groups)]


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("near_cache", [None, dynacache.NearCache()])
def test_every_kind_of_client_and_function(backend, near_cache, loader):
    url = f"memory://batches/{uuid.uuid4().hex}"
    options = {"key": "{user_id}", "ttl": 600, "timeout": 60}
    users = load_users(range(10))

    async def user(user_id) -> User:
        return User("refreshed")

    async def load(ids):
        return loader(ids)

    async def main():
        async with dynacache.connect(url, near_cache=near_cache) as client:
            with dynacache.Client(url, near_cache=near_cache) as blocking:
                for each in (client, blocking):
                    assert await each.cached(**options)(user).many(users, load) == users
                    assert each.cached(**options)(load_user).many(users, loader) == users
            assert await client.cached(**options)(user).refresh(1) == User("refreshed")
            assert await client.get_or_load_many(["1"], load_users, ttl=600, timeout=60) == {"1": User("refreshed")}
        assert len(loader) == 1
        for closed in (client, blocking):
            assert await closed.cached(**options)(user).many(users, load) == users
            assert closed.cached(**options)(load_user).many(users, loader) == users

    anyio.run(main, backend=backend)
