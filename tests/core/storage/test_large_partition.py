"""No step takes work in proportion to one partition, or to keys with equal hashes. Work is counted in calls."""

import cProfile
from itertools import pairwise
from unittest.mock import patch

import pytest
from pyroaring import BitMap

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.wire.marker_names import FLUSH, marker_name
from dynacache.core.storage.buckets import FULL_BYTES
from dynacache.core.storage.fingerprints import Fingerprints
from dynacache.core.storage.merkle.contributions import REST_BITS
from dynacache.core.storage.merkle.index import SETTLED_PER_SLICE
from dynacache.core.storage.primitives import key_hash
from dynacache.core.storage.refill import Refill
from dynacache.core.storage.segments import Segment
from tests.builds import in_pure_build
from tests.core.storage.builders import START_MS, engine_of, key_of, key_with_hash, tombstone, value

COUNT = 8_000
CALLS_LIMIT = 2 * COUNT
"""Merely listing the partition takes more."""

REAP_CALLS_LIMIT = 3 * COUNT
"""A step reaps several hundred tombstones."""

LATER_MS = START_MS + 5_000
LATER = LATER_MS << 16


def calls(step, *arguments):
    profile = cProfile.Profile(builtins=False)
    profile.runcall(step, *arguments)
    return sum(entry.callcount for entry in profile.getstats())


def filled(record=None, keys=None):
    engine = engine_of(1, limit_bytes=64 << 20, gc_grace_min_ms=4_000, gc_grace_max_ms=4_000)
    for key in keys or map(key_of, range(COUNT)):
        engine.put(0, key, record or value(8))
    while engine.cleanup.collect(START_MS, COUNT) >= COUNT:
        pass
    return engine


def flush(engine):
    engine.invalidation.markers.raise_to(FLUSH, b"", b"", LATER)
    engine.invalidation.schedule_sweep()


def distrust(engine):
    engine.invalidation.set_retired({marker_name(FLUSH, b""): LATER})
    engine.invalidation.distrust()


PURGES = {
    "clear": lambda engine: engine.replica.clear(0),
    "discard_older": lambda engine: engine.replica.discard_older(0, LATER_MS),
    "distrust": distrust,
}
REMOVALS = {**PURGES, "flush": flush, "reap": lambda engine: engine.cleanup.sweep(LATER_MS)}


def finish(engine):
    while engine.store.live.count + engine.store.tombstones.count:
        assert calls(engine.cleanup.collect, LATER_MS) < CALLS_LIMIT


@pytest.mark.slow
@pytest.mark.parametrize("name", REMOVALS)
@in_pure_build
def test_a_removal_takes_bounded_steps_and_is_visible_at_once(name):
    engine = filled(tombstone() if name == "reap" else None)
    replica, level = engine.replica, engine.trees.level(0)
    limit = REAP_CALLS_LIMIT if name == "reap" else CALLS_LIMIT
    assert calls(REMOVALS[name], engine) < CALLS_LIMIT
    assert calls(replica.root, 0) < limit
    assert calls(replica.snapshot(0).page, 0, 1 << 20, lambda _: True) < 2 * CALLS_LIMIT
    assert engine.store.live.count + engine.store.tombstones.count > COUNT // 2
    last = BitMap([(1 << level) - 1])
    assert not [entry for entry in replica.leaf_entries(0, level, last, LATER_MS) if entry[6]]
    if name != "reap":
        assert calls(engine.get, 0, key_of(0), LATER_MS) < 100
        assert not any(engine.get(0, key_of(number), LATER_MS) for number in range(100))
        keys = list(map(key_of, range(100, 200)))
        assert not any(engine.get_values([0] * 100, keys, list(map(key_hash, keys)), LATER_MS, 1 << 20).payloads)
    finish(engine)
    assert replica.check_trees(0)
    assert engine.store.usage() == engine.store.recount()


@pytest.mark.slow
@pytest.mark.parametrize("name", PURGES)
def test_a_purge_spares_what_arrives_later_and_merges_it_with_nothing(name):
    engine, arrived = filled(), value(9, issuer=ActorIssuer(2))
    PURGES[name](engine)
    for number in range(50):
        engine.merge(0, key_of(number), arrived, START_MS)
    while engine.purges.running:
        engine.cleanup.collect(START_MS)
    assert dict(engine.store.items(0)) == {key_of(number): arrived for number in range(50)}
    assert engine.store.on_change is None
    assert engine.replica.check_trees(0)


def test_a_purged_record_leaves_no_ghost_if_eviction_reaches_it_first():
    engine = filled()
    engine.replica.discard_older(0, LATER_MS)
    assert engine.evictor.evict_one()
    assert not engine.ghosts.count


def haunted(ttl_ms=0):
    """Return an engine whose values have all been evicted."""
    engine = filled(value(8, ttl_ms=ttl_ms))
    engine.evictor.evict(None, 0)
    assert engine.ghosts.count == COUNT
    return engine


@pytest.mark.slow
@pytest.mark.parametrize("name", ["clear", "discard_older", "expiry"])
@in_pure_build
def test_ghosts_are_removed_in_bounded_steps_and_hidden_at_once(name):
    engine = haunted(1_000 if name == "expiry" else 0)
    replica, level = engine.replica, engine.trees.level(0)
    assert calls(PURGES.get(name, REMOVALS["reap"]), engine) < CALLS_LIMIT
    assert calls(replica.root, 0) < CALLS_LIMIT
    assert not replica.leaf_entries(0, level, BitMap([(1 << level) - 1]), LATER_MS)
    assert not any(engine.absence.missing(0, key_of(number)) for number in range(100))
    assert engine.ghosts.count > COUNT // 2
    for step in range(COUNT // 100):
        assert calls(engine.cleanup.collect, LATER_MS + 10_000 + step) < CALLS_LIMIT
    assert not engine.ghosts.count
    assert engine.absence.watermark(0) == (0 if name in ("clear", "expiry") else START_MS << 16)
    assert replica.check_trees(0)
    assert engine.store.usage() == engine.store.recount()
    assert engine.budget.used_bytes == engine.store.usage().total_bytes


@pytest.mark.parametrize("name", ["clear", "discard_older"])
def test_a_purge_spares_the_ghosts_of_what_arrives_later(name):
    engine, time = haunted(), START_MS << 16
    PURGES[name](engine)
    for number in range(20):
        engine.merge(0, key_of(number), value(9), START_MS)
        assert engine.replica.witness(0, (engine.store.fingerprint(key_of(20 + number)), time, 8, 0))
    engine.evictor.evict(None, 0)
    while engine.purges.running:
        engine.cleanup.collect(START_MS)
    assert engine.ghosts.count == 40
    assert {engine.absence.missing(0, key_of(number)) for number in range(40)} == {time}
    assert engine.replica.check_trees(0)


@pytest.mark.slow
@pytest.mark.parametrize("build", [filled, haunted])
@in_pure_build
def test_what_a_source_did_not_list_is_evicted_in_bounded_steps(build):
    engine = build()
    walk = Refill(engine).evict_unlisted(0, LATER, Fingerprints(), ())
    while engine.store.count_of(0):
        assert calls(next, walk) < CALLS_LIMIT
    assert engine.absence.watermark(0) == START_MS << 16
    assert engine.replica.check_trees(0)
    assert engine.store.usage() == engine.store.recount()


@pytest.mark.parametrize("confirmed", [True, False])
@in_pure_build
def test_scattered_ghosts_are_taken_in_bounded_steps(confirmed):
    engine = filled()
    numbers = sorted(engine.store.fingerprint(key_of(number)) for number in range(COUNT - 1_024, COUNT + 1_024))
    walk = engine.replica.take_ghosts(0, [(number, LATER, 8, 0) for number in numbers], confirmed)
    while engine.ghosts.count < len(numbers):
        assert 0 < calls(next, walk) < 400
    assert engine.store.live.count == COUNT - 1_024
    assert engine.replica.check_trees(0)


@pytest.mark.slow
def test_a_step_of_taking_ghosts_reports_the_keys_that_it_examines():
    engine = filled(keys=map(key_of, range(10 * COUNT)))
    ghosts = [(prefix << REST_BITS, LATER, 8, 0) for prefix in range(0, 16_384, 8)]
    assert sum(engine.replica.take_ghosts(0, ghosts)) - sum(engine_of(1).replica.take_ghosts(0, ghosts)) > COUNT


def with_ghosts_due_every_second():
    engine = engine_of(256, limit_bytes=64 << 20)
    for partition in range(256):
        for number in range(100):
            assert engine.replica.witness(partition, (number << 50, LATER, 8, START_MS // 1000 + 1 + number))
    return engine


def test_ghosts_that_keep_falling_due_hold_up_no_other_work():
    engine = with_ghosts_due_every_second()
    engine.put(0, key_of(0), value(8))
    flush(engine)
    for second in range(1, 20):
        engine.cleanup.collect(START_MS + 1_000 * second, 200)
    assert engine.invalidation.is_swept


def test_ghosts_that_keep_falling_due_do_not_stop_comparisons():
    """Anti-entropy tries every 100 ms, and a node that is behind runs a slice every 2 ms."""
    engine, compared = with_ghosts_due_every_second(), set()
    for now_ms in range(START_MS + 1_000, START_MS + 6_000, 2):
        if now_ms % 100 == 0 and engine.cleanup.sweep(now_ms):
            compared.add(now_ms // 1000)
            assert engine.ghosts.count == 256 * (100 - (now_ms - START_MS) // 1000)
        if engine.cleanup.is_behind:
            engine.cleanup.collect(now_ms)
    assert len(compared) == 5
    assert engine.replica.check_trees(0)


def test_a_purged_ghost_still_hides_older_versions():
    engine = haunted()
    engine.store.now_ms = START_MS + 60_000
    engine.replica.discard_older(0, LATER_MS)
    key = max(map(key_of, range(100)), key=engine.store.fingerprint)
    engine.ghosts.watermarks.clear(0)  # as if the walk had not begun
    assert engine.absence.doubts(0, key, value(now_ms=START_MS - 1))


def test_clearing_a_partition_removes_its_watermark():
    engine = engine_of(1)
    engine.absence.inherit_watermark(0, LATER)
    engine.replica.clear(0)
    assert engine.absence.missing(0, key_of(0)) is None


def test_only_digests_wait_for_deferred_tree_updates():
    engine = filled()
    for number in range(COUNT):
        engine.put(0, key_of(number), value(8))
    pending, replica = len(engine.store.index.pending), engine.replica
    replica.take_changed()
    replica.leaf_entries(0, 14, BitMap([0]), START_MS)
    replica.snapshot(0).page(0, 100, lambda _: True)
    assert len(engine.store.index.pending) == pending - SETTLED_PER_SLICE > 1_000
    while not engine.cleanup.sweep(START_MS):
        pass
    assert len(replica.take_changed()) > pending // 2


def test_a_sweep_finishes_although_writes_outpace_it():
    engine = filled()
    for sweeps in range(10):
        for number in range(1_000):
            engine.put(0, key_of(sweeps % 2 * 1_000 + number), value(8))
        if engine.cleanup.sweep(START_MS):
            break
    assert sweeps == 1
    engine.put(0, key_of(0), value(8))
    assert len(engine.store.index.pending) == 1
    assert engine.replica.check_trees(0)


@pytest.mark.slow
@in_pure_build
def test_a_walk_takes_less_than_a_tree_position_at_a_time():
    """With one entry per step, five keys at each position are as dense as 5,000,000 are for the usual batch."""
    live = filled(keys=map(key_of, range(10 * COUNT))).store.live
    walk = live.batches(0, 1)
    with patch.object(Segment, "entry", autospec=True, side_effect=Segment.entry) as read:
        reads = [(next(walk), read.call_count)[1] for _ in range(1_000)]
    assert sum(after - before > 4 for before, after in pairwise(reads)) < 20
    assert sorted(live.walk(0)) == sorted(live.keys(0))


@in_pure_build
def test_keys_with_equal_hashes_cost_a_bounded_amount_each():
    keys = [key_with_hash(number << 8 | 1, 0x5EED_5EED) for number in range(2_000)]
    assert len(set(map(key_hash, keys))) == 1
    engine = filled(keys=keys)
    assert max(map(len, engine.store.live.shards[0].slots)) <= FULL_BYTES
    assert all(engine.get(0, key, START_MS) for key in keys)
    flush(engine)
    finish(engine)
    assert engine.store.live.shards[0].spilled is None
