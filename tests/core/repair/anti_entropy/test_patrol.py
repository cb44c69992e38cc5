"""The patrol of partitions with a watermark, and the comparisons that cannot wait for it."""

import math

import pytest

from dynacache.common.wire.messages import COMPARE, COMPARED, ENTRIES
from dynacache.config.storage import StorageSettings
from dynacache.core.repair.anti_entropy import patrol
from tests.core.repair.anti_entropy.world import World

KEY = b"key"


def watermarked(*, patrols: bool = False, **options) -> World:
    world = World(**options)
    for owner in world.owners.values():
        for partition in range(world.partitions):
            owner.engine.absence.inherit_watermark(partition, 1)
        if not patrols:
            owner.anti_entropy.patrol.due_s = math.inf
    world.run(25)
    return world


def statistic(world: World, name: str):
    return world.owners["a"].anti_entropy.statistics()[name]


def test_only_the_patrol_finds_a_difference_that_no_node_noticed() -> None:
    world = watermarked()
    world.write(KEY, b"value", "a", ())
    world.run(100)
    assert world.total("entries_listed") == 0
    assert statistic(world, "oldest_comparison_s") >= 100
    world.owners["a"].anti_entropy.patrol.due_s = 0.0
    world.run(1)
    assert world.equal()
    assert statistic(world, "oldest_comparison_s") < 25


def test_a_partition_without_a_watermark_does_not_wait_for_the_patrol() -> None:
    world = watermarked()
    for owner in world.owners.values():
        owner.engine.absence.clear(owner.partition(KEY))
    world.write(KEY, b"value", "a", ())
    world.run(22)
    assert world.equal()


@pytest.mark.parametrize("reason", ["requested", "witness gone", "tombstones", "half stale"])
def test_nothing_is_left_out(reason: str) -> None:
    grace_ms = 100_000 if reason == "half stale" else 10**8
    world = watermarked(storage=StorageSettings(gc_grace_min_ms=1000, gc_grace_max_ms=grace_ms))
    owner = world.owners["a"]
    written_ms = owner.now_ms
    world.write(KEY, b"value", "b", ())
    if reason == "requested":
        owner.anti_entropy.repair_now()
    for _ in range(45):
        if reason == "witness gone":
            assert owner.anti_entropy.is_compared("b", written_ms) == world.equal()
        elif reason == "tombstones":
            assert (owner.anti_entropy.replicated_ms(owner.partition(KEY)) > written_ms) == world.equal()
        world.run(1)
    assert world.equal()
    assert not owner.anti_entropy.progress()["requested_partitions"]
    assert not world.total("became_stale")


def forget_on_one_side(world: World, prefix: bytes, count: int) -> None:
    forgetful = world.owners["b"]
    for number in range(count):
        key = b"%b%d" % (prefix, number)
        world.write(key, b"value", "a")
        forgetful.engine.absence.evict(forgetful.partition(key), key)
        forgetful.engine.absence.inherit_watermark(forgetful.partition(key), forgetful.hybrid + 1)


def test_an_idle_cache_falls_silent_although_its_trees_differ() -> None:
    world = watermarked(patrols=True)
    forget_on_one_side(world, KEY, 50)
    world.run(70)
    world.forget_traffic()
    world.run(50)
    assert set(world.kinds) == {COMPARE, COMPARED}
    assert not world.equal()
    assert statistic(world, "oldest_comparison_s") < 25


def patrol_with_costs(monkeypatch, entry_s, grace_s):
    """Return a world that has been patrolled for 200 s, and the share of the time that one node's visits took."""
    monkeypatch.setattr(patrol, "SLICE_ENTRIES", 1)
    world = watermarked(storage=StorageSettings(gc_grace_min_ms=1000, gc_grace_max_ms=1000 * grace_s))
    forget_on_one_side(world, KEY, 200)
    anti_entropy = world.owners["a"].anti_entropy
    anti_entropy.context.pace.meter.cpu_s = lambda: world.counters("a").entries_listed * entry_s
    anti_entropy.patrol.due_s = 0.0
    world.run(200)
    return world, statistic(world, "cpu_s") / 200


def test_the_patrol_keeps_to_its_share_and_reaches_every_partition(monkeypatch: pytest.MonkeyPatch) -> None:
    world, share = patrol_with_costs(monkeypatch, entry_s=0.00125, grace_s=86_400)
    assert 0.3 < share / patrol.CPU_SHARE < 0.6  # the other half is for answers
    assert statistic(world, "oldest_comparison_s") < 130


def test_a_large_store_gets_the_share_that_a_timely_pass_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    world, share = patrol_with_costs(monkeypatch, entry_s=0.005, grace_s=550)
    assert patrol.CPU_SHARE < 2 * share < patrol.MOST_CPU_SHARE
    assert world.total("patrolled_partitions") >= world.partitions
    assert not world.owners["a"].anti_entropy.context.peers["b"].owed


def test_waiting_for_a_cpu_counts_toward_the_share_of_the_patrol(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(patrol, "SLICE_ENTRIES", 1)
    world = watermarked()
    forget_on_one_side(world, KEY, 200)
    anti_entropy = world.owners["a"].anti_entropy
    pace = anti_entropy.context.pace
    pace.meter.cpu_s = lambda: world.counters("a").entries_listed * 0.00125 + anti_entropy.port.now_s / 10
    pace.meter.cpu_wait_s = lambda: 2 * pace.meter.cpu_s()
    anti_entropy.patrol.due_s = 0.0
    world.run(200)
    assert 0.1 < statistic(world, "cpu_s") / 200 / patrol.CPU_SHARE < 0.25


def test_a_round_lists_only_the_doubts_in_few_messages_and_a_failed_one_loses_none() -> None:
    world = watermarked()
    forget_on_one_side(world, b"cold", 400)
    world.run(10)
    world.cut.add(frozenset("ab"))
    keys = [b"missed%d" % number for number in range(20)]
    for key in keys:
        world.write(key, b"value", "a", ())
    world.run(20)
    world.cut.clear()
    world.loss = 1.0
    world.run(20)
    assert world.counters("a").exchanges_failed
    assert statistic(world, "positions_in_doubt") == len(keys)
    world.loss = 0.0
    world.run(20)
    assert all(map(world.owners["b"].held, keys))
    assert world.total("entries_listed") == len(keys)
    assert world.kinds.count(ENTRIES) == 1
    assert statistic(world, "positions_in_doubt") == 0


def test_a_miss_that_is_noticed_late_is_repaired() -> None:
    world = watermarked()
    owner = world.owners["a"]
    record = owner.make(KEY, b"value")
    world.run(30)
    owner.anti_entropy.doubt_watch.missed("b", [(KEY, record)])
    world.run(25)
    assert world.equal()


@pytest.mark.parametrize(
    ("eviction", "forgotten", "is_kept"),
    [("lru", "since", False), ("lru", "before", True), ("noeviction", "since", True)],
)
def test_a_value_in_doubt_is_evicted_only_if_a_successor_may_be_forgotten(eviction, forgotten, is_kept) -> None:
    world = watermarked(storage=StorageSettings(eviction=eviction))
    owner = world.owners["a"]
    world.write(KEY, b"value", "b", ())
    world.run(10)
    context = owner.anti_entropy.context
    context.peers["b"].doubts.add(context.forest.id_of(KEY), owner.now_ms - 1000)
    watermark_ms = owner.now_ms if forgotten == "since" else owner.now_ms - 2000
    owner.engine.absence.inherit_watermark(owner.partition(KEY), watermark_ms << 16)
    world.run(25)
    assert statistic(world, "positions_in_doubt") == 0
    assert bool(world.owners["b"].held(KEY)) == is_kept
