"""Expired entries are removed in slices, with the same result as removing them one by one."""

from typing import Any

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.storage.changes import departures
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.core.versioning.records import packed
from dynacache.types import KeyChange, MissReason
from tests.core.storage.builders import START_MS, engine_of, key_of, tombstone, value
from tests.core.storage.eviction.stores import POLICIES

SHARDS = 4
WEB = b"\x00\x03web"


def one_by_one(**settings: Any) -> Engine:
    """Return an engine that expires plain values singly instead of in batches."""
    engine = engine_of(SHARDS, **settings)

    class Single:
        def __getattr__(self, name):
            return getattr(engine.store, name)

        def remove_plain(self, entries, records, cause, why):
            for entry in entries:
                self.gone_keys.add(entry[3], why)
                self.reduce(entry[2], entry[3], None, cause, marked=False)

    engine.expirer._store = Single()
    return engine


def put(engine: Engine, number: int, kind: int, ttl_ms: int) -> None:
    """Store an entry of one of several kinds that differ in how they expire. It is the same in every engine."""
    key = (WEB if kind == 5 else b"") + key_of(number)
    shard, issuer, other = number % SHARDS, ActorIssuer(1 + number), ActorIssuer(10_000 + number)
    plain = value(20 + number % 7 * 100, ttl_ms=ttl_ms, issuer=issuer)
    engine.put(shard, key, plain)
    if kind == 1:  # an older version without an end may outlive it
        engine.put(shard, key, value(30, old=value(9, issuer=other), ttl_ms=ttl_ms, issuer=other))
    elif kind == 2:  # concurrent values, of which one stays for longer
        engine.merge(shard, key, packed.strip_local(value(9, ttl_ms=3 * ttl_ms, issuer=other)), START_MS)
    elif kind == 3:  # overwritten: its leaf may be behind
        engine.put(shard, key, value(50, old=plain, ttl_ms=ttl_ms, issuer=issuer))
    elif kind == 4:
        engine.put(shard, key, tombstone(old=plain, issuer=issuer))


def sound(engine: Engine) -> None:
    assert engine.store.usage() == engine.store.recount()
    assert engine.budget.used_bytes == engine.store.usage().total_bytes
    assert all(engine.replica.check_trees(shard) for shard in range(SHARDS))


def told_of(engine: Engine) -> list[tuple[int, bytes, int]]:
    found: list[tuple[int, bytes, int]] = []
    engine.store.listen("test", departures(lambda *given: found.append(given)))
    return found


KINDS = st.lists(st.tuples(st.sampled_from([0, 0, 0, 1, 2, 3, 4, 5]), st.integers(1, 4_000)), max_size=120)


@given(KINDS, st.sampled_from(POLICIES), st.booleans(), st.integers(1, 60))
def test_batched_expiry_equals_expiry_one_by_one(
    kinds: list[tuple[int, int]], policy: str, grouped: bool, budget: int
) -> None:
    engines = engine_of(SHARDS, eviction=policy), one_by_one(eviction=policy)
    heard = [told_of(engine) for engine in engines]
    for engine in engines:
        engine.store.set_hash_seed(77)
        if grouped:
            engine.store.set_groups([GroupSettings(WEB, "lru")])
            engine.cleanup.collect(START_MS)
        for number, (kind, ttl_ms) in enumerate(kinds):
            put(engine, number, kind, ttl_ms)
    for now_ms in (START_MS + 900, START_MS + 2_000, START_MS + 5_000, START_MS + 13_000):
        for engine in engines:
            while engine.cleanup.collect(now_ms, budget) >= budget:
                pass
        sliced, single = engines
        sound(sliced)
        assert [*map(sliced.store.items, range(SHARDS))] == [*map(single.store.items, range(SHARDS))]
        assert sliced.replica.roots == single.replica.roots
        assert sliced.expired == single.expired
        assert sorted(heard[0]) == sorted(heard[1])
        assert [group.policy.count for group in sliced.store.groups.groups()] == [
            group.policy.count for group in single.store.groups.groups()
        ]
        tenants = [{prefix: attrs.asdict(each) for prefix, each in e.store.census.tenants.items()} for e in engines]
        assert tenants[0] == tenants[1]
        for number in range(len(kinds)):
            for key in (key_of(number), WEB + key_of(number)):
                assert sliced.absence.why_gone(number % SHARDS, key) == single.absence.why_gone(number % SHARDS, key)


def test_a_slice_keeps_its_budget_and_readers_see_no_expired_entry() -> None:
    engine = engine_of(SHARDS)
    heard = told_of(engine)
    for number in range(1_000):
        put(engine, number, 0, 1_000)
    while engine.cleanup.collect(START_MS, 1_000) >= 1_000:
        pass  # the trees take their level
    now_ms = START_MS + 1_000
    assert engine.cleanup.collect(now_ms, 100) == 100
    assert (engine.statistics().entries, engine.expired, len(heard)) == (900, 100, 100)
    assert {change for _, _, change in heard} == {KeyChange.EXPIRE}
    assert engine.store.wheel.due_count(now_ms) == 900
    assert all(engine.get(number % SHARDS, key_of(number), now_ms) is None for number in range(1_000))
    sound(engine)
    while engine.cleanup.collect(now_ms, 100) >= 100:
        pass
    assert engine.statistics().entries == engine.store.wheel.due_count(now_ms) == 0
    assert engine.absence.why_gone(3, key_of(999)) == MissReason.EXPIRED
    sound(engine)


@pytest.mark.parametrize("reported", [True, False])
@pytest.mark.parametrize("ttl_s", [1, 3_600, 3_601, 7_201, 86_401, 3 * 86_401, 30 * 86_401, 61 * 86_401, 10**9 + 1])
def test_an_entry_with_any_ttl_is_removed_in_the_second_of_its_expiry(ttl_s: int, reported: bool) -> None:
    """This also holds after a pause, and if the store did not know the time when the entry was written."""
    asleep, awake = engine_of(SHARDS), engine_of(SHARDS)
    heard, ends_ms = told_of(asleep), START_MS + 1_000 * ttl_s
    for engine in (asleep, awake):
        if reported:
            engine.cleanup.collect(START_MS)
        put(engine, 0, 0, 1_000 * ttl_s)
        put(engine, 1, 0, 1_000 * ttl_s + 1)
    while (next_ms := awake.cleanup.next_deadline_ms()) is not None and next_ms < ends_ms:
        awake.cleanup.collect(next_ms, 1)
    assert next_ms == ends_ms
    for engine in (asleep, awake):
        assert engine.cleanup.sweep(ends_ms - 1)
        assert engine.statistics().entries == 2
        assert engine.cleanup.sweep(ends_ms)
        assert engine.statistics().entries == 1
        sound(engine)
    assert asleep.replica.roots == awake.replica.roots
    assert heard == [(0, key_of(0), KeyChange.EXPIRE)]


def test_a_full_store_keeps_its_limit_while_distant_expiries_approach() -> None:
    """They take more room then, as each second has a bucket of its own."""
    engine = engine_of(SHARDS, limit_bytes=1_000_000)
    engine.cleanup.collect(START_MS)
    for number in range(5_000):
        put(engine, number, 0, 40 * 86_400_000 + 500 * number)
    assert engine.evicted
    entries, budget, growth_of_trees = engine.statistics().entries, 1_000, 2_000
    while (next_ms := engine.cleanup.next_deadline_ms()) is not None and next_ms < START_MS + 40 * 86_400_000:
        engine.cleanup.collect(next_ms, budget)
        assert engine.budget.used_bytes <= engine.budget.limit_bytes + growth_of_trees
        assert entries - engine.statistics().entries <= budget // 2
        entries = engine.statistics().entries
    sound(engine)


@pytest.mark.parametrize("policy", POLICIES)
def test_mass_expiry_frees_memory_and_the_rest_can_be_evicted(policy: str) -> None:
    """Most entries expire and their segments are freed. The policy must still find all that remain."""
    engine = engine_of(SHARDS, eviction=policy)
    for number in range(4_000):
        put(engine, number, 0, 500 if number % 40 else 0)
    full = engine.store.usage()
    assert engine.cleanup.collect(START_MS + 1_000, 10_000) >= 3_900
    left = engine.store.usage()
    assert left.entries_bytes < full.entries_bytes / 8
    assert left.expiry_bytes == 0
    assert not engine.store.needs_cleaning
    sound(engine)
    for stayed in range(100, 0, -1):
        assert engine.statistics().entries == stayed
        assert engine.evictor.evict_one()
    assert engine.statistics().entries == 0
    sound(engine)
