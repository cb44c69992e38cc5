"""A namespace's keys are found and counted exactly, and without a visit to those of other namespaces."""

import random

import pytest

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.marker_names import FLUSH
from dynacache.core.storage import namespace_keys
from dynacache.core.storage.memory import namespace_usage, spread
from dynacache.core.storage.namespace_keys import NamespaceKeys, live_record
from dynacache.core.versioning.records import packed
from tests.core.storage.builders import START_MS, engine_of, tombstone, value

SMALL, LARGE = b"\x00\x01a", b"\x00\x03web"
PARTITIONS = range(4)


def scanned(engine, head, partition, now_ms):
    keys = [key for key in engine.store.live.keys(partition) if key.startswith(head)]
    keys = [key for key in keys if head or key[0] or not key[1]]
    return sorted(key for key in keys if live_record(engine, partition, key, now_ms))


def counts(engine, head, now_ms=START_MS):
    namespace = NamespaceKeys(engine, head, now_ms)
    namespace.prepare_count()
    return [namespace.count_in(partition) for partition in PARTITIONS]


@pytest.mark.parametrize("seed", range(3))
def test_counts_and_keys_equal_those_of_a_scan(seed, monkeypatch):
    monkeypatch.setattr(spread, "LISTED_LIMIT", 20)
    monkeypatch.setattr(spread, "_FEW_COUNT", 1)
    draw = random.Random(seed)
    engine = engine_of(limit_bytes=300_000, seed=seed)
    now_ms = START_MS
    for step in range(1_500):
        head = draw.choice([SMALL, LARGE, LARGE, LARGE, b"", b"\x00\x00{"])
        number = draw.randrange(12 if head == SMALL else 300)
        key, partition = head + b"k%d" % number, number % 4
        now_ms += draw.randrange(20)
        held = engine.get(partition, key, now_ms)
        match draw.randrange(8):
            case 0:
                engine.put(partition, key, tombstone(old=held, now_ms=now_ms))
            case 1:  # a concurrent delete, which can hide a value that stays in the record
                other, _ = packed.delete(None, ActorIssuer(step + 2), now_ms << 16, now_ms, None, blind=True)
                engine.merge(partition, key, packed.strip_local(other), now_ms)
            case 2:
                engine.cleanup.collect(now_ms)
            case _:
                engine.put(partition, key, value(400, old=held, now_ms=now_ms, ttl_ms=draw.choice([0, 300, 3_000])))
        for each in (SMALL, LARGE, b"") if step % 25 == 0 else ():
            expected = [scanned(engine, each, partition, now_ms) for partition in PARTITIONS]
            assert counts(engine, each, now_ms) == list(map(len, expected))
            listed, _ = NamespaceKeys(engine, each, now_ms).behind(partition, b"")
            assert [key for key in listed if live_record(engine, partition, key, now_ms)] == expected[partition]
    assert engine.store.hidden
    assert all(engine.store.live.get(shard, key) for key, shard in engine.store.hidden.items())


def test_a_small_namespace_is_listed_without_reading_the_other_keys():
    engine = engine_of()
    for number in range(1_000):
        engine.put(0, b"k%d" % number, value())
    engine.put(0, SMALL + b"k", value())
    keys, examined = NamespaceKeys(engine, SMALL, START_MS).behind(0, b"")
    assert list(keys) == [SMALL + b"k"]
    assert examined < 10


def test_a_namespace_that_has_grown_large_is_listed_again_once_it_was_empty(monkeypatch):
    monkeypatch.setattr(spread, "LISTED_LIMIT", 2)
    engine = engine_of()
    keys = [SMALL + b"%d" % number for number in range(3)]
    for key in keys:
        engine.put(1, key, value())
    assert engine.store.census.spread_of(SMALL).positions(1) is None
    assert counts(engine, SMALL) == [0, 3, 0, 0]
    for key in keys:
        engine.store.remove(1, key)
    engine.put(2, keys[0], value())
    assert len(engine.store.census.spread_of(SMALL).positions(2)) == 1
    assert counts(engine, SMALL) == [0, 0, 1, 0]


def test_only_a_scan_counts_a_prefix_or_a_namespace_beyond_the_limit(monkeypatch):
    monkeypatch.setattr(namespace_usage, "TENANTS_LIMIT", 1)
    engine = engine_of()
    for head in (SMALL, LARGE, b""):
        engine.put(0, head + b"key", value())
    assert counts(engine, SMALL) == counts(engine, b"") == [1, 0, 0, 0]
    assert counts(engine, LARGE) == counts(engine, SMALL + b"k") == counts(engine, b"k") == [None] * 4
    assert list(NamespaceKeys(engine, LARGE, START_MS).behind(0, b"")[0]) == [LARGE + b"key"]


def test_only_a_scan_counts_while_many_keys_expire_or_a_sweep_is_due(monkeypatch):
    monkeypatch.setattr(namespace_keys, "DOUBTFUL_LIMIT", 2)
    engine = engine_of()
    for number in range(3):
        engine.put(0, b"k%d" % number, value(ttl_ms=5_000))
    assert counts(engine, b"") == [3, 0, 0, 0]
    assert counts(engine, b"", START_MS + 5_000) == [None] * 4
    engine.invalidation.markers.raise_to(FLUSH, b"a", b"", START_MS << 16)
    engine.invalidation.schedule_sweep()
    assert counts(engine, SMALL) == counts(engine, b"\x00\x02a\x02") == [None] * 4  # also with a layout
    assert counts(engine, b"") == [3, 0, 0, 0]
    engine.invalidation.markers.raise_to(FLUSH, b"", b"", START_MS << 16)
    engine.invalidation.schedule_sweep()
    assert counts(engine, b"") == [None] * 4
