"""Invariants of every eviction policy under random operations, and the growth of its counters."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.storage.eviction.policy import LEAST_CELLS, EvictionPolicy
from dynacache.core.storage.primitives import key_hash
from tests.core.storage.builders import key_of, table_of
from tests.core.storage.eviction.stores import POLICIES, Store

STEPS = st.lists(
    st.tuples(st.sampled_from(["insert", "insert", "read", "remove", "evict", "evict", "spare"]), st.integers(0, 25)),
    max_size=400,
)


@pytest.mark.parametrize("name", POLICIES)
@given(steps=STEPS, limit_bytes=st.sampled_from([1, 1 << 20]))
def test_a_victim_is_always_found_and_every_byte_is_counted(
    name: str, steps: list[tuple[str, int]], limit_bytes: int
) -> None:
    store = Store(name, limit_bytes=limit_bytes)
    for step, number in steps:
        key = key_of(number)
        if step == "read":
            store.read(key)
        elif step == "insert" and not store.has(key):
            store.insert(key, number * 50, expire_ms=number % 3 * 1_000, returned=number % 5 == 0)
        elif step == "remove" and store.has(key):
            store.remove(key)
        elif step in ("evict", "spare"):
            spared = key if step == "spare" else None
            others = [each for each in store.all_keys() if each != spared]
            victim = store.evict(spared)
            assert victim in others if others else victim is None
        assert store.policy.count == store.live.count
        assert store.policy.entry_bytes == sum(map(store.size, store.all_keys()))
    for _ in store.all_keys():
        assert store.evict() is not None
    assert store.evict() is None


@pytest.mark.parametrize("name", POLICIES)
def test_a_victim_that_is_not_evicted_stays_tracked(name: str) -> None:
    store = Store(name)
    for number in range(5):
        store.insert(key_of(number))
    for _ in range(20):
        assert store.policy.victim(None) is not None
    assert len({store.evict() for _ in range(5)}) == 5


@pytest.mark.parametrize("name", POLICIES)
def test_victims_depend_on_operations_and_the_seed_alone(name: str) -> None:
    def victims(seed: int) -> list[bytes | None]:
        store = Store(name, shards=32, seed=seed)
        for number in range(1_000):
            store.request(key_of(number * 7_919 % 400), 100)
        return [store.evict() for _ in range(100)]

    assert victims(5) == victims(5)
    assert (victims(5) != victims(6)) == (name in ("lru", "ttl", "random"))


def test_noeviction_selects_no_victim() -> None:
    store = Store("noeviction")
    store.insert(b"key")
    store.read(b"key")
    assert store.evict() is None
    assert not store.policy.evicts
    store.remove(b"key")
    assert (store.policy.count, store.policy.entry_bytes) == (0, 0)


def test_cells_double_with_the_entries_up_to_a_share_of_the_limit_and_keep_their_counts():
    store = Store("lfu", limit_bytes=1 << 23)
    store.policy.cells, store.policy.mask = bytearray(64), 63
    store.insert(b"hot")
    for _ in range(6):
        store.read(b"hot")
    for key in [key for key in map(key_of, range(300)) if (key_hash(key) ^ key_hash(b"hot")) & 63]:
        store.insert(key)
    assert (len(store.policy.cells), store.policy.mask) == (2_048, 2_047)
    assert store.policy.cells[key_hash(b"hot") & 2_047] % 16 == 6
    small = Store("lfu", limit_bytes=1 << 14)
    for number in range(1_000):
        small.insert(key_of(number))
    assert len(small.policy.cells) == 1_024


def test_many_cells_double_in_steps_and_keep_their_counts():
    policy = EvictionPolicy(table_of()[0], 1 << 30)
    policy.main.count = 1 << 20
    policy.cells[5] = 3
    steps = list(iter(policy.grow, 0))
    assert max(steps) == 1 << 20
    assert len(policy.cells) == policy.mask + 1 == LEAST_CELLS + sum(steps) == 1 << 22
    assert set(policy.cells[5::LEAST_CELLS]) == {3}
