"""Sweeps skip what cannot match, and rest in proportion to their work unless something waits for them."""

from itertools import product

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import ANY_TAG, SLIDING_BYTES, join_tags
from dynacache.common.wire.marker_names import ALL_TAGS, FLUSH, PATTERN, TAG
from dynacache.core.storage import invalidation
from dynacache.core.storage.invalidation import SWEEP_REST_MS
from dynacache.core.versioning.records import packed
from tests.core.storage.builders import START_MS, engine_of, key_of, tombstone
from tests.core.storage.invalidations import invalidate, sweep, tagged

COUNT = 1_000


def filled(*tags, **settings):
    engine = engine_of(1, **settings)
    for number in range(COUNT):
        engine.put(0, key_of(number), tagged(*tags))
    return engine


def record_with(flags, attached):
    return packed.write(None, ActorIssuer(1), START_MS << 16, START_MS + 10**6, flags, attached + b"\xc0", START_MS)[0]


@pytest.mark.parametrize("others", [0, 100, 200])
@pytest.mark.parametrize("namespace", [b"", b"web"])
@pytest.mark.parametrize(
    ("kind", "argument"),
    [(TAG, b"a.(\n"), (ALL_TAGS, b""), (FLUSH, b""), *[(PATTERN, each) for each in (b"user:*", b"*:1", b"?s[e]\\r*")]],
)
def test_the_filter_passes_everything_that_a_marker_matches(kind, argument, namespace, others):
    engine, tag = engine_of(1), b"a.(\n"
    records = [tagged(), tagged(tag), tagged(b"A", tag, b"z"), tagged(b"z"), tombstone()]
    records.append(packed.merge(tagged(tag), packed.wire(tagged(by=2))))
    records.append(record_with(packed.TAGGED, join_tags([ANY_TAG])))
    records.append(record_with(packed.TAGGED | packed.SLIDING, (1).to_bytes(SLIDING_BYTES) + join_tags([tag])))
    for prefix, (number, record) in product((b"user:", b"page:"), enumerate(records)):
        for key in (prefix + b"%d" % number, qualify("web", prefix + b"%d" % number)):
            engine.put(0, key, record)
    markers = engine.invalidation.markers
    markers.raise_to(kind, namespace, argument, START_MS + 1_000 << 16)
    engine.invalidation.schedule_sweep()
    for number in range(others):
        invalidate(engine, kind if kind == PATTERN else TAG, b"other %d*" % number)
    sweep(engine, START_MS)
    assert engine.invalidation.invalidated
    assert all(markers.without_invalidated(key, record) is record for key, record in engine.store.items(0))


@pytest.mark.parametrize("tags", [(), (b"other", b"user:77")])
@pytest.mark.parametrize(
    ("kind", "argument"), [(TAG, b"user:7"), (PATTERN, b"page*"), (PATTERN, b"*age"), (PATTERN, b"*ag?")]
)
def test_unrelated_values_are_skipped(tags, kind, argument):
    engine = filled(*tags)
    engine.put(0, b"page", tagged(b"user:7"))
    invalidate(engine, kind, argument, START_MS + 1_000)
    sweep(engine, START_MS)
    assert (engine.invalidation.swept, engine.invalidation.invalidated) == (1, 1)


def test_many_patterns_with_shared_beginnings_pass_only_their_own_keys():
    engine = filled()
    keys = [b"7:cart:%d" % number for number in (1, 10, 19, 99)]
    for key in [*keys, b"7:cart:"]:
        engine.put(0, key, tagged())
    for number in range(100):
        invalidate(engine, PATTERN, b"*:cart:%d" % number, START_MS + 1_000)
    sweep(engine, START_MS)
    assert (engine.invalidation.swept, engine.invalidation.invalidated) == (len(keys), len(keys))


def test_the_flush_of_a_namespace_without_values_looks_only_at_tombstones():
    engine = filled()
    engine.put(0, qualify("web", b"gone"), tombstone())
    engine.invalidation.markers.raise_to(FLUSH, b"web", b"", START_MS + 1_000 << 16)
    engine.invalidation.schedule_sweep()
    assert engine.invalidation.sweep(START_MS, 10 * COUNT) < COUNT // 10
    assert engine.invalidation.is_swept
    assert engine.peek(0, qualify("web", b"gone")) is None


def test_a_marker_that_arrives_during_a_sweep_gets_the_next_one():
    engine = filled(b"second")
    invalidate(engine, TAG, b"first")
    engine.invalidation.sweep(START_MS, 10)
    invalidate(engine, TAG, b"second")
    sweep(engine, START_MS + SWEEP_REST_MS)
    assert engine.invalidation.invalidated == COUNT


@pytest.fixture
def resting(monkeypatch):
    """A store that rests as if it had a thousand times as many entries."""
    monkeypatch.setattr(invalidation, "REST_PER_UNIT_MS", 1_000 * invalidation.REST_PER_UNIT_MS)
    engine = filled(b"tag", eviction="noeviction")
    invalidate(engine, TAG, b"first")
    engine.cleanup.collect(START_MS, 10 * COUNT)
    invalidate(engine, TAG, b"tag")
    return engine


def test_a_large_store_rests_longer_even_while_its_trees_are_compared(resting):
    resting.cleanup.collect(START_MS + 2 * SWEEP_REST_MS)
    resting.replica.root(0)
    assert resting.invalidation.invalidated == 0
    assert resting.get(0, key_of(0), START_MS + 2 * SWEEP_REST_MS) is None
    sweep(resting, START_MS + 22 * SWEEP_REST_MS)
    assert resting.invalidation.invalidated == COUNT


def test_a_long_sweep_pauses_and_goes_on(monkeypatch):
    monkeypatch.setattr(invalidation, "REST_PER_UNIT_MS", 1_000 * invalidation.REST_PER_UNIT_MS)
    engine = filled(b"tag")
    invalidate(engine, TAG, b"other")
    for _ in range(100):
        engine.cleanup.collect(START_MS, 50)
    assert engine.invalidation.unswept
    assert not engine.invalidation.is_sweeping
    for _ in range(20):
        if due_ms := engine.invalidation.next_sweep_ms():
            engine.cleanup.collect(due_ms, 50)
    assert engine.invalidation.is_swept


WAITING = {
    "retirement": lambda engine: engine.invalidation.hurry(),
    "flush": lambda engine: invalidate(engine, FLUSH),
    "patterns": lambda engine: [invalidate(engine, PATTERN, b"*:%d" % number) for number in range(8)],
    "reads": lambda engine: [engine.get(0, key_of(number), START_MS) for number in range(COUNT * 3 // 4)],
    "memory": lambda engine: engine.store.set_limit(engine.store.live.size_bytes),
}


@pytest.mark.parametrize("name", WAITING)
def test_the_rest_is_cut_short_when_something_waits(resting, name):
    WAITING[name](resting)
    sweep(resting, START_MS + SWEEP_REST_MS)
    assert resting.invalidation.invalidated == COUNT
