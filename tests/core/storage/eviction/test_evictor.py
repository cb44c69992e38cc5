"""Eviction before a write: which entries are evicted, which ghosts they leave, and when the write is refused."""

import cProfile

import pytest

from dynacache.common.namespaces.names import prefix
from dynacache.common.wire.marker_names import PATTERN
from dynacache.core.storage.changes import departures
from dynacache.core.storage.engine import Engine
from dynacache.core.storage.eviction.evictor import EVICT_COUNT, HURRIED_RESERVE_COUNT
from dynacache.core.storage.eviction.groups import GroupSettings
from dynacache.core.storage.primitives import key_hash
from dynacache.errors import InvalidRequest, OutOfMemory
from tests.builds import in_pure_build
from tests.core.storage.builders import START_MS, engine_of, key_of, timers_of, tombstone, value

CALLS_LIMIT = 40
"""Function calls for an insertion in a full store, and the eviction that makes room for it."""


def snapshot(engine: Engine) -> object:
    return (
        [engine.store.items(partition) for partition in range(4)],
        engine.store.usage(),
        timers_of(engine.store.live),
    )


def fill(engine: Engine, record: bytes) -> None:
    """Put one record under a thousand keys: more than fit."""
    for number in range(1_000):
        engine.put(number % 4, key_of(number), record)


@pytest.mark.parametrize("grown", [None, 0, 39])
def test_expired_entries_make_room_before_any_value_is_evicted(grown: int | None) -> None:
    """The oldest entries do not expire. The write may be to a key that is itself due."""
    engine = engine_of(limit_bytes=1 << 20)
    for number in range(100, 200):
        engine.put(0, key_of(number), value(1_000))
    for number in range(40):
        engine.put(0, key_of(number), value(1_000, ttl_ms=500))
    engine.store.set_limit(engine.budget.used_bytes)
    engine.store.now_ms = now_ms = START_MS + 1_000
    key, record = key_of(50 if grown is None else grown), value(1_900, now_ms=now_ms)
    engine.put(0, key, record)
    assert engine.get(0, key, now_ms) == record
    assert engine.evicted == 0
    assert engine.expired > 0
    assert len(timers_of(engine.store.live)) == 40 - engine.expired - (grown is not None)
    assert engine.replica.check_trees(0)


@pytest.mark.parametrize("dead", ["expired", "invalidated"])
def test_room_is_made_for_the_ghosts_also_when_the_last_victim_was_dead(dead: str) -> None:
    """The write needs a live victim and then a dead one, and at some size the first one's ghost no longer fits."""
    for size in range(900, 1_200, 10):
        engine = engine_of(1, limit_bytes=1 << 20)
        engine.store.set_groups([GroupSettings(prefix("web"), "lfu")])
        engine.put(0, b"live", value(500))
        engine.put(0, b"dead", value(500, old=value(), ttl_ms=10 if dead == "expired" else 0))
        for number in range(10):
            engine.put(0, key_of(number), value(500))
        engine.store.now_ms = START_MS + 20
        if dead == "invalidated":
            engine.invalidation.markers.raise_to(PATTERN, b"", b"dead*", engine.store.now_ms << 16)
            engine.invalidation.schedule_sweep()
        engine.budget.limit_bytes = engine.budget.used_bytes
        engine.put(0, b"new", record := value(size))
        assert engine.peek(0, b"new") == record


def test_expiry_updates_the_tree_but_marks_no_leaf() -> None:
    engine = engine_of()
    for number in range(200):
        engine.put(number % 3, key_of(number), value(ttl_ms=500 if number < 150 else 0))
    engine.replica.take_changed()
    assert engine.cleanup.sweep(START_MS + 1_000)
    assert engine.expired == 150
    assert all(map(engine.replica.check_trees, range(3)))
    assert not engine.replica.take_changed()


def test_without_eviction_a_write_that_grows_is_refused_and_changes_nothing() -> None:
    engine = engine_of(limit_bytes=50_000, eviction="noeviction")
    with pytest.raises(OutOfMemory, match="more bytes needed"):
        fill(engine, value(300, ttl_ms=60_000))
    assert 50 < engine.statistics().entries < 200
    before = snapshot(engine)
    with pytest.raises(OutOfMemory):
        engine.put(0, key_of(0), value(30_000))
    assert snapshot(engine) == before
    engine.put(0, key_of(0), value(300))
    engine.put(0, key_of(4), value(10))
    assert engine.evicted == 0
    assert engine.statistics().refused == 2


def test_a_value_that_could_never_fit_evicts_nothing() -> None:
    engine = engine_of(limit_bytes=50_000)
    for number in range(50):
        engine.put(number % 4, key_of(number), value(300))
    before = snapshot(engine)
    with pytest.raises(OutOfMemory):
        engine.put(0, b"huge", value(60_000))
    assert snapshot(engine) == before


def test_a_value_that_could_never_fit_its_share_evicts_nothing() -> None:
    engine = engine_of(limit_bytes=400_000)
    space = prefix("web")
    engine.store.set_groups([GroupSettings(space, "", 0.1)])
    for number in range(50):
        engine.put(number % 4, space + key_of(number), value(300))
    before = snapshot(engine)
    for key in (b"huge", key_of(0)):
        with pytest.raises(OutOfMemory, match="memory_share"):
            engine.put(0, space + key, value(39_000))
    assert snapshot(engine) == before
    engine.put(0, space + key_of(0), value(25_000))
    assert 0 < engine.evicted < 50


def test_an_oversized_value_is_refused_for_new_and_existing_keys() -> None:
    engine = engine_of(largest_value_bytes=1_000)
    engine.put(0, b"fits", value(1_000))
    before = snapshot(engine)
    for key in (b"new", b"fits"):
        with pytest.raises(InvalidRequest, match="too large: 1001 bytes, the limit is 1000"):
            engine.put(0, key, value(1_001))
    assert snapshot(engine) == before


def test_eviction_never_touches_tombstones() -> None:
    engine = engine_of(limit_bytes=60_000)
    for number in range(20):
        engine.put(number % 4, b"dead:%d" % number, tombstone())
    for number in range(1_000):
        engine.put(number % 4, key_of(number), value(400))
    assert engine.evicted > 800
    assert engine.statistics().tombstones == 20


def test_the_limit_holds_also_when_the_wheel_or_a_dictionary_grows_by_more_than_the_entry() -> None:
    engine = engine_of(limit_bytes=30_000)
    for number in range(400):
        engine.put(number % 4, key_of(number), value(number % 200, ttl_ms=1_000 * (number % 50 + 1)))
        assert engine.store.usage().total_bytes <= 30_000


def test_a_delete_makes_room_by_evicting_others() -> None:
    engine = engine_of(limit_bytes=60_000)
    for number in range(1_000):
        engine.put(number % 4, key_of(number), value(10))
    for number in range(30):
        engine.put(number % 4, b"dead:%d" % number, tombstone())
        assert engine.store.usage().total_bytes <= 60_000
    assert engine.statistics().tombstones == 30


def test_an_expired_victim_leaves_its_tombstone_not_a_ghost() -> None:
    engine = engine_of(1, limit_bytes=40_000)
    forever = value(300)
    brief = value(300, old=forever, now_ms=START_MS + 1, ttl_ms=10)
    engine.put(0, b"brief", brief)
    engine.merge(0, b"clock", value(1, now_ms=START_MS + 100), START_MS + 100)
    for number in range(300):
        engine.put(0, key_of(number), value(300))
    held = engine.peek(0, b"brief")
    assert held is not None
    assert held[1] == 2
    assert engine.absence.missing(0, b"brief") in (None, 0)


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["s3fifo", "lru", "lfu", "ttl", "random"])
def test_the_first_evictions_cost_no_more_than_later_ones(policy: str) -> None:
    """Most shards have no ghost yet, so the memory for their first one is reserved."""
    engine = engine_of(256, limit_bytes=1 << 20, eviction=policy)
    most = 0
    for number in range(8_000):
        before = engine.evicted
        key = key_of(number)
        engine.put(key_hash(key) % 256, key, value(64))
        most = max(most, engine.evicted - before)
    assert engine.evicted > 2_000
    assert engine.statistics().ghosts > 2_000
    assert most <= 2 * EVICT_COUNT
    assert engine.store.usage() == engine.store.recount()


def test_an_evicted_record_of_any_kind_stays_in_the_merkle_tree() -> None:
    engine = engine_of(4, limit_bytes=60_000)
    gone: list[int] = []
    engine.store.listen("test", departures(lambda partition, key, change: gone.append(partition)))
    engine.cleanup.collect(START_MS, 1)
    for number in range(400):
        key = b"\x00\x02ab" + key_of(number) if number % 3 else key_of(number)
        old = value(20) if number % 5 == 0 else None
        engine.put(number % 4, key, value(100, old=old, ttl_ms=90_000 * (number % 2)))
        if number % 7 == 0:
            engine.put(number % 4, key, value(90, old=engine.peek(number % 4, key)))
    assert engine.evicted > 100
    assert len(gone) == engine.evicted
    assert engine.store.usage() == engine.store.recount()
    assert all(engine.replica.check_trees(partition) for partition in range(4))
    held = sum(len(engine.store.items(partition)) for partition in range(4))
    assert engine.statistics().ghosts + held == 400
    tenant = engine.store.census.tenant(b"\x00\x02ab")
    assert tenant.entries == sum(key[:1] == b"\0" for partition in range(4) for key, _ in engine.store.items(partition))


@pytest.mark.slow
def test_the_reserve_makes_room_for_large_values_in_advance() -> None:
    """Three hundred small entries would have to go for this value at once."""
    engine = engine_of(limit_bytes=16 << 20)
    while not engine.evicted:
        number = engine.store.held()[0]
        engine.put(number % 4, key_of(number), value(20))
    before = engine.evicted
    engine.evictor.make_reserve()
    assert 0 < engine.evicted - before <= HURRIED_RESERVE_COUNT, "a little every turn"
    for _ in range(100):
        engine.evictor.make_reserve()
    before = engine.evicted
    engine.evictor.make_reserve()
    engine.put(0, b"large", value(engine.evictor.reserve_bytes * 3 // 4 - 2_000))
    assert engine.evicted == before
    assert engine.store.usage() == engine.store.recount()


def test_there_is_no_reserve_if_eviction_is_off_or_depends_on_the_group() -> None:
    for engine in (engine_of(limit_bytes=400_000, eviction="noeviction"), engine_of(limit_bytes=400_000)):
        if engine.settings.eviction != "noeviction":
            engine.store.set_groups([GroupSettings(prefix("web"), "", 0.1)])
        number = 0
        while engine.budget.used_bytes + engine.admission.promised_bytes < 399_000:
            engine.put(number % 4, key_of(number), value(300))
            number += 1
        before = snapshot(engine)
        engine.evictor.make_reserve()
        assert snapshot(engine) == before


@in_pure_build
def test_an_insertion_that_evicts_takes_few_calls() -> None:
    engine, record, keys = engine_of(limit_bytes=4_000_000), value(1_000), list(map(key_of, range(10_000)))

    def insert(count: int) -> None:
        for number in range(count):
            engine.insert(number % 4, keys[number], record)
            if not number % 32:
                engine.evictor.make_reserve()

    insert(10_000)
    evicted = engine.evicted
    profile = cProfile.Profile(builtins=False)
    profile.runcall(insert, 5_000)
    assert 4_000 < engine.evicted - evicted < 6_000
    assert sum(entry.callcount for entry in profile.getstats()) < CALLS_LIMIT * 5_000


def test_an_entry_evicted_for_one_ghost_is_absent_for_the_next_key() -> None:
    engine = engine_of(1, limit_bytes=1 << 20)
    for number in range(100):
        engine.put(0, key_of(number), value())
    engine.store.set_limit(engine.budget.used_bytes - 5_000)
    newer = START_MS + 1 << 16
    keys = [b"new", *map(key_of, range(100))]
    versions = [(engine.store.fingerprint(key), 4, newer, 0, False) for key in keys]
    assert engine.replica.witness_many(0, versions, superseding=True) == len(keys)
    assert engine.evicted > 0
    assert (engine.store.held()[0], engine.store.usage()) == (0, engine.store.recount())
    assert engine.replica.check_trees(0)


def hashes_touched(engine: Engine) -> list[int]:
    return [place & 0xFFFF_FFFF for _, places in engine.groups.take_reads() for place in places]


@pytest.mark.parametrize(("policy", "most_uses"), [("s3fifo", 3), ("lfu", 15)])
def test_a_read_that_raises_the_use_count_is_always_remembered_for_other_replicas(policy: str, most_uses: int) -> None:
    engine, keys = engine_of(eviction=policy), [key_of(number) for number in range(100)]
    for key in keys:
        engine.put(0, key, value())
    for _ in range(most_uses):
        for key in keys:
            assert engine.get(0, key, START_MS) is not None
        assert {key_hash(key) for key in keys} == set(hashes_touched(engine))
    for _ in range(10):
        for key in keys:
            engine.get(0, key, START_MS)
    assert 60 < len(hashes_touched(engine)) < 250, "later ones by chance: one in eight"


@pytest.mark.slow
def test_with_lru_a_key_that_is_read_is_remembered_four_times_a_turnover() -> None:
    engine, hot, reported = engine_of(limit_bytes=1 << 20, eviction="lru"), b"hot", 0
    engine.put(0, hot, value())
    for number in range(20_000):
        engine.put(number % 4, key_of(number), value())
        if number % 100 == 0:
            assert engine.get(0, hot, START_MS) is not None
            reported += key_hash(hot) in hashes_touched(engine)
    turnovers = engine.evicted / engine.statistics().entries
    assert turnovers > 3
    assert reported >= 4 * int(turnovers)


@pytest.mark.parametrize(("policy", "share"), [("s3fifo", 0.1), ("lfu", 0.01), ("lru", 1.0)])
@pytest.mark.parametrize("memory_share", [0, 0.5])
def test_reads_are_due_several_times_while_an_unread_entry_stays(policy, share, memory_share):
    engine = engine_of(limit_bytes=16 << 20, eviction=policy)
    if memory_share:
        engine.store.set_groups([GroupSettings(prefix("web"), "", memory_share)])
    keys = (prefix("web") + key_of(number) for number in range(10**6))
    while not engine.evicted:
        engine.put(0, next(keys), value(10_000))
    reports = []
    engine.groups.on_reads_due = lambda: reports.append(engine.evicted)
    for _ in range(int(share * engine.statistics().entries)):
        engine.put(0, next(keys), value(10_000))
    assert 4 <= len(reports) <= 9
