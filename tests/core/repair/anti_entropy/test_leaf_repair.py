"""Repair of differing leaves: batches, limits and postponed leaves."""

from collections import deque

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.placement.partitions import key_hash
from dynacache.common.wire.messages import ENTRIES, GROUP_LIMIT_KEYS, RECORDS
from dynacache.config.storage import StorageSettings
from dynacache.core.repair.anti_entropy import leaf_repair, responder
from dynacache.core.repair.anti_entropy.leaf_repair import (
    LARGE_RECORD_BYTES,
    LEAVES_LIMIT,
    MESSAGE_LIMIT_BYTES,
    SCAN_LIMIT,
    WANTED_LIMIT,
    take_batch,
)
from dynacache.core.storage.replica import Replica
from tests.core.repair.anti_entropy.world import World

ONE_PARTITION = [key for index in range(32_000) if not key_hash(key := b"key%d" % index) >> 28]
SIZES = st.one_of(st.integers(0, 2_000), st.sampled_from([LARGE_RECORD_BYTES - 3, LARGE_RECORD_BYTES, 2 << 20]))


@given(st.lists(SIZES, max_size=40), st.integers(1_000, 2 << 20))
def test_batches_are_bounded_and_large_records_alone(sizes: list[int], limit_bytes: int) -> None:
    records = [(index, b"key", bytes(size)) for index, size in enumerate(sizes)]
    left = deque(records)
    found = []
    while left:
        found.append(take_batch(left, limit_bytes))
    assert [each for batch in found for each in batch] == records
    for batch in found:
        total = sum(3 + len(record) for _, _, record in batch)
        assert len(batch) == 1 or total <= min(limit_bytes, MESSAGE_LIMIT_BYTES)
        assert len(batch) == 1 or all(3 + len(record) <= LARGE_RECORD_BYTES for _, _, record in batch)


def test_batches_hold_a_bounded_number() -> None:
    left = deque([(1, b"k", b"")] * (GROUP_LIMIT_KEYS + 1))
    assert len(take_batch(left, MESSAGE_LIMIT_BYTES)) == GROUP_LIMIT_KEYS
    assert len(left) == 1


def test_lists_are_bounded_in_leaves_and_partitions() -> None:
    world = World(partitions=64)
    for index in range(2_000):
        world.write(b"key%d" % index, b"value", "a", reaches=())
    world.run(60)
    assert world.equal()
    lists = [message.partitions for message in world.messages if message[0] == ENTRIES]
    assert len(lists) > 1
    assert all(len(parts) <= SCAN_LIMIT for parts in lists)
    assert all(sum(len(part[2]) // 2 for part in parts) <= LEAVES_LIMIT for parts in lists)


def _one_large_replica(monkeypatch: pytest.MonkeyPatch, initiator: str) -> tuple[World, list[int]]:
    """Only "a" has entries, about 250 for each leaf of the other's tree. Also return the lengths of all listings."""
    monkeypatch.setattr(leaf_repair, "LISTED_LIMIT", 40)
    monkeypatch.setattr(responder, "LISTED_LIMIT", 40)
    lengths, original = [], Replica.leaf_entries

    def leaf_entries(*arguments):
        lengths.append(len(listed := original(*arguments)))
        return listed

    monkeypatch.setattr(Replica, "leaf_entries", leaf_entries)
    world = World(partitions=16)
    for key in ONE_PARTITION:
        world.write(key, b"value", "a", reaches=())
    for name, owner in world.owners.items():
        for view in owner.anti_entropy.context.peers.values():
            view.due_s = world.now_s + (10 if name == initiator else 1e6)
    return world, lengths


@pytest.mark.slow
@pytest.mark.parametrize("initiator", ["a", "b"])
def test_a_large_leaf_is_listed_in_pieces_on_both_sides(monkeypatch: pytest.MonkeyPatch, initiator: str) -> None:
    world, lengths = _one_large_replica(monkeypatch, initiator)
    world.run(14)
    assert world.equal()
    assert world.counters(initiator).exchanges == world.total("exchanges") == 1
    assert max(lengths) <= 2 * 40


def test_a_leaf_with_an_unfinished_piece_is_not_settled(monkeypatch: pytest.MonkeyPatch) -> None:
    world, _ = _one_large_replica(monkeypatch, "b")
    world.write(ONE_PARTITION[0], None, "a", reaches=())
    world.owners["b"].engine.store.set_groups([], "noeviction")
    world.owners["b"].engine.store.set_limit(1)
    world.run(14)
    assert world.total("refused") == 1
    assert world.total("postponed_leaves") == 1
    assert not world.owners["b"].anti_entropy.context.peers["a"].unsettled


def test_missing_records_are_requested_in_bounded_messages() -> None:
    world = World(storage=StorageSettings(limit_bytes=64 << 20))
    world.run(25)
    for index in range(1_500):
        world.write(b"key%d" % index, bytes(1_000), "b", reaches=())
    world.owners["b"].anti_entropy.context.peers["a"].due_s = world.now_s + 1e6
    world.forget_traffic()
    world.run(30)
    assert world.equal()
    asked = [message for message in world.messages if message[0] == RECORDS]
    assert sum(len(message.wanted) for message in asked) >= 1_500
    assert max(len(message.wanted) for message in asked) <= WANTED_LIMIT
    assert max(world.sizes) <= MESSAGE_LIMIT_BYTES + 10_000


def test_two_sides_that_cannot_agree_do_not_loop() -> None:
    """One side refuses part of what the other holds, so each returns its merge once."""
    world = World()
    a, b = world.owners["a"], world.owners["b"]
    world.run(25)
    world.write(b"key", b"of a", "a", reaches=())
    world.run(1)
    world.write(b"key", b"of b", "b", reaches=())
    b_record = b.held(b"key")
    assert b_record is not None
    b.anti_entropy.context.fresh = lambda partition, key, record: b_record
    world.forget_traffic()
    world.run(30)
    assert world.kinds.count(RECORDS) < 20
    assert a.held(b"key") != b.held(b"key")


def test_a_record_that_is_refused_is_not_settled() -> None:
    world = World()
    world.run(25)
    world.write(b"key", None, "a", reaches=())
    world.owners["b"].engine.store.set_groups([], "noeviction")
    world.owners["b"].engine.store.set_limit(1)
    world.run(50)
    assert world.total("refused") >= 1
    assert world.total("settled_leaves") == 0
    world.owners["b"].engine.store.set_limit(64 << 20)
    world.run(200)
    assert world.equal()


def test_nothing_is_listed_before_a_second_comparison() -> None:
    """A write that arrives within the second costs two comparisons of its leaf and no listing."""
    world = World(delay_s=0.01)
    world.run(25)
    record = world.owners["a"].make(b"key", b"value")
    world.forget_traffic()
    while not world.kinds:
        world.run(0.1)
    world.run(0.3)
    world.owners["b"].merge(b"key", record)
    world.run(10)
    assert ENTRIES not in world.kinds
    assert RECORDS not in world.kinds
