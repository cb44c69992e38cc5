"""Anti-entropy between complete replicas, with stale ones, and in a handover."""

import attrs
import pytest
from pyroaring import BitMap

from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import COMPARE, COMPARED
from dynacache.config.storage import StorageSettings
from dynacache.core.repair.anti_entropy.peer import PeerView
from dynacache.core.repair.anti_entropy.rounds import HAND_OVER_LEAVES, hand_over_batch
from dynacache.core.repair.anti_entropy.session import Session
from tests.builds import in_pure_build
from tests.core.repair.anti_entropy.world import World, replace_method, table_of

SHORT = StorageSettings(limit_bytes=4 << 20, gc_grace_min_ms=50_000, gc_grace_max_ms=200_000)


def test_a_sync_dates_from_the_start_of_the_session() -> None:
    world = World(delay_s=0.5)
    world.write(b"key", b"value", "a", reaches=())
    world.run(60)
    exchange = world.owners["a"].anti_entropy
    now_ms = world.owners["a"].now_ms
    assert all(now_ms - 40_000 < exchange.last_sync_ms(partition) < now_ms for partition in range(16))


def test_a_partition_that_cannot_be_repaired_does_not_count_as_synced() -> None:
    world = World()
    world.run(30)
    world.write(b"key", None, "a", reaches=())
    partition = world.owners["a"].partition(b"key")
    world.owners["b"].engine.store.set_groups([], "noeviction")
    world.owners["b"].engine.store.set_limit(1)
    since_ms = world.owners["a"].now_ms
    world.run(60)
    for owner in world.owners.values():
        assert owner.anti_entropy.last_sync_ms(partition) < since_ms
        assert owner.anti_entropy.last_sync_ms(partition ^ 1) > since_ms


def test_a_stale_replica_discards_only_old_entries_that_differ_from_a_complete_one() -> None:
    world = World(("a", "b"), storage=SHORT)
    equal = [b"equal%d" % index for index in range(50)]
    for key in equal:
        world.write(key, b"value", "a")
    world.write(b"old", b"value", "b", reaches=())
    world.write(b"changed", b"before", "b")
    world.cut.add(frozenset("ab"))
    world.write(b"changed", b"after", "a", reaches=())
    world.run(180)
    world.write(b"young", b"value", "b", reaches=())
    engine = world.owners["b"].engine
    engine.stale |= BitMap(range(16))
    world.owners["a"].engine.stale.clear()
    discarded: list[bytes] = []
    discard = engine.replica.discard_entries
    replace_method(
        engine.replica,
        "discard_entries",
        lambda partition, keys, *rest: (discarded.extend(keys), discard(partition, keys, *rest))[1],
    )
    world.cut.clear()
    world.run(60)
    assert not engine.stale
    assert not set(discarded) & set(equal)
    assert world.equal()
    for name in "ab":
        owner = world.owners[name]
        assert all(owner.held(key) for key in [*equal, b"young"])
        assert owner.held(b"old") is None
        assert owner.held(b"changed") == world.owners["a"].held(b"changed")


def test_a_replica_that_becomes_stale_during_its_session_sends_no_old_entry() -> None:
    world = World(("a", "b"), storage=SHORT)
    world.cut.add(frozenset("ab"))
    world.write(b"old", b"value", "b", reaches=())
    world.run(180)
    listed = []
    engine, peer = world.owners["b"].engine, world.owners["a"].engine
    engine.stale.clear()
    peer.stale.clear()
    for owner in world.owners.values():
        owner.anti_entropy.context.sync.synced_all(BitMap(range(16)), owner.now_ms)
    world.owners["a"].anti_entropy.context.peers["b"].due_s = world.now_s + 1_000
    leaf_entries = engine.replica.leaf_entries

    def become_stale(*arguments):
        listed.append(engine.stale.update(range(16)) if not listed else None)
        return leaf_entries(*arguments)

    replace_method(engine.replica, "leaf_entries", become_stale)
    world.cut.clear()
    world.run(60)
    assert listed
    assert not engine.stale
    assert [owner.held(b"old") for owner in world.owners.values()] == [None, None]


@pytest.mark.parametrize("written", [None, b"newer"], ids=["delete", "set"])
def test_a_stale_replica_keeps_an_old_write_over_a_value_that_its_peer_still_holds(written: bytes | None) -> None:
    world = World(("a", "b"), storage=SHORT)
    world.write(b"key", b"value", "a")
    world.cut.add(frozenset("ab"))
    world.run(1)
    world.write(b"key", written, "b", reaches=())
    world.run(180)
    world.owners["b"].engine.stale |= BitMap(range(16))
    world.owners["a"].engine.stale.clear()
    world.cut.clear()
    world.run(60)
    records = [owner.held(b"key") for owner in world.owners.values()]
    assert [record and record[-len(b"newer") :] for record in records] == [written, written]


def test_a_full_store_that_was_stale_keeps_what_the_others_hold_too() -> None:
    full = attrs.evolve(SHORT, limit_bytes=300_000, eviction="noeviction")
    world = World(("a", "b"), storage=full)
    keys = [b"key%d" % index for index in range(55)]
    for key in keys:
        world.write(key, b"v" * 4_000, "a")
    world.run(20)
    engine = world.owners["b"].engine
    assert not engine.admission.admits()
    world.cut.add(frozenset("ab"))
    world.run(180)
    engine.stale |= BitMap(range(16))
    world.owners["a"].engine.stale.clear()
    world.cut.clear()
    world.run(60)
    assert not engine.stale
    assert all(world.owners["b"].held(key) for key in keys)


def test_values_that_a_full_store_refuses_survive_when_both_replicas_are_stale() -> None:
    full = attrs.evolve(SHORT, limit_bytes=300_000, ghost_share=1e-6, eviction="noeviction")
    world = World(("a", "b"), storage=full)
    world.cut.add(frozenset("ab"))
    world.write(b"only here", b"value", "b", reaches=())
    owner = world.owners["a"]
    owner.engine.store.set_limit(1)
    assert not owner.engine.admission.admits()
    world.run(180)
    partition = owner.partition(b"only here")
    for each in world.owners.values():
        each.engine.stale.add(partition)
    world.cut.clear()
    world.run(120)
    for each in world.owners.values():
        assert not each.engine.stale
    assert owner.held(b"only here") is None, "there is no room"
    assert world.owners["b"].held(b"only here")


@pytest.mark.parametrize("deaf", ["a", "b", "ab"])
def test_a_replica_stays_stale_until_its_node_has_the_peers_invalidations(deaf: str) -> None:
    world = World(("a", "b"), storage=SHORT)
    unheard = set(deaf)
    since_ms: list[int] = []
    for name, owner in world.owners.items():
        owner.engine.stale |= BitMap(range(16))

        def has_heard(node_id: str, at_ms: int, name: str = name) -> bool:
            since_ms.append(at_ms)
            return name not in unheard

        owner.anti_entropy.context.has_heard = has_heard
    world.run(100)
    assert since_ms[-1] < world.owners["a"].now_ms - 160_000, "for as long as a copy may be without a sync"
    assert {name for name, owner in world.owners.items() if owner.engine.stale} == unheard
    assert all(len(world.owners[name].engine.stale) == 16 for name in unheard)
    unheard.clear()
    world.run(60)
    assert not any(owner.engine.stale for owner in world.owners.values())


@pytest.mark.parametrize("stale", ["b", "ab"])
def test_deletes_that_only_a_stale_replica_has_are_not_settled(stale: str) -> None:
    world = World(("a", "b"), storage=SHORT)
    world.run(30)
    world.cut.add(frozenset("ab"))
    for name in stale:
        world.owners[name].engine.stale |= BitMap(range(16))
    for index in range(5):
        world.write(b"key%d" % index, None, "b", reaches=())
    world.run(250)
    for name in set("ab") - set(stale):
        world.owners[name].engine.stale.clear()
    world.cut.clear()
    world.run(30)
    assert not any(owner.engine.stale for owner in world.owners.values())
    assert world.total("settled_leaves") == world.total("postponed_leaves") == 0
    world.run(30)
    world.forget_traffic()
    world.run(100)
    assert set(world.kinds) == {COMPARE, COMPARED}
    assert max(world.sizes) < 60, "nobody walks for what has gone by itself"


def test_a_stale_and_a_warming_replica_are_not_compared() -> None:
    world = World(storage=SHORT)
    world.write(b"key", b"value", "a", reaches=())
    world.owners["a"].engine.stale |= BitMap(range(16))
    world.owners["b"].engine.warming |= BitMap(range(16))
    world.run(60)
    assert world.owners["a"].held(b"key")
    assert world.owners["b"].held(b"key") is None
    assert len(world.owners["a"].engine.stale) == 16


def test_a_removed_node_that_was_away_too_long_hands_over_only_what_is_young() -> None:
    world = World(("a", "b", "c", "d"), storage=SHORT)
    owned = world.owners["d"].placement.owned_by("d")
    keys = [b"key%d" % index for index in range(200)]
    mine = [key for key in keys if world.owners["d"].partition(key) in owned]
    world.write(mine[0], b"deleted by the others long ago", "d", reaches=())
    world.cut |= {frozenset(("d", name)) for name in "abc"}
    world.run(190)
    world.write(mine[1], b"taken while cut off", "d", reaches=())
    world.cut.clear()
    states = dict.fromkeys("abc", MemberState.NORMAL) | {"d": MemberState.REMOVED}
    world.set_table(table_of(states))
    world.run(60)
    assert not world.owners["d"].anti_entropy.departing
    assert not any(world.owners[name].held(mine[0]) for name in "abc")
    assert all(world.owners[name].held(mine[1]) for name in "abc")


@in_pure_build
def test_a_batch_to_hand_over_is_bounded_in_leaves() -> None:
    world = World()
    context = world.owners["a"].anti_entropy.context
    session = Session(context, PeerView("b", context.forest), 0)
    assert hand_over_batch(session, BitMap(range(16))) == BitMap(range(16))
    replace_method(context.engine.trees, "level", lambda partition: 13)
    assert hand_over_batch(session, BitMap(range(16))) == BitMap([0, 1])
    replace_method(context.engine.trees, "level", lambda partition: 15)
    assert hand_over_batch(session, BitMap(range(16))) == BitMap([0])
    assert HAND_OVER_LEAVES == 1 << 14
