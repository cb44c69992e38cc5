"""Replicas converge, and equal, evicted, expired or reaped entries cost no traffic."""

from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.common.placement.partitions import fingerprint
from dynacache.common.wire.messages import COMPARE, COMPARED, ENTRIES, RECORDS
from dynacache.config.repair import RepairConfig
from dynacache.config.storage import StorageSettings
from dynacache.core.repair.anti_entropy.core import AntiEntropy
from dynacache.core.repair.anti_entropy.differences import Entry
from dynacache.core.repair.anti_entropy.session import NOT_NOW
from dynacache.core.repair.anti_entropy.tree_nodes import Forest, unpack_numbers
from dynacache.core.storage.merkle.listing import GHOST
from dynacache.core.versioning.records import packed
from tests.core.repair.anti_entropy.world import Owner, World, replace_method

ROOMY = StorageSettings(limit_bytes=8 << 20)
TIGHT = StorageSettings(limit_bytes=200_000, eviction="lru")


def _exchange(world: World, name: str) -> AntiEntropy:
    return world.owners[name].anti_entropy


def _values(owner: Owner, keys: list[bytes]) -> list[bytes | None]:
    return [owner.held(key) for key in keys]


# Convergence


def test_a_missed_write_is_repaired_without_a_client() -> None:
    world = World(("a", "b", "c"))
    world.write(b"key", b"old", "a")
    world.run(30)
    world.write(b"key", b"new", "a", reaches=("b",))
    assert not world.equal()
    world.run(45)
    assert world.equal()
    assert _values(world.owners["a"], [b"key"]) == _values(world.owners["c"], [b"key"])


def test_a_missed_delete_is_repaired_and_does_not_come_back() -> None:
    world = World()
    world.write(b"key", b"value", "a")
    world.write(b"key", None, "a", reaches=())
    world.run(30)
    assert world.equal()
    record = world.owners["b"].held(b"key")
    assert record is not None
    assert record[1] == packed.TOMBSTONE


def test_concurrent_writes_are_merged_in_one_session_and_counted() -> None:
    world = World()
    world.run(25)
    world.write(b"key", b"at a", "a", reaches=())
    world.write(b"key", b"at b", "b", reaches=())
    world.run(25)
    assert world.equal()
    assert world.owners["a"].held(b"key") == world.owners["b"].held(b"key")
    assert world.total("conflicts_merged") >= 1


@pytest.mark.slow
@settings(max_examples=15, deadline=None)
@given(st.integers(0, 10**6))
def test_any_divergence_converges_over_a_faulty_network(seed: int) -> None:
    """Writes and deletes reach some owners, while messages are lost, repeated and reordered. Then the network heals."""
    random = Random(seed)
    names = ("a", "b", "c")
    repair = RepairConfig(answer_timeout_ms=2_000, repair_bytes_per_s=random.choice([65_536, 4 << 20]))
    world = World(
        names, repair=repair, storage=ROOMY, seed=seed, loss=0.2, repeat=0.2, jitter_s=random.choice([0, 1.0])
    )
    for _ in range(60):
        key, at = b"key%d" % random.randrange(80), random.choice(names)
        reaches = tuple(name for name in names if random.random() < 0.6)
        world.write(key, None if random.random() < 0.2 else bytes(random.randrange(40)), at, reaches)
        if random.random() < 0.1:
            world.cut.add(frozenset(random.sample(names, 2)))
        world.run(random.choice([0, 0.1, 2.0]))
        assert _unmarked(world) is None
    world.loss = world.jitter_s = 0.0
    world.cut.clear()
    world.run(90)
    assert world.equal()
    stored = [
        [sorted(key for key, _ in owner.engine.store.items(p)) for p in range(16)] for owner in world.owners.values()
    ]
    assert stored[0] == stored[1] == stored[2]
    world.forget_traffic()
    world.run(30)
    assert set(world.kinds) == {COMPARE, COMPARED}


def _unmarked(world: World) -> tuple[str, str, int] | None:
    """Return a differing leaf that neither owner has marked or settled, or None."""
    forest = Forest(world.partitions)
    names = sorted(world.owners)
    for owner in world.owners.values():
        assert owner.engine.cleanup.sweep(owner.now_ms)
        owner.anti_entropy.context.absorb()
    for first in names:
        for second in names:
            if first >= second:
                continue
            one, other = world.owners[first], world.owners[second]
            views = (one.anti_entropy.context.peers[second], other.anti_entropy.context.peers[first])
            for partition in range(world.partitions):
                level = min(one.engine.trees.level(partition), other.engine.trees.level(partition))
                leaves = range(1 << level)
                digests = zip(
                    *(owner.engine.replica.leaf_digests(partition, level, leaves) for owner in (one, other)),
                    strict=True,
                )
                for leaf, (mine, theirs) in enumerate(digests):
                    node = forest.node(partition, level, leaf)
                    marked = any(view.dirty.range_cardinality(*forest.ids(node)) for view in views)
                    if mine != theirs and not marked and all(view.expected(node, mine) != theirs for view in views):
                        return first, second, node
    return None


# Cost


def test_equal_replicas_cost_one_small_round_trip_per_session() -> None:
    world = World(storage=ROOMY)
    for index in range(500):
        world.write(b"key%d" % index, b"value", "a")
    world.run(40)
    world.forget_traffic()
    before = world.total("exchanges")
    world.run(200)
    exchanges = world.total("exchanges") - before
    assert 17 <= exchanges <= 23
    assert world.kinds == [COMPARE, COMPARED] * exchanges
    assert sum(world.sizes) / exchanges < 100


def test_bytes_follow_the_differences_and_not_the_data() -> None:
    costs: dict[tuple[int, int], int] = {}
    for entries in (300, 3000):
        world = World(storage=ROOMY, partitions=64)
        for index in range(entries):
            world.write(b"key%d" % index, b"value", "a")
        world.run(40)
        for differences in (1, 30):
            for index in range(differences):
                world.write(b"key%d" % index, b"other", "a", reaches=())
            world.forget_traffic()
            world.run(40)
            assert world.equal()
            costs[entries, differences] = sum(world.sizes)
    assert costs[300, 1] < 1_500
    assert costs[3000, 1] < 2_000
    assert costs[3000, 30] < 30 * 1_000


def test_under_load_a_session_does_not_list_leaves_that_are_equal_again() -> None:
    world = World(storage=ROOMY, partitions=64)
    for index in range(2000):
        world.write(b"key%d" % index, b"value", "a")
    world.run(40)
    world.forget_traffic()
    for step in range(200):
        for index in range(50):
            world.write(b"key%d" % ((step * 50 + index) % 2000), b"value%d" % step, "a")
        world.run(0.1)
    exchanges = world.kinds.count(COMPARE)
    assert ENTRIES not in world.kinds
    assert sum(world.sizes) / exchanges < 100


def test_a_lost_mark_is_found_by_a_walk() -> None:
    world = World(storage=ROOMY)
    for index in range(800):
        world.write(b"key%d" % index, b"value", "a")
    world.run(40)
    world.write(b"key7", b"other", "a", reaches=())
    for owner in world.owners.values():
        owner.anti_entropy.context.absorb()
        for view in owner.anti_entropy.context.peers.values():
            view.dirty.clear()
    world.forget_traffic()
    world.run(50)
    assert world.equal()
    assert world.total("walks") >= 1
    assert sum(world.sizes) < 4_000


# Expiry, eviction, reaping


def test_expiry_transfers_nothing() -> None:
    world = World(storage=ROOMY)
    for index in range(400):
        record = world.owners["a"].make(b"key%d" % index, b"value", ttl_ms=30_000 + 40 * index)
        world.owners["b"].merge(b"key%d" % index, record)
    world.run(25)
    world.forget_traffic()
    world.run(60)
    assert ENTRIES not in world.kinds
    assert RECORDS not in world.kinds
    assert not any(world.owners["a"].engine.replica.roots)


@pytest.mark.slow
def test_many_entries_that_expire_in_one_second_are_no_difference() -> None:
    """Expiry takes several slices. Until it finishes, the responder answers NOT_NOW."""
    world = World(storage=StorageSettings(limit_bytes=256 << 20), seed=3)
    expire_ms = world.owners["a"].now_ms + 60_000
    for index in range(100_000):
        record = world.owners["a"].make(b"key%d" % index, b"value", ttl_ms=expire_ms - world.owners["a"].now_ms)
        world.owners["b"].merge(b"key%d" % index, record)
    world.run(57)
    replace_method(world.owners["b"].engine.cleanup, "collect", lambda now_ms, budget_count=None: 0)
    for owner in world.owners.values():
        for view in owner.anti_entropy.context.peers.values():
            view.due_s = world.now_s + 3.02
    world.forget_traffic()
    world.run(30)
    outcomes = [message.outcome for message in world.messages if message[0] == COMPARED]
    assert NOT_NOW in outcomes
    assert not any(unpack_numbers("H", message.positions, 512) for message in world.messages if message[0] == COMPARED)
    assert set(world.kinds) == {COMPARE, COMPARED}
    assert not any(world.owners["a"].engine.replica.roots)


def test_eviction_of_different_entries_transfers_nothing() -> None:
    world = World(storage=TIGHT)
    world.owners["b"].engine.store.set_limit(100_000)
    for index in range(900):
        world.write(b"key%d" % index, bytes(40), "a")
    evicted = [owner.engine.statistics().evicted for owner in world.owners.values()]
    assert evicted[0] != evicted[1]
    world.run(60)
    world.forget_traffic()
    world.run(60)
    assert set(world.kinds) == {COMPARE, COMPARED}
    assert sum(world.sizes) < 100 * len(world.kinds)


@pytest.mark.slow
@pytest.mark.parametrize("missing", [40, 400])
def test_two_full_stores_do_not_refill_each_other(missing: int) -> None:
    """A missed value is sent once, and evicts others. Those are not sent back."""
    world = World(storage=TIGHT)
    for index in range(1500):
        at = "ab"[index % 2]
        reaches = () if index % (1500 // missing) == 0 else ("a", "b")
        world.write(b"key%d" % index, bytes(60), at, reaches)
    assert not any(owner.engine.admission.admits() for owner in world.owners.values())
    world.run(300)
    world.forget_traffic()
    sent = world.total("records_sent")
    world.run(300)
    assert set(world.kinds) == {COMPARE, COMPARED}
    assert world.total("records_sent") == sent
    assert sent <= 2 * missing


@pytest.mark.parametrize("ghost_share", [1e-6, 0.1])
@pytest.mark.parametrize("eviction", ["s3fifo", "noeviction"])
def test_repair_comes_to_rest_when_a_small_node_has_missed_more_than_it_holds(eviction, ghost_share) -> None:
    storage = StorageSettings(limit_bytes=200_000, eviction=eviction, ghost_share=ghost_share)
    world = World(storage=storage, partitions=16)
    small = world.owners["b"].engine
    small.store.set_limit(80_000)
    for index in range(800):
        world.write(b"key%d" % index, bytes(60), "a", ())
        world.now_s += 0.01
    world.run(100)
    assert 100 < small.statistics().entries < 800
    assert world.owners["a"].engine.statistics().entries > small.statistics().entries
    world.forget_traffic()
    world.run(100)
    assert set(world.kinds) == {COMPARE, COMPARED}


def test_entries_behind_a_watermark_are_not_listed_again() -> None:
    world = World(storage=ROOMY)
    keys = [b"key%d" % index for index in range(20)]
    for key in keys:
        world.write(key, b"value", "a")
    world.run(30)
    forgetful = world.owners["b"]
    for key in keys:
        forgetful.engine.absence.evict(forgetful.partition(key), key)
        forgetful.engine.absence.inherit_watermark(forgetful.partition(key), forgetful.now_ms << 16)
    world.run(100)
    assert world.total("forgotten_differences") >= len(keys)
    world.forget_traffic()
    world.run(300)
    assert set(world.kinds) == {COMPARE, COMPARED}
    assert _values(forgetful, keys) == [None] * len(keys)


def test_a_ghost_that_the_peer_has_forgotten_is_settled_and_hides_no_later_write() -> None:
    world = World(storage=ROOMY)
    forgetful = world.owners["b"]
    partition = forgetful.partition(b"key")
    evicted = Entry(fingerprint(b"key"), 8, forgetful.now_ms - 1, 0, GHOST)
    world.owners["a"].engine.replica.witness_many(partition, [evicted.ghost])
    forgetful.engine.absence.inherit_watermark(partition, forgetful.now_ms << 16)
    world.run(100)
    assert all(owner.anti_entropy.statistics()["settled"] == 1 for owner in world.owners.values())
    world.write(b"key", b"missed", "a", ())
    world.run(30)
    assert forgetful.engine.peek(partition, b"key").endswith(b"missed")


def test_settled_differences_cost_nothing_under_writes_either() -> None:
    world = World(storage=TIGHT)
    for index in range(1500):
        world.write(b"key%d" % index, bytes(60), "ab"[index % 2], ("a", "b") if index % 3 else ())
    world.run(300)
    settled = sum(view.settled.count for name in "ab" for view in _exchange(world, name).context.peers.values())
    assert settled > 10
    for owner in world.owners.values():  # without ghosts, each eviction would be a new difference for the patrol
        owner.engine.store.set_limit(TIGHT.limit_bytes + 5_000)
    listed = world.total("entries_listed")
    keys = [key for p in range(16) for key, _ in world.owners["a"].engine.store.items(p)]
    samples = [keys[at : at + 3] for at in (0, 300, 600, 900)]
    for resident in samples:
        for step in range(30):
            for key in resident:
                world.write(key, b"%060d" % step, "a")
            world.run(2)
    mean = (world.total("entries_listed") - listed) / len(samples)
    assert mean < 1_000, "of single keys up to 1,600: a leaf may hold many that are settled"


def test_what_was_settled_for_lack_of_room_is_repaired_when_there_is_room() -> None:
    world = World(storage=StorageSettings(eviction="noeviction"), repair=RepairConfig(walk_interval_s=60.0))
    full = world.owners["b"].engine
    full.ghosts.shard_limit = 0
    full.store.set_limit(1)
    for index in range(100):
        world.write(b"key%d" % index, bytes(60), "a", ())
    world.run(100)
    assert world.total("settled_leaves") > 0
    full.store.set_limit(64 << 20)
    world.run(200)
    assert world.equal()


def test_tombstones_are_reaped_early_once_every_owner_has_them_and_stay_gone() -> None:
    storage = StorageSettings(limit_bytes=4 << 20, gc_grace_min_ms=60_000, gc_grace_max_ms=3_600_000)
    world = World(("a", "b", "c"), storage=storage)
    for index in range(50):
        world.write(b"key%d" % index, b"value", "a")
        world.write(b"key%d" % index, None, "a", reaches=("b",))
    world.run(50)
    assert all(owner.engine.statistics().tombstones == 50 for owner in world.owners.values())
    world.run(200)
    assert all(owner.engine.statistics().tombstones == 0 for owner in world.owners.values())
    assert world.equal()
    world.forget_traffic()
    world.run(60)
    assert set(world.kinds) == {COMPARE, COMPARED}


def test_a_tombstone_that_one_owner_may_lack_is_not_confirmed() -> None:
    world = World(("a", "b", "c"))
    world.run(40)
    world.cut.add(frozenset("ac"))
    world.cut.add(frozenset("bc"))
    world.write(b"key", None, "a", reaches=("b",))
    world.run(60)
    forest = Forest(16)
    id_ = forest.id_of(b"key")
    partition, prefix = id_ >> 14, id_ & 0x3FFF
    assert not _exchange(world, "a").is_clean(partition, prefix)
    world.cut.clear()
    world.run(40)
    assert _exchange(world, "a").is_clean(partition, prefix)
    _exchange(world, "a").engine.stale.add(partition)
    assert not _exchange(world, "a").is_clean(partition, prefix)
