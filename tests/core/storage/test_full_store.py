"""A full noeviction store refuses writes, but accepts the operations that free memory."""

from contextlib import suppress

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.common.namespaces.names import prefix
from dynacache.common.wire.marker_names import FLUSH
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.core.storage.memory.accounting import stored_bytes
from dynacache.core.storage.records import is_tombstone
from dynacache.errors import OutOfMemory
from tests.core.storage.builders import START_MS, engine_of, key_of, tombstone, value

LIMIT_BYTES = 400_000
GROWTH_OF_A_DICTIONARY = 2_400


def full_engine(size: int, tombstone_share: float = 0.125) -> tuple[Engine, list[bytes]]:
    """Return a store that has refused a value of some size, and the keys that it holds."""
    engine = engine_of(limit_bytes=LIMIT_BYTES, eviction="noeviction", tombstone_share=tombstone_share)
    return engine, fill(engine, size)


def fill(engine: Engine, size: int, space: bytes = b"", ttl_ms: int = 0) -> list[bytes]:
    keys: list[bytes] = []
    with suppress(OutOfMemory):
        while True:
            engine.put(len(keys) % 4, space + key_of(len(keys)), value(size, ttl_ms=ttl_ms))
            keys.append(space + key_of(len(keys)))
    return keys


def delete(engine: Engine, number: int, key: bytes) -> None:
    engine.put(number % 4, key, tombstone(old=engine.peek(number % 4, key)))


@pytest.mark.parametrize("size", [0, 100, 600, 5_000])
def test_everything_can_be_deleted_and_the_limit_holds(size: int) -> None:
    engine, keys = full_engine(size)
    for number, key in enumerate(keys):
        delete(engine, number, key)
        assert engine.budget.used_bytes <= LIMIT_BYTES
    assert engine.store.held() == (0, 0)
    assert engine.store.usage() == engine.store.recount()
    assert engine.evicted == 0


def test_deletes_and_smaller_values_succeed_when_the_limit_falls_below_usage() -> None:
    engine, keys = full_engine(100)
    with pytest.raises(OutOfMemory, match="reserved for deletes"):
        engine.put(0, b"new", value(100))
    engine.store.set_limit(engine.budget.used_bytes // 2)
    engine.put(0, keys[0], value(50, old=engine.peek(0, keys[0])))
    with pytest.raises(OutOfMemory):
        engine.put(1, keys[1], value(200, old=engine.peek(1, keys[1])))
    for number, key in enumerate(keys):
        delete(engine, number, key)
    assert engine.store.held() == (0, 0)


def test_deletes_of_absent_keys_have_a_share_even_in_a_full_store() -> None:
    engine, _ = full_engine(600)
    with suppress(OutOfMemory):
        for number in range(5_000):
            engine.put(number % 4, b"elsewhere:%d" % number, tombstone())
    with pytest.raises(OutOfMemory, match="tombstone of an absent key"):
        engine.put(0, b"elsewhere", tombstone())
    statistics = engine.statistics()
    assert statistics.usage.tombstones_bytes > 0.9 * statistics.tombstone_limit_bytes
    assert statistics.usage.total_bytes <= LIMIT_BYTES


def test_expiry_and_invalidation_make_room() -> None:
    engine = engine_of(limit_bytes=LIMIT_BYTES, eviction="noeviction")
    fill(engine, 300, ttl_ms=1_000)
    engine.cleanup.collect(START_MS + 2_000, 5_000)
    assert engine.store.held() == (0, 0)
    fill(engine, 300)
    engine.invalidation.markers.raise_to(FLUSH, b"", b"", START_MS + 1 << 16)
    engine.invalidation.schedule_sweep()
    engine.cleanup.collect(START_MS + 2_000, 5_000)
    assert engine.store.held() == (0, 0)
    engine.put(0, b"new", value(300, now_ms=START_MS + 2_000))


def test_a_noeviction_namespace_reserves_the_room_for_deletes_that_others_cannot_free() -> None:
    engine = engine_of(limit_bytes=LIMIT_BYTES)
    space = prefix("kept")
    engine.store.set_groups([GroupSettings(space, "noeviction")])
    for number in range(2_000):
        engine.put(number % 4, key_of(number), value(300))
    assert engine.admission.promised_bytes == 0, "others can be evicted for deletes"
    keys = fill(engine, 300, space)
    assert (
        engine.budget.used_bytes - engine.groups.evictable_bytes + engine.statistics().tombstone_limit_bytes
        <= LIMIT_BYTES + 1_000
    )
    for number, key in enumerate(keys):
        delete(engine, number, key)
        assert engine.budget.used_bytes <= LIMIT_BYTES


def test_a_batch_is_accepted_if_its_deletes_make_room_for_its_writes() -> None:
    engine, keys = full_engine(300)
    mine = keys[::4][:40]
    with pytest.raises(OutOfMemory), engine.admission.at_once(0, [(b"new", value(300))]):
        pass
    records = [(key, tombstone(old=engine.peek(0, key))) for key in mine] + [(b"new", value(3_000))]
    with engine.admission.at_once(0, records):
        for key, record in records:
            engine.put(0, key, record)
    assert engine.budget.used_bytes <= LIMIT_BYTES
    assert engine.store.usage() == engine.store.recount()


def test_repair_does_not_use_the_reserve_for_deletes() -> None:
    engine, _ = full_engine(300, tombstone_share=0.4)
    assert engine.budget.used_bytes < 0.7 * LIMIT_BYTES
    assert not engine.admission.admits()
    assert not engine.admission.admits_record(0, b"new", value(300))


steps = st.lists(
    st.tuples(st.sampled_from(["set", "set", "set", "delete", "limit"]), st.integers(0, 60), st.integers(0, 6_000)),
    max_size=200,
)


@given(steps)
@settings(max_examples=60, deadline=None)
def test_a_delete_is_refused_only_where_it_needs_room_that_neither_share_nor_store_has(
    taken: list[tuple[str, int, int]],
) -> None:
    """And the store never passes the highest limit that it had."""
    engine = engine_of(limit_bytes=100_000, eviction="noeviction", tombstone_share=0.05)
    for kind, number, size in taken:
        key, before = key_of(number), engine.store.usage()
        if kind == "limit":
            engine.store.set_limit(100_000 - 10 * size)
            continue
        held = engine.peek(number % 4, key)
        record = value(size, old=held) if kind == "set" else tombstone(old=held)
        try:
            engine.put(number % 4, key, record)
        except OutOfMemory:
            assert engine.store.usage() == before
            if kind == "delete":
                growth = stored_bytes(key, record)
                assert before.tombstones_bytes + growth > engine.statistics().tombstone_limit_bytes
                assert held is None or is_tombstone(held) or stored_bytes(key, held) < stored_bytes(key, record)
        assert engine.budget.used_bytes <= 100_000
    assert engine.store.usage() == engine.store.recount()
    assert engine.evicted == 0
