"""``s3fifo`` and ``lfu`` do what a naive S3-FIFO does, in bytes."""

from collections import deque
from copy import deepcopy

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.core.storage.eviction.s3fifo import LFU, PATIENCE_COUNT, PATIENCE_PER_VICTIM, S3FIFO, S3Fifo
from dynacache.core.storage.eviction.use_cells import RECENT_PERIODS
from dynacache.core.storage.primitives import key_hash
from tests.core.storage.builders import key_of
from tests.core.storage.eviction.stores import Store

LIMIT_BYTES = 1 << 16


class Naive:
    """A reference implementation of S3-FIFO, with exact use counts."""

    def __init__(self, tuning: tuple[float, int]) -> None:
        self.tuning = tuning
        self.small: deque[bytes] = deque()
        self.main: deque[bytes] = deque()
        self.sizes: dict[bytes, int] = {}
        self.uses: dict[bytes, int] = {}
        self.pressed = False
        self.period = 0
        self.period_bytes = 0.0
        self.read_in: dict[bytes, int] = {}

    def forget_old_read(self, key: bytes) -> None:
        period_count = 256 // (self.tuning[1] + 1) - 1
        if key in self.read_in and (self.period - self.read_in[key]) % period_count >= RECENT_PERIODS:
            del self.read_in[key]

    def wanted(self) -> float:
        return sum(self.sizes.values()) * self.tuning[0]

    def small_bytes(self) -> int:
        return sum(self.sizes[key] for key in self.small)

    def insert(self, key: bytes, size: int, returned: bool) -> None:
        held = self.small_bytes()
        self.sizes[key], self.uses[key] = size, 0
        self.period_bytes += size
        if self.period_bytes > sum(self.sizes.values()) * 0.05:
            self.period += 1
            self.period_bytes = 0.0
        room = self.wanted() if self.pressed else max(self.wanted(), LIMIT_BYTES * 0.01)
        if returned or (held > room and not self.pressed):
            self.main.append(key)
            return
        self.small.append(key)
        if held + size > room * 1.25 + 2 * size:
            self.main.append(self.small.popleft())

    def read(self, key: bytes) -> None:
        self.uses[key] = min(self.uses[key] + 1, self.tuning[1])
        self.read_in[key] = self.period

    def evict(self) -> bytes | None:
        """Return None if the search needs a probe."""
        self.pressed = True
        wanted = self.wanted()
        for _ in range(PATIENCE_COUNT):
            is_small = self.small and (self.small_bytes() >= wanted or not self.main)
            key = (self.small if is_small else self.main).popleft()
            self.forget_old_read(key)
            if not self.uses[key] and key not in self.read_in:
                del self.sizes[key], self.uses[key]
                return key
            self.uses[key] = 0 if is_small else max(0, self.uses[key] - 1)
            self.period_bytes += self.sizes[key] * 0.05
            self.main.append(key)
        return None


STEPS = st.lists(
    st.tuples(st.sampled_from(["insert", "insert", "insert", "read", "read", "evict"]), st.integers(0, 40)),
    max_size=300,
)


def distinct_slots(count: int) -> list[bytes]:
    """Keys that share no cell."""
    keys: list[bytes] = []
    taken, number = set(), 0
    while len(keys) < count:
        slot = key_hash(key_of(number)) & 0x3FF
        if slot not in taken:
            taken.add(slot)
            keys.append(key_of(number))
        number += 1
    return keys


KEYS = distinct_slots(41)


@pytest.mark.parametrize("name", ["s3fifo", "lfu"])
@given(steps=STEPS)
def test_victims_are_those_of_a_naive_s3_fifo(name: str, steps: list[tuple[str, int]]) -> None:
    naive, store = Naive(S3FIFO if name == "s3fifo" else LFU), Store(name, limit_bytes=LIMIT_BYTES)
    for step, number in steps:
        key = KEYS[number]
        if step == "insert" and not store.has(key):
            store.insert(key, number * 40, returned=number % 7 == 0)
            naive.insert(key, store.size(key), number % 7 == 0)
        elif step == "read" and store.has(key):
            store.read(key)
            naive.read(key)
        elif step == "evict" and naive.sizes and deepcopy(naive).evict():
            assert store.evict() == naive.evict()


def test_new_entries_stay_within_their_share_of_the_bytes() -> None:
    for name, share in (("s3fifo", 0.1), ("lfu", 0.01)):
        store = Store(name, 16, limit_bytes=250_000)
        policy = store.policy
        assert isinstance(policy, S3Fifo)
        for number in range(6_000):
            store.request(key_of(number), 2_000)
            if number > 2_000:
                assert policy.small.size_bytes <= share * policy.entry_bytes + 2 * store.size(key_of(number))
        assert policy.small.size_bytes > share * policy.entry_bytes / 2


def test_a_scan_does_not_evict_used_entries() -> None:
    store = Store("s3fifo", 16)
    hot = [b"hot:%d" % number for number in range(100)]
    for _ in range(3):
        for key in hot:
            store.request(key, 300)
    for number in range(5_000):
        store.request(key_of(number), 300)
    assert sum(map(store.has, hot)) == len(hot)


def test_finding_a_victim_takes_bounded_work_when_all_entries_were_used() -> None:
    store = Store("lfu", 4)
    for number in range(2_000):
        store.insert(key_of(number))
    for _ in range(15):
        for key in store.all_keys():
            store.read(key)
    policy = store.policy
    assert isinstance(policy, S3Fifo)
    before = bytes(policy.cells)
    assert store.evict() is not None
    assert sum(a != b for a, b in zip(before, policy.cells, strict=True)) <= PATIENCE_COUNT + PATIENCE_PER_VICTIM


def test_a_ghost_hit_enters_the_main_queue() -> None:
    store = Store("s3fifo", limit_bytes=12_500)
    for number in range(100):
        store.insert(key_of(number))
    for key, returned in ((b"new", False), (b"back", True)):
        store.evict()
        store.insert(key, returned=returned)
    for number in range(100, 130):
        store.evict()
        store.insert(key_of(number))
    assert (store.has(b"new"), store.has(b"back")) == (False, True)


@pytest.mark.parametrize("name", ["s3fifo", "lfu"])
def test_keys_in_use_survive_the_keys_that_share_their_cells(name):
    store = Store(name, limit_bytes=1)
    for number in range(1_000):
        store.request(key_of(number), 1_000)
    hot = []
    for number in range(1_000, 5_000):
        if number % 20 == 0:
            hot.append(b"hot:%d" % number)
            store.request(hot[-1], 1_000)
            store.policy.touch(map(key_hash, hot))
        store.request(key_of(number), 1_000)
    assert [key for key in hot if not store.has(key)] == []


def test_a_read_that_is_reported_before_the_write_arrives_still_counts():
    store = Store("s3fifo", limit_bytes=12_500)
    for number in range(200):
        store.request(key_of(number), 100)
    store.read(b"hot")
    for key in (b"hot", *map(key_of, range(200, 250))):
        store.request(key, 100)
    assert store.has(b"hot")


def test_a_new_key_outlasts_unused_ones_behind_a_long_run_of_used_ones():
    store = Store("s3fifo")
    keys = list(map(key_of, range(600)))
    for key in keys:
        store.insert(key, returned=True)
    store.policy.touch(map(key_hash, keys[:500]))
    store.insert(b"new")
    assert store.evict() in keys[500:]


@pytest.mark.parametrize("name", ["s3fifo", "lfu"])
@pytest.mark.parametrize("uses", [0, 3])
@pytest.mark.parametrize("is_written_first", [False, True])
def test_a_few_new_keys_outlast_the_restored_ones(name, uses, is_written_first):
    store = Store(name, limit_bytes=4 << 20)
    new = [b"new:%d" % number for number in range(100)]
    old = list(map(key_of, range(2_000)))
    for keys in (new, old) if is_written_first else (old, new):
        store.policy.is_restoring = keys is old
        for key in keys:
            store.insert(key, 2_000 if keys is old else 10)
    store.policy.touch(map(key_hash, old * uses))
    assert {store.evict() for _ in range(5)} <= set(old)


def test_a_key_in_constant_use_is_reported_in_every_period():
    store = Store("s3fifo", limit_bytes=125_000)
    store.insert(b"hot", returned=True)
    policy = store.policy
    reports = 0
    for number in range(2_000):
        store.request(key_of(number), 1_000)
        if number >= 1_000:
            reports += policy.news[policy.cells[key_hash(b"hot") & policy.mask]]
        store.request(b"hot", 1_000)
    assert 19 <= reports <= 21
