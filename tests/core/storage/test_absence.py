"""What a store reports about absent keys, before and after their ghosts are dropped."""

import pytest

from dynacache.core.storage.engine import Engine
from dynacache.core.storage.merkle.contributions import DELETED, LEAVES_TOMBSTONE
from dynacache.types import MissReason
from tests.core.storage.builders import START_MS, engine_of, key_of, value


def overflowing(count: int = 1_300, ttl_ms: int = 0) -> Engine:
    """Return a store that has evicted more than it has ghosts for."""
    engine = engine_of(1, limit_bytes=400_000, ghost_share=0.05)
    engine.cleanup.collect(START_MS)
    for number in range(count):
        engine.put(0, key_of(number), value(500, now_ms=START_MS + number, ttl_ms=ttl_ms))
    assert engine.absence.watermark(0)
    return engine


def test_a_full_store_distinguishes_unwritten_keys_from_evicted_ones_without_a_ghost() -> None:
    engine = overflowing()
    gone = [key_of(number) for number in range(1_300) if engine.peek(0, key_of(number)) is None]
    without_ghost = [key for key in gone if not engine.absence.missing(0, key)]
    assert 150 < len(without_ghost) < 300
    reported = [engine.absence.why_gone(0, key) for key in without_ghost]
    assert reported.count(MissReason.EVICTED) > 0.9 * len(reported)
    never = [b"never:%d" % number for number in range(1_000)]
    assert {engine.absence.missing(0, key) for key in never} == {0}, "a read must ask further all the same"
    reported = [engine.absence.why_gone(0, key) for key in never]
    assert reported.count(MissReason.NEVER_WRITTEN) > 500
    assert reported.count(MissReason.EVICTED) <= 2


def test_the_latest_possible_timestamp_of_an_absent_key_is_known() -> None:
    engine = overflowing()
    gone = [number for number in range(1_300) if engine.peek(0, key_of(number)) is None]
    assert all(engine.absence.may_have_held_until(0, key_of(number)) >= START_MS + number << 16 for number in gone)
    for later_ms in (10_000, 20_000):  # traces join the watermark
        engine.cleanup.collect(START_MS + later_ms)
    assert START_MS << 16 < engine.absence.may_have_held_until(0, b"never") < START_MS + 1_300 << 16
    engine.replica.clear(0)
    assert engine.absence.may_have_held_until(0, b"never") == 0


@pytest.mark.slow
def test_a_forgotten_key_is_reported_as_such() -> None:
    engine = overflowing(20_000)
    gone = [key_of(number) for number in range(1_000) if engine.peek(0, key_of(number)) is None]
    assert {engine.absence.why_gone(0, key) for key in gone} == {MissReason.NEVER_OR_LONG_AGO}
    assert engine.absence.why_gone(0, b"never") == MissReason.NEVER_OR_LONG_AGO


def test_an_evicted_key_counts_as_expired_after_its_ttl() -> None:
    engine = engine_of(1, limit_bytes=60_000)
    number = 0
    while engine.evicted < 20:
        engine.put(0, key_of(number), value(300, ttl_ms=5_000))
        number += 1
    gone = [key_of(each) for each in range(number) if engine.peek(0, key_of(each)) is None]
    assert all(engine.absence.missing(0, key) for key in gone)
    assert engine.cleanup.sweep(START_MS + 60_000)
    assert {engine.absence.missing(0, key) for key in gone} == {None}
    assert {engine.absence.why_gone(0, key) for key in gone} == {MissReason.EXPIRED}


def test_the_ghost_of_a_tombstone_keeps_its_miss_reason() -> None:
    engine = engine_of(1)
    second = START_MS // 1000 + 100
    for key, mark in ((b"deleted", 0), (b"expired", LEAVES_TOMBSTONE)):
        engine.replica.witness_many(
            0, [(engine.store.fingerprint(key), 16 | mark | DELETED, START_MS << 16, second, True)]
        )
    assert engine.absence.why_gone(0, b"deleted") == MissReason.DELETED
    assert engine.absence.why_gone(0, b"expired") == MissReason.EXPIRED


def test_a_replica_inherits_the_uncertainty_of_its_source() -> None:
    engine = engine_of()
    engine.absence.inherit_watermark(1, START_MS << 16)
    assert engine.absence.why_gone(1, b"key") == MissReason.NEVER_OR_LONG_AGO
    assert engine.absence.why_gone(2, b"key") == MissReason.NEVER_WRITTEN
    engine.replica.clear(1)
    assert engine.absence.why_gone(1, b"key") == MissReason.NEVER_WRITTEN
