"""When the system refuses memory, the store stops growing while the heap still has room."""

import pytest

from dynacache.core.storage.memory.ceiling import HEADROOM_BYTES, LIFT_MS, RESERVE_BYTES
from dynacache.errors import OutOfMemory
from tests.core.storage.builders import START_MS, engine_of, key_of, tombstone, value
from tests.core.storage.system import System

MIB = 1024 * 1024
LIMIT_BYTES = 1024 * MIB
PAGE = value(100_000)


@pytest.fixture
def system(monkeypatch):
    return System(monkeypatch)


def fill(engine, count):
    for number in range(count):
        engine.put(0, key_of(number), PAGE)


def run(engine, first_ms, duration_ms):
    for now_ms in range(START_MS + first_ms, START_MS + first_ms + duration_ms, 10):
        engine.cleanup.collect(now_ms)


def test_the_store_evicts_before_the_headroom_is_used(system):
    system.limit_bytes = 48 * MIB
    engine = engine_of(1, limit_bytes=LIMIT_BYTES, ghost_share=0.001)
    fill(engine, 600)
    assert engine.statistics().has_ceiling
    assert engine.evicted > 0
    assert system.limit_bytes - system.mapped_bytes > HEADROOM_BYTES[0] - 3 * MIB
    run(engine, 0, 2 * LIFT_MS)
    assert engine.statistics().has_ceiling
    assert 0 <= system.limit_bytes - system.mapped_bytes - HEADROOM_BYTES[0] < 4 * MIB
    assert not engine.cleanup.is_behind


def test_a_noeviction_store_refuses_writes_and_takes_deletes(system):
    system.limit_bytes = 48 * MIB
    engine = engine_of(1, limit_bytes=LIMIT_BYTES, eviction="noeviction", ghost_share=0.001)
    with pytest.raises(OutOfMemory, match="the system refuses"):
        fill(engine, 600)
    count = engine.store.live.count
    with pytest.raises(OutOfMemory):
        engine.put(0, key_of(0), value(200_000, old=PAGE))
    assert engine.peek(0, key_of(0)) == PAGE
    run(engine, 0, 200)
    assert engine.store.live.count == count
    assert not engine.cleanup.is_behind
    for number in range(count // 2):
        engine.put(0, key_of(number), tombstone(old=PAGE))
    engine.put(0, b"new", PAGE)


def test_a_sudden_shortage_leaves_the_heap_room_for_the_largest_value(system):
    engine = engine_of(1, limit_bytes=LIMIT_BYTES, eviction="noeviction")
    fill(engine, 30)
    system.limit_bytes = system.mapped_bytes
    run(engine, 0, 10)
    assert system.limit_bytes - system.mapped_bytes >= RESERVE_BYTES > engine.settings.largest_value_bytes


def test_the_ceiling_sinks_in_steps_to_half_of_the_entries_and_is_lifted(system):
    engine = engine_of(1, limit_bytes=LIMIT_BYTES, ghost_share=0.001)
    fill(engine, 100)
    system.limit_bytes = 0
    run(engine, 0, 10)
    assert engine.cleanup.is_behind
    assert 95 < engine.store.live.count < 100
    run(engine, 10, LIFT_MS)
    assert engine.store.live.count in (49, 50)
    assert not engine.cleanup.is_behind
    engine.store.set_limit(LIMIT_BYTES // 2)
    assert engine.budget.limit_bytes == engine.store.ceiling.limit_bytes
    system.limit_bytes = 100 * MIB
    run(engine, LIFT_MS + 10, LIFT_MS - 200)
    assert engine.statistics().has_ceiling
    run(engine, 2 * LIFT_MS, 200)
    assert not engine.statistics().has_ceiling
    assert engine.budget.limit_bytes == LIMIT_BYTES // 2
