"""The state that initiator and responder share: dirty marks, digests and merging records."""

import pytest
from pyroaring import BitMap

from dynacache.core.repair.anti_entropy.context import AntiEntropyContext, size_of
from dynacache.core.repair.anti_entropy.tree_nodes import TOP
from dynacache.errors import InvalidRequest, OutOfMemory
from tests.core.repair.anti_entropy.world import Owner, World


def _ground(world: World, name: str) -> AntiEntropyContext:
    return world.owners[name].anti_entropy.context


def _other(owner: Owner, key: bytes, value: bytes) -> bytes:
    """Return a concurrent record from another writer."""
    partition = owner.partition(key)
    local = owner.engine.peek(partition, key)
    if local is not None:
        owner.engine.store.remove(partition, key)
    sent = owner.make(key, value)
    owner.engine.store.remove(partition, key)
    if local is not None:
        owner.engine.put(partition, key, local)
    return sent


def test_peers_are_the_nodes_that_share_a_partition() -> None:
    world = World(("a", "b", "c", "d"))
    context = _ground(world, "a")
    assert sorted(context.peers) == ["b", "c", "d"]
    placement = world.owners["a"].placement
    for name, view in context.peers.items():
        assert view.shared == placement.owned_by("a") & placement.owned_by(name)
    assert context.owned == placement.owned_by("a")


def test_a_write_is_marked_dirty_for_the_other_owners() -> None:
    world = World(("a", "b", "c", "d"))
    context = _ground(world, "a")
    for view in context.peers.values():
        view.dirty.clear()
    partition = context.owned[0]
    key = next(b"%d" % i for i in range(9999) if world.owners["a"].partition(b"%d" % i) == partition)
    world.owners["a"].make(key, b"value")
    context.absorb()
    owners = world.owners["a"].placement.write_owners(partition)
    assert {name for name, view in context.peers.items() if view.dirty} == set(owners) - {"a"}


def test_the_digest_of_any_node_is_the_sum_of_those_below() -> None:
    world = World()
    for index in range(300):
        world.owners["a"].make(b"key%d" % index, b"value")
    context = _ground(world, "a")
    comparable = BitMap(range(16)) - BitMap([3])
    nodes = [TOP, 2, 3, context.forest.node(2, 0, 0), *(context.forest.node(2, 3, leaf) for leaf in range(8))]
    digests = context.digests(nodes, comparable)
    assert digests[0] == digests[1] ^ digests[2]
    leaves = 0
    for digest in digests[4:]:
        leaves ^= digest
    assert digests[3] == leaves == context.engine.replica.roots[2]
    everything = 0
    for partition in comparable:
        everything ^= context.engine.replica.roots[partition]
    assert digests[0] == everything
    assert context.counters.nodes_compared == len(nodes)


def test_a_newer_record_is_merged_and_nothing_is_returned() -> None:
    world = World()
    a, b = world.owners["a"], world.owners["b"]
    record = a.make(b"key", b"value")
    assert b.anti_entropy.context.take(b"key", record) == (b.partition(b"key"), b"key", None)
    assert b.held(b"key") == record
    assert b.anti_entropy.context.take(b"key", record)[2] is None


def test_a_concurrent_record_returns_the_merge() -> None:
    world = World()
    a, b = world.owners["a"], world.owners["b"]
    b.make(b"key", b"of b")
    record = a.make(b"key", b"of a")
    back = b.anti_entropy.context.take(b"key", record)[2]
    assert back is not None
    assert back == b.held(b"key")
    assert back != record
    assert a.anti_entropy.context.take(b"key", back)[2] is None
    assert b.anti_entropy.context.counters.conflicts_merged == 1


def test_an_older_record_returns_ours() -> None:
    world = World()
    a, b = world.owners["a"], world.owners["b"]
    old = a.make(b"key", b"old")
    b.merge(b"key", a.make(b"key", b"new"))
    assert b.anti_entropy.context.take(b"key", old)[2] == b.held(b"key")
    assert b.anti_entropy.context.counters.conflicts_merged == 0


def test_a_superseded_record_is_not_merged() -> None:
    world = World()
    a, b = world.owners["a"], world.owners["b"]
    record = a.make(b"key", b"old")
    fingerprint = b.engine.store.fingerprint(b"key")
    world.now_s += 1
    b.engine.replica.witness_many(b.partition(b"key"), [(fingerprint, 4, b.hybrid, 0, False)])
    assert b.anti_entropy.context.take(b"key", record)[2] is None
    assert b.held(b"key") is None
    assert b.anti_entropy.context.counters.superseded == 1


@pytest.mark.parametrize(
    ("key", "record"), [(b"", b"x"), ("key", b"x"), (b"k" * 1025, b"x"), (b"key", b"x"), (b"key", 1)]
)
def test_malformed_records_are_refused(key: object, record: object) -> None:
    world = World()
    with pytest.raises(InvalidRequest):
        _ground(world, "a").take(key, record)


def test_a_record_of_another_owners_partition_is_refused() -> None:
    world = World(("a", "b", "c", "d"))
    context = _ground(world, "a")
    key = next(b"%d" % i for i in range(9999) if world.owners["a"].partition(b"%d" % i) not in context.owned)
    with pytest.raises(InvalidRequest, match="no owner"):
        context.take(key, world.owners["b"].make(key, b"value"))


def test_a_refused_record_changes_nothing() -> None:
    world = World()
    record = world.owners["a"].make(b"key", None)
    owner = world.owners["b"]
    owner.engine.store.set_groups([], "noeviction")
    owner.engine.store.set_limit(1)
    with pytest.raises(OutOfMemory):
        owner.anti_entropy.context.take(b"key", record)
    assert owner.held(b"key") is None


def test_a_partition_leaves_the_priority_list_when_no_peer_may_differ() -> None:
    world = World(("a", "b", "c"))
    context = _ground(world, "a")
    context.engine.dirty |= BitMap([2, 3])
    context.peers["b"].dirty.clear()
    context.visited(BitMap([2, 3]))
    assert context.engine.dirty == BitMap([2, 3])
    context.peers["c"].clear([context.forest.node(2, 0, 0)], BitMap([2]), asked=False)
    context.visited(BitMap([2, 3]))
    assert context.engine.dirty == BitMap([3])


def test_sizes_are_about_right() -> None:
    assert size_of(b"x" * 1000) == 1003
    assert size_of((1, [b"ab", "cd"], None)) < 30
