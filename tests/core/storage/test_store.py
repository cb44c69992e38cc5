"""The store keeps its records, trees and accounts consistent."""

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.versioning.records import packed
from dynacache.errors import InvalidOption
from tests.core.storage.builders import START_MS, engine_of, key_of, tombstone, value


def test_deletes_beyond_the_share_evict_the_oldest_tombstones() -> None:
    engine = engine_of(limit_bytes=100_000, tombstone_share=0.1)
    engine.cleanup.collect(START_MS + 60_000)
    engine.put(0, b"held", value())
    for number in range(1_000):
        engine.put(number % 4, key_of(number), tombstone(now_ms=START_MS + number))
        assert engine.store.usage().tombstones_bytes <= 10_000
    assert engine.peek(0, b"held") is not None
    gone = [number for number in range(1_000) if engine.peek(number % 4, key_of(number)) is None]
    assert gone[:800] == list(range(800))
    assert all(engine.absence.doubts(number % 4, key_of(number), value(now_ms=START_MS + number)) for number in gone)
    assert engine.store.usage() == engine.store.recount()
    assert all(engine.replica.check_trees(partition) for partition in range(4))


def test_tombstones_of_expired_values_keep_to_the_share() -> None:
    engine = engine_of(limit_bytes=100_000, tombstone_share=0.1)
    for number in range(100):
        engine.put(number % 4, key_of(number), value(300, old=value(), ttl_ms=1_000))
    engine.cleanup.collect(START_MS + 2_000, 1_000)
    statistics = engine.statistics()
    assert statistics.tombstones + statistics.tombstones_evicted == 100
    assert statistics.tombstone_limit_bytes >= statistics.usage.tombstones_bytes
    assert statistics.usage.total_bytes == engine.store.recount().total_bytes <= 100_000


def test_a_deferred_leaf_is_correct_after_its_record_is_removed() -> None:
    for step in range(4):
        engine = engine_of(4)
        first = value(ttl_ms=5_000)
        engine.put(1, b"key", first)
        engine.put(1, b"key", value(old=first, ttl_ms=5_000))
        assert engine.store.index.pending
        if step == 0:
            engine.store.remove(1, b"key")
        elif step == 1:
            engine.put(1, b"key", tombstone(old=first))
        elif step == 2:
            engine.cleanup.collect(START_MS + 5_000)
        else:
            assert engine.evictor.evict_one()
        assert not engine.store.index.pending
        assert engine.replica.check_trees(1)


def test_a_deferred_leaf_is_correct_after_a_sibling_expires() -> None:
    engine = engine_of(4)
    first = value(ttl_ms=9_000, issuer=ActorIssuer(7))
    engine.put(1, b"key", first)
    engine.put(1, b"key", packed.merge(first, value(ttl_ms=1_000, issuer=ActorIssuer(8))))
    assert engine.store.index.pending
    engine.cleanup.collect(START_MS + 1_000)
    assert engine.peek(1, b"key") is not None
    assert engine.replica.check_trees(1)


def test_a_limit_that_does_not_hold_the_empty_store_twice_is_refused() -> None:
    base = engine_of(16, limit_bytes=20_500).store.usage().total_bytes
    assert engine_of(16, limit_bytes=2 * base).store.usage().total_bytes == base
    with pytest.raises(InvalidOption, match=f"got {2 * base - 1}, expected at least {2 * base} for 16 partitions"):
        engine_of(16, limit_bytes=2 * base - 1)


def test_partitions_of_another_factor_are_created_on_demand() -> None:
    engine = engine_of(16, limit_bytes=1_000_000)
    base = engine.store.usage()
    engine.put(3, key_of(1), value())
    engine.store.add_factor(5)
    assert engine.store.partitions == [range(16), range(80, 96)]
    assert engine.store.shard_count == 96
    assert engine.store.usage() == engine.store.recount()
    gaps = engine.store.usage().base_bytes - 2 * base.base_bytes
    assert gaps < base.base_bytes, "factors between cost places in lists"
    engine.put(95, key_of(2), value())
    engine.store.add_factor(2)
    engine.store.add_factor(5)
    engine.put(33, key_of(3), value())
    assert [engine.store.items(number)[0][0] for number in (3, 33, 95)] == [key_of(1), key_of(3), key_of(2)]
    assert engine.store.held()[0] == 3
    assert engine.store.usage() == engine.store.recount()
    assert all(engine.replica.check_trees(number) for numbers in engine.store.partitions for number in numbers)
    assert len(engine.replica.take_changed()) == 3
    assert {id_ >> 14 for id_ in engine.replica.take_changed() | engine.replica.take_changed()} == set()
    assert engine.store.remove(95, key_of(2))
    assert engine.store.usage() == engine.store.recount()


def test_expiry_and_reaping_cover_every_replication_factor() -> None:
    engine = engine_of(16, limit_bytes=1_000_000)
    engine.store.add_factor(9)
    for number in (1, 9 * 16 + 1):
        engine.put(number, key_of(number), value(ttl_ms=2_000))
    engine.stale.add(9 * 16 + 1)
    engine.cleanup.collect(START_MS + 10_000)
    engine.cleanup.collect(START_MS + 10_000)
    assert engine.store.held()[0] == 0
    assert engine.store.usage() == engine.store.recount()
