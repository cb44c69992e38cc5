"""The fast path for a successor or a first value gives the same result as the general merge."""

from collections import Counter
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.common.versioning.attachments import pack_tags
from dynacache.common.wire.messages import KEY_LIMIT_BYTES
from dynacache.core.storage.primitives import key_hash
from dynacache.core.versioning.records import packed
from dynacache.errors import OutOfMemory
from tests.core.storage.builders import START_MS, engine_of, key_with_hash, timers_of, tombstone, value

KEYS = [b"\0\0key", b"\0\0key, longer"]
COLLIDING = [KEYS[0], key_with_hash(0, key_hash(KEYS[0]))]
_STEPS = st.lists(
    st.tuples(
        st.sampled_from([0, 0, 0, 1]),
        st.sampled_from([0, 0, 0, 1, 2]),
        st.sampled_from([0, 0, 0, 1_000, 60_000]),
        st.sampled_from([b"a", b"b", b"c", b"longer"]),
        st.sampled_from([True, True, True, False]),
    ),
    min_size=1,
    max_size=16,
)


def left_by(engine, payload, now_ms=START_MS):
    return engine.overwrites.merge(payload, 32, lambda _: 3, now_ms)


def merge_all(engine, payload, now_ms):
    for index, error in left_by(engine, payload, now_ms):
        assert error is None
        engine.merge(3, payload[index], payload[index + 1], now_ms)


def state_of(engine):
    engine.store.index.settle()
    assert engine.store.usage() == engine.store.recount()
    records = [engine.peek(3, key) for key in KEYS + COLLIDING]
    return records, timers_of(engine.store.live), list(engine.trees.roots), engine.store.usage()


@given(_STEPS, st.integers(0, 15), st.sampled_from([0, 500, 5_000]), st.booleans())
def test_the_fast_path_equals_the_general_merge(steps, late, later_ms, collides) -> None:
    """Records of three writers that follow or ignore their earlier ones. One arrives last."""
    issuers, held, pairs = [ActorIssuer(number + 1) for number in range(3)], {}, []
    for position, (key, writer, ttl_ms, payload, follows) in enumerate(steps):
        old, expire_ms = held.get((key, writer)) if follows else None, START_MS + ttl_ms if ttl_ms else 0
        time = (START_MS + position) << 16
        held[key, writer], sent = packed.write(old, issuers[writer], time, expire_ms, 1, payload, START_MS)
        pairs.append(((COLLIDING if collides else KEYS)[key], sent))
    pairs.append(pairs.pop(late % len(pairs)))
    short, whole = engine_of(), engine_of()
    merge_all(short, [field for pair in pairs for field in pair], START_MS + later_ms)
    for key, record in pairs:
        whole.merge(3, key, record, START_MS + later_ms)
    assert state_of(short) == state_of(whole)


def test_writes_through_several_nodes_equal_the_general_merge() -> None:
    """Node 0 is the engine under test. Some records are lost, and some are damaged."""
    taken, key = Counter[bool](), KEYS[0]
    for seed in range(60):
        random, now_ms = Random(seed), START_MS
        short, whole = engine_of(), engine_of()
        issuers, seen = [ActorIssuer(number + 1) for number in range(3)], [None] * 3
        for step in range(60):
            now_ms += random.choice([0, 1, 700])
            writer = random.randrange(3)
            expire_ms = now_ms + random.choice([1_000, 9_000, 9_000]) if seed % 2 else 0
            flags, payload = random.choice([(1, b"a"), (0, b"b"), (1, b"longer")])
            if seed % 3 == 0:
                flags, payload = flags | packed.TAGGED, pack_tags([b"tag"]) + payload
            time = now_ms << 16 | step
            own, sent = packed.write(seen[writer], issuers[writer], time, expire_ms, flags, payload, now_ms)
            if seed >= 36 and random.random() < 0.4:
                own, sent = packed.delete(seen[writer], issuers[writer], time, now_ms, blind=True)
            seen = [packed.merge(each or sent, sent) if random.random() < 0.95 else each for each in seen]
            seen[writer] = own
            if writer == 0:
                short.put(3, key, own)
                whole.put(3, key, own)
                continue
            at = random.randrange(len(sent))
            for damaged in (sent[:at], sent[:at] + random.choice([b"\0", b"\xff"]) + sent[at + 1 :]):
                assert packed.is_well_formed(damaged) or list(left_by(short, [key, damaged], now_ms))
            is_left = bool(list(left_by(short, [key, sent], now_ms)))
            taken[not is_left] += sent[3] > 1
            if is_left:
                short.merge(3, key, sent, now_ms)
            assert whole.merge(3, key, sent, now_ms) == short.peek(3, key)
        assert state_of(short) == state_of(whole)
    assert min(taken[True], taken[False]) > 100


def test_a_plain_delete_is_a_first_record_or_a_successor_and_has_one() -> None:
    short, whole, key = engine_of(), engine_of(), KEYS[0]
    issuer, own = ActorIssuer(1), None
    for step, is_delete in enumerate([True, False, True, True, False]):
        time = START_MS << 16 | step
        if is_delete:
            own, sent = packed.delete(own, issuer, time, START_MS, blind=True)
        else:
            own, sent = packed.write(own, issuer, time, START_MS + 9_000, 1, b"v", START_MS)
        assert not list(left_by(short, [key, sent], START_MS))
        assert whole.merge(3, key, sent, START_MS) == short.peek(3, key)
    assert state_of(short) == state_of(whole)


def versions(*payloads):
    issuer, old, sent = ActorIssuer(1), None, []
    for position, payload in enumerate(payloads):
        old, record = packed.write(old, issuer, (START_MS + position) << 16, 0, 1, payload, START_MS)
        sent.append(record)
    return sent


def test_a_write_in_place_is_read_back_and_counts_as_a_use() -> None:
    short, whole, key = engine_of(), engine_of(), KEYS[0]
    for position, record in enumerate(versions(b"a", b"b", b"c", b"d")):
        short.peek(3, key)
        if position:
            assert not list(left_by(short, [bytes(bytearray(key)), record]))
        else:
            short.merge(3, key, record, START_MS)
        whole.merge(3, key, record, START_MS)
        assert short.peek(3, key) == record
        assert short.groups.default.cells == whole.groups.default.cells


def test_a_record_without_room_is_reported_and_the_next_is_taken() -> None:
    engine, key = engine_of(limit_bytes=1 << 20, eviction="noeviction"), KEYS[0]
    first, large, last = versions(b"a", bytes(5_000), b"c")
    engine.merge(3, key, first, START_MS)
    engine.store.set_limit(engine.budget.used_bytes + 1_000)
    assert [(index, type(error)) for index, error in left_by(engine, [key, large, key, last])] == [(0, OutOfMemory)]
    assert engine.peek(3, key) == last


@given(st.binary(max_size=80) | st.none() | st.text(max_size=80))
def test_the_fast_path_refuses_a_malformed_record(content) -> None:
    engine = engine_of()
    engine.put(3, KEYS[0], packed.strip_local(value()))
    before = engine.peek(3, KEYS[0])
    assert list(left_by(engine, [KEYS[0], content, KEYS[1], content]))[-1] == (2, None) or packed.is_well_formed(
        content
    )
    assert engine.peek(3, KEYS[0]) == before or packed.is_well_formed(content)


@pytest.mark.parametrize("key", [b"", "text", None, 7, b"k" * (KEY_LIMIT_BYTES + 1)], ids=lambda key: repr(key)[:9])
def test_the_fast_path_refuses_a_malformed_key(key) -> None:
    assert list(left_by(engine_of(), [key, *versions(b"a")])) == [(0, None)]


def test_a_first_value_is_taken_only_if_it_is_well_formed() -> None:
    engine = engine_of()
    (record,) = versions(b"a")
    for at in range(len(record)):
        changed = [record[:at] + part + record[at + len(part) :] for part in (b"\0", b"\2", b"\xff", bytes(8))]
        for damaged in (record[:at], *changed):
            assert list(left_by(engine, [KEYS[0], damaged])) or packed.is_well_formed(damaged)
            engine.store.remove(3, KEYS[0])
    assert not list(left_by(engine, [KEYS[0], record]))
    assert engine.peek(3, KEYS[0]) == record


@pytest.mark.parametrize("memory", ["tombstone", "ghost", "trace", "watermark"])
def test_a_key_that_may_have_had_a_later_version_needs_the_general_merge(memory) -> None:
    engine, key, later_ms = engine_of(), KEYS[0], START_MS + 1
    if memory == "watermark":
        engine.absence.inherit_watermark(3, later_ms << 16)
    else:
        engine.put(3, key, tombstone(now_ms=later_ms) if memory == "tombstone" else value(now_ms=later_ms))
    if memory == "ghost":
        engine.evictor.evict_one()
    elif memory == "trace":
        engine.absence.evict(3, key)
    assert list(left_by(engine, [key, *versions(b"a")])) == [(0, None)]
