"""Eviction keeps its quality and its cost per victim when values, searches or stores are large."""

import cProfile
from itertools import islice

import pytest

from dynacache.common.namespaces.names import prefix
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.core.storage.eviction.policy import EvictionPolicy
from dynacache.core.storage.eviction.watermarks import TRACE_LIMIT
from dynacache.core.storage.primitives import key_hash
from tests.builds import in_pure_build
from tests.core.storage.builders import START_MS, engine_of, key_of, table_of, value


def load(engine, count):
    keys = list(map(key_of, range(count)))
    record = value(200)
    for key in keys:
        engine.put(0, key, record)
    return keys


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["s3fifo", "lfu"])
@pytest.mark.parametrize("page_bytes", [20_000, 300_000])
@pytest.mark.parametrize("starts_full", [False, True])
def test_unread_large_values_evict_no_key_in_use(policy, page_bytes, starts_full):
    engine = engine_of(1, limit_bytes=16 << 20, eviction=policy)
    page = value(page_bytes)
    keys = map(key_of, range(6_000))
    for key in islice(keys, starts_full * (17 << 20) // page_bytes):
        engine.put(0, key, page)
    hot = list(islice(keys, 2_500))
    for key in hot:
        engine.put(0, key, value(200))
        engine.get(0, key, START_MS)
    for _ in range(20):
        engine.groups.touch(b"", map(key_hash, hot))
        for key in islice(keys, (2 << 20) // page_bytes):
            engine.put(0, key, page)
    assert engine.evicted
    assert [key for key in hot if engine.peek(0, key) is None] == []


def test_a_few_unread_large_values_are_found_among_many_small_keys_in_use():
    engine = engine_of(1, limit_bytes=256 << 20)
    hot = list(map(key_of, range(9_000)))
    record = value(10)
    for number, key in enumerate(hot, 1):
        engine.put(0, key, record)
        if number % 3_000 == 0:
            engine.put(0, b"unread:%d" % number, value(100_000))
    engine.groups.touch(b"", list(map(key_hash, hot)) * 3)
    engine.evictor.evict(None, engine.budget.used_bytes - 250_000)
    assert engine.evicted == 3


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["s3fifo", "lfu", "lru", "ttl", "random"])
@pytest.mark.parametrize("reads", [0, 15])
@in_pure_build
def test_room_for_a_large_value_takes_little_searching_and_copying(policy, reads):
    engine = engine_of(1, limit_bytes=3 << 20, eviction=policy)
    engine.groups.touch(b"", list(map(key_hash, load(engine, 8_000))) * reads)
    profile = cProfile.Profile(builtins=False)
    profile.runcall(engine.evictor.evict, None, engine.budget.used_bytes - 500_000)
    assert sum(entry.callcount for entry in profile.getstats()) < (73 if reads else 23) * engine.evicted
    engine.store.set_limit(engine.budget.used_bytes)
    assert engine.store.clean(10**6) < engine.evicted / 2


def test_lru_spares_the_recently_read_neighbors_of_its_victims():
    engine = engine_of(1, limit_bytes=16 << 20, eviction="lru")
    hot = load(engine, 6_000)[::3]
    engine.groups.touch(b"", map(key_hash, hot))
    engine.evictor.evict(None, engine.budget.used_bytes - 400_000)
    assert all(engine.peek(0, key) for key in hot)


def test_cells_grow_beyond_four_million_entries():
    policy = EvictionPolicy(table_of()[0], 4 << 30)
    policy.main.count = 8_000_000
    while policy.grow():
        pass
    assert policy.mask >= 4 * policy.count


def test_a_namespace_has_cells_for_its_entries_until_it_is_empty():
    engine = engine_of(1, limit_bytes=1 << 20)
    engine.store.set_groups([GroupSettings(prefix("web"), "lru")])
    keys = [prefix("web") + key_of(number) for number in range(3_000)]
    cells = engine.groups.policy_of(keys[0]).cells
    first = len(cells)
    for key in keys:
        engine.put(0, key, value(10))
    assert len(cells) >= 4 * len(keys) > first
    for key in keys:
        engine.store.remove(0, key)
    engine.cleanup.collect(START_MS)
    assert len(cells) == first
    assert engine.budget.used_bytes == engine.store.recount().total_bytes


@pytest.mark.parametrize(("limit_bytes", "is_exact"), [(256 << 20, False), (1 << 30, True)])
def test_a_larger_store_keeps_more_traces(limit_bytes, is_exact):
    watermarks = engine_of(1, limit_bytes=limit_bytes).store.ghosts.watermarks
    watermarks.forget(0, [(number, START_MS << 16) for number in range(3 * TRACE_LIMIT)], START_MS)
    assert (watermarks.of(0) == 0) == is_exact
