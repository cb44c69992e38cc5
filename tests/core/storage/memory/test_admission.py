"""Admission of a batch: there is room for all of its records, or none is stored."""

import pytest

from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.errors import InvalidRequest, OutOfMemory
from tests.core.storage.builders import START_MS, engine_of, tombstone, value


def records(count: int, size: int) -> list[tuple[bytes, bytes]]:
    return [(b"key %d" % number, value(size)) for number in range(count)]


def test_a_batch_that_fits_is_stored() -> None:
    engine = engine_of(limit_bytes=1_000_000, eviction="noeviction")
    free = engine.budget.limit_bytes - engine.budget.used_bytes
    wanted = records(100, free // 130)
    with engine.admission.at_once(0, wanted):
        for key, record in wanted:
            engine.put(0, key, record)
    assert engine.store.usage() == engine.store.recount()
    assert engine.budget.used_bytes <= engine.budget.limit_bytes


def test_a_batch_that_does_not_fit_is_refused_before_anything_is_stored() -> None:
    engine = engine_of(limit_bytes=1_000_000, eviction="noeviction")
    before, wanted = engine.store.usage(), records(10, engine.budget.limit_bytes // 9)
    with pytest.raises(OutOfMemory), engine.admission.at_once(0, wanted):
        raise AssertionError("the block is not entered")
    assert engine.store.usage() == before
    engine.put(0, *wanted[0])
    limit = engine.budget.limit_bytes
    with pytest.raises(KeyError), engine.admission.at_once(0, wanted[:1]):
        raise KeyError("the caller's own")
    assert engine.budget.limit_bytes == limit, "the limits are as they were"


def test_other_entries_are_evicted_for_a_batch() -> None:
    engine = engine_of(limit_bytes=1_000_000)
    for number in range(2_500):
        engine.put(1, b"other %d" % number, value(300))
    wanted = records(50, 2_000)
    evicted = engine.evicted
    with engine.admission.at_once(0, wanted):
        reported = engine.evicted
        for key, record in wanted:
            engine.put(0, key, record)
        assert engine.evicted == reported, "room was made before"
    assert reported > evicted
    assert all(engine.peek(0, key) is not None for key, _ in wanted)
    assert engine.budget.used_bytes <= engine.budget.limit_bytes
    assert engine.store.usage() == engine.store.recount()


def test_tombstones_and_shares_have_limits_of_their_own() -> None:
    engine = engine_of(limit_bytes=1_000_000)
    dead = [(b"dead %d" % number, tombstone()) for number in range(5_000)]
    with engine.admission.at_once(0, dead):
        for key, record in dead:
            engine.put(0, key, record)
    assert engine.store.usage().tombstones_bytes <= engine.statistics().tombstone_limit_bytes
    engine.store.set_groups([GroupSettings(b"\x00\x03web", memory_share=0.1)])
    engine.cleanup.collect(START_MS)
    web = [(b"\x00\x03web%d" % number, value(20_000)) for number in range(12)]
    with pytest.raises(OutOfMemory, match="memory_share"), engine.admission.at_once(0, web):
        pass


def test_an_oversized_value_is_reported() -> None:
    engine = engine_of(limit_bytes=64_000_000, largest_value_bytes=1_000)
    wanted = [*records(2, 10), (b"large", value(1_001))]
    with pytest.raises(InvalidRequest, match="1001 bytes"), engine.admission.at_once(0, wanted):
        pass
