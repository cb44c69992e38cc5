"""Invalidation of counters, and increments after it."""

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import pack_tags
from dynacache.common.wire.marker_names import FLUSH, TAG
from dynacache.core.datatypes import counter
from dynacache.core.datatypes.reading import read
from dynacache.core.versioning.records import packed
from tests.core.storage.builders import START_MS, engine_of
from tests.core.storage.invalidations import SKEW_MS, invalidate, sound


def test_an_increment_after_the_invalidation_starts_at_zero() -> None:
    engine, other, issuer = engine_of(1), engine_of(1), ActorIssuer(3)
    first = counter.increment(None, issuer, 5, START_MS << 16, 0, START_MS)[0]
    engine.put(0, b"n", first)
    other.merge(0, b"n", packed.strip_local(first), START_MS)
    invalidate(engine, FLUSH, at_ms=START_MS + SKEW_MS)
    after_ms = START_MS + SKEW_MS + 1
    local, sent, value = counter.increment(engine.get(0, b"n", after_ms), issuer, 2, after_ms << 16, 0, after_ms)
    assert value == 2
    engine.put(0, b"n", local)
    other.merge(0, b"n", sent, after_ms)
    invalidate(other, FLUSH, at_ms=START_MS + SKEW_MS)
    for each in (engine, other):
        held = each.get(0, b"n", after_ms)
        assert held is not None
        assert read(held, after_ms).payload == b"\x02"
        sound(each)


def test_an_increment_on_a_replica_without_the_marker_restores_nothing() -> None:
    heard, issuer = engine_of(1), ActorIssuer(3)
    invalidate(heard, FLUSH, at_ms=START_MS + SKEW_MS)
    later_ms = START_MS + SKEW_MS + 1
    first = counter.increment(None, issuer, 5, START_MS << 16, 0, START_MS)[0]
    left = heard.merge(0, b"n", counter.increment(first, issuer, 1, later_ms << 16, 0, later_ms)[1], later_ms)
    assert left is None or not read(left, later_ms).found
    begun = counter.increment(None, ActorIssuer(4), 1, later_ms << 16, 0, later_ms)[1]
    heard.merge(0, b"n", begun, later_ms)
    held = heard.get(0, b"n", later_ms)
    assert held is not None
    assert read(held, later_ms).payload == b"\1", "what began since stays"
    sound(heard)


def test_a_tag_invalidates_the_increments_of_a_tagged_number_too() -> None:
    engine, issuer = engine_of(1), ActorIssuer(3)
    base = packed.write(None, issuer, START_MS << 16, 0, packed.TAGGED, pack_tags([b"t"]) + b"\x05", START_MS)[0]
    summed = counter.increment(base, issuer, 2, (START_MS << 16) + 1, 0, START_MS)[0]
    engine.put(0, b"n", summed)
    assert read(summed, START_MS).payload == b"\x07"
    assert read(summed, START_MS).tags == (b"t",)
    invalidate(engine, TAG, b"t", START_MS + 1)
    held = engine.get(0, b"n", START_MS)
    assert held is None or not read(held, START_MS).found
    sound(engine)
