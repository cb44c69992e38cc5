"""Eviction groups: the choice of a victim, memory shares, and changes of settings that lose no entry."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.namespaces.settings import GROUPS_LIMIT
from dynacache.core.storage.eviction.groups import Group, Groups, GroupSettings, make_policy
from dynacache.core.storage.eviction.policy import EvictionPolicy
from dynacache.core.storage.eviction.s3fifo import S3Fifo
from dynacache.core.storage.eviction.sampling import LeastRecentlyUsed
from dynacache.core.storage.primitives import key_hash
from dynacache.errors import InvalidOption
from tests.core.storage.builders import table_of

RECORD = bytes(100)


def prefix_of(name: str) -> bytes:
    return b"\0%c%s" % (len(name), name.encode())


class GroupedStore:
    """A table set whose keys belong to groups."""

    def __init__(self, policy: str = "lru") -> None:
        self.live = table_of(8)[0]
        self.groups = Groups(self.live, random.Random(1), 1 << 20, policy)

    def insert(self, name: str, number: int) -> bytes:
        key = (prefix_of(name) if name else b"") + b"%d" % number
        if self.live.get(key_hash(key) % 8, key) is None:
            self.live.insert(
                key_hash(key) % 8, key, RECORD, self.groups.policy_of(key).admit(key_hash(key), 140, False)
            )
        return key

    def evict(self, writer: EvictionPolicy | None = None) -> bytes | None:
        victim = self.groups.victim(None, writer)
        if victim is None:
            return None
        self.live.remove(*victim[2:4])
        return victim[3]

    def settle(self) -> None:
        while self.groups.is_moving:
            self.groups.tend(3)

    def check(self) -> None:
        """Every key is counted once, and by its own policy unless it has yet to move."""
        assert sum(group.policy.count for group in self.groups.groups()) == self.live.count
        for entry in [entry for shard in range(8) for entry in self.live.entries(shard)]:
            policy = self.groups.policy_of(entry[3])
            assert self.groups.is_moving or entry[0].queue in (policy.small, policy.main)

    def group(self, name: str) -> Group:
        return next(
            group for group in self.groups.groups() if group.settings.prefix == (prefix_of(name) if name else b"")
        )


NAMES = st.sampled_from(["", "a", "b", "c"])
CHANGES = st.lists(
    st.tuples(
        st.sampled_from(["a", "b"]), st.sampled_from(["", "lru", "ttl", "noeviction"]), st.sampled_from([0.0, 0.2])
    ),
    max_size=2,
    unique_by=lambda each: each[0],
)


@given(
    steps=st.lists(
        st.one_of(
            st.tuples(st.just("insert"), NAMES, st.integers(0, 40)),
            st.tuples(st.just("change"), st.sampled_from(["lru", "s3fifo", "random"]), CHANGES),
            st.tuples(st.just("tend"), st.just(""), st.integers(1, 20)),
            st.tuples(st.just("evict"), st.just(""), st.just(0)),
        ),
        max_size=80,
    )
)
def test_every_key_is_counted_once_whatever_changes(steps: list[tuple[str, str, object]]) -> None:
    store = GroupedStore()
    for step, name, value in steps:
        if step == "insert" and isinstance(value, int):
            store.insert(name, value)
        elif step == "change" and isinstance(value, list):
            store.groups.change(
                name, [GroupSettings(prefix_of(group), policy, share) for group, policy, share in value]
            )
        elif step == "tend" and isinstance(value, int):
            store.groups.tend(value)
        elif step == "evict":
            evictable = sum(group.policy.count for group in store.groups.groups() if group.policy.evicts)
            assert (store.evict() is not None) == (evictable > 0)
        store.check()
    store.settle()
    store.check()


def test_keys_without_settings_belong_to_the_default_group() -> None:
    store = GroupedStore("s3fifo")
    store.groups.change("s3fifo", [GroupSettings(prefix_of("a"), "lru")])
    store.settle()
    assert isinstance(store.groups.policy_of(prefix_of("a") + b"key"), LeastRecentlyUsed)
    for key in (b"key", b"\0\0key", prefix_of("ab") + b"key", prefix_of("b"), b"\0", b""):
        assert store.groups.policy_of(key) is store.groups.default
    store.groups.change("s3fifo", [])
    store.settle()
    assert not store.groups.routed


def test_the_group_furthest_above_its_fair_share_evicts_first() -> None:
    store = GroupedStore()
    store.groups.change("lru", [GroupSettings(prefix_of("a"), "lru"), GroupSettings(prefix_of("b"), "lfu")])
    for number in range(40):
        store.insert("a", number)
    for number in range(100):
        store.insert("b", number)
        store.insert("", number)
    victims = [store.evict() for _ in range(120)]
    assert not any(key is not None and key.startswith(prefix_of("a")) for key in victims)
    assert 30 <= sum(group.policy.count for group in [store.group("b")]) <= 50


def test_a_noeviction_group_gets_room_only_from_groups_above_their_share() -> None:
    store = GroupedStore()
    store.groups.change("lru", [GroupSettings(prefix_of("a"), "noeviction")])
    for number in range(100):
        store.insert("a", number)
    store.insert("", 1)
    writer = store.group("a").policy
    assert store.evict(writer) is None
    assert store.evict(store.groups.default) == b"1"
    for number in range(150):
        store.insert("", number)
    assert store.evict(writer) is not None


def test_a_group_that_exceeds_its_share_is_reported() -> None:
    store = GroupedStore()
    store.groups.change("lru", [GroupSettings(prefix_of("a"), "", 0.25)])
    for number in range(10):
        key = store.insert("a", number)
    held = store.group("a").policy.entry_bytes
    assert store.groups.over_share(key, 100, 4 * (held + 100)) is None
    assert store.groups.over_share(key, 101, 4 * (held + 100)) is store.group("a").policy
    assert store.groups.over_share(b"key", 1 << 30, 1) is None


def test_a_group_above_its_share_is_reported_while_it_can_evict() -> None:
    store = GroupedStore()
    store.groups.change(
        "lru", [GroupSettings(prefix_of("a"), "", 0.25), GroupSettings(prefix_of("b"), "noeviction", 0.1)]
    )
    for number in range(10):
        store.insert("a", number)
        store.insert("b", number)
    held = store.group("a").policy.entry_bytes
    assert store.groups.above_share(4 * held) is None
    assert store.groups.above_share(4 * held - 4) is store.group("a").policy


def test_a_group_without_room_is_reported() -> None:
    store = GroupedStore()
    store.groups.change("lru", [GroupSettings(prefix_of("a"), "", 0.25), GroupSettings(prefix_of("b"), "lru")])
    for number in range(10):
        store.insert("a", number)
        store.insert("b", number)
    held = store.group("a").policy.entry_bytes
    assert store.groups.without_room(4 * held + 4) == []
    assert store.groups.without_room(4 * held) == [prefix_of("a")]


def test_a_second_change_supersedes_the_first() -> None:
    store = GroupedStore()
    for number in range(50):
        store.insert("a", number)
    store.groups.change("lru", [GroupSettings(prefix_of("a"), "ttl")])
    store.groups.change("lfu", [GroupSettings(prefix_of("a"), "lru")])
    store.check()
    store.settle()
    assert isinstance(store.groups.default, S3Fifo)
    assert isinstance(store.group("a").policy, LeastRecentlyUsed)
    store.check()


def test_settings_that_do_not_change_keep_their_policy() -> None:
    store = GroupedStore()
    settings = GroupSettings(prefix_of("a"), "lru", 0.5)
    store.groups.change("lru", [settings])
    store.settle()
    policy = store.group("a").policy
    store.groups.change("lru", [GroupSettings(prefix_of("a"), "lru", 0.1), GroupSettings(prefix_of("b"), "lru")])
    store.settle()
    assert store.group("a").policy is policy
    assert store.group("a").settings.memory_share == 0.1


def test_invalid_policies_change_nothing() -> None:
    store = GroupedStore()
    with pytest.raises(InvalidOption, match="'fifo'"):
        store.groups.change("lru", [GroupSettings(prefix_of("a"), "fifo")])
    with pytest.raises(InvalidOption, match="'clock'"):
        make_policy("clock", store.live, random.Random(1), 1 << 20)
    assert not store.groups.routed


def test_the_number_of_groups_is_limited() -> None:
    store = GroupedStore()
    names = [f"n{number:03}" for number in range(GROUPS_LIMIT + 5)]
    store.groups.change("lru", [GroupSettings(prefix_of(name), "lfu") for name in reversed(names)])
    store.settle()
    assert len(store.groups.groups()) == 1 + GROUPS_LIMIT
    assert store.groups.policy_of(prefix_of(names[-1]) + b"key") is store.groups.default
    assert store.groups.policy_of(prefix_of(names[0]) + b"key") is not store.groups.default
