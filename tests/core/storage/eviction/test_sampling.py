"""The sampled policies: ``lru`` stays close to exact LRU, ``ttl`` evicts what expires soon, ``random`` anything."""

from collections import Counter, OrderedDict

import pytest

from tests.core.storage.builders import key_of
from tests.core.storage.eviction.stores import Store
from tests.traces import generated_trace


def exact_hits(keys: list[bytes], capacity: int, moves: bool = True) -> int:
    order: OrderedDict[bytes, None] = OrderedDict()
    hits = 0
    for key in keys:
        if key in order:
            if moves:
                order.move_to_end(key)
            hits += 1
            continue
        order[key] = None
        if len(order) > capacity:
            order.popitem(last=False)
    return hits


@pytest.mark.slow
@pytest.mark.parametrize(("shards", "capacity"), [(16, 300), (16, 1_000), (1024, 200), (1024, 1_000)])
def test_the_hit_ratio_on_a_web_like_trace_is_within_a_point_of_exact_lru(shards: int, capacity: int) -> None:
    keys = generated_trace()
    store = Store("lru", shards, limit_bytes=1 << 21)
    hits = sum(store.request(key, capacity) for key in keys)
    assert abs(hits - exact_hits(keys, capacity)) / len(keys) < 0.01
    assert hits > exact_hits(keys, capacity, moves=False), "reads count"


def test_frequently_read_keys_stay_while_ticks_wrap():
    store, hot = Store("lru", 8), [b"hot:%d" % number for number in range(20)]
    for key in hot:
        store.request(key, 200)
    misses = 0
    for number in range(5_000):
        store.request(key_of(number), 200)
        misses += not store.request(hot[number % 20], 200)
    assert misses < 25, "exact LRU has none; a sample may be unlucky once in two hundred times"


def test_the_ttl_policy_evicts_by_expiry_and_persistent_keys_last():
    store = Store("ttl")
    ttls = {key_of(number): (number * 7_919 % 100 + 1) * 1_000 if number % 4 else 0 for number in range(100)}
    for key, expire_ms in ttls.items():
        store.insert(key, expire_ms=expire_ms)
    order = [store.evict() for _ in range(100)]
    assert sum(ttls[key] or 101_000 for key in order[:25]) / 25 < 30_000
    assert sum(not ttls[key] for key in order[-25:]) > 15


def test_random_reaches_every_key():
    first = Counter()
    for seed in range(300):
        store = Store("random", seed=seed)
        for number in range(12):
            store.insert(key_of(number))
        first[store.evict()] += 1
    assert len(first) == 12
    assert max(first.values()) < 60
