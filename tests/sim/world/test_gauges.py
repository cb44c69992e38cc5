"""Gauges and snapshots: what is read agrees with the node, and reading changes nothing."""

from dynacache.common.versioning.actors import ActorIssuer
from dynacache.core.versioning.records import packed
from sim.options import Options
from sim.recording.history import OperationKind
from sim.workload.operations import Operation
from sim.world.gauges import gauge, snapshot
from sim.world.world import World


def test_gauges_are_correct_and_change_nothing() -> None:
    world = World(Options(seed=4, nodes=3, clients=1))
    world.begin()
    world.advance_until(world.founders_serve, 20.0)
    world.advance(2.0)
    world.clients[0].start(Operation(1, 0.0, 0, OperationKind.SET, b"k", {"value": b"x" * 100, "level": 4}))
    world.advance(1.0)
    machine = world.machines["n1"]
    assert machine.node is not None
    before = (world.recorder.digest(), machine.node.engine.statistics())
    seen = gauge(machine, machine.node, world.heap.now_s, recount=True)
    reported = snapshot(machine, machine.node)
    assert (world.recorder.digest(), machine.node.engine.statistics()) == before
    assert seen.used_bytes == seen.recounted_bytes == reported.used_bytes == reported.recounted_bytes
    assert seen.limit_bytes == world.options.storage_limit_bytes
    assert list(reported.records) == [b"k"]
    assert reported.complete
    assert reported.hints == ()
    assert gauge(machine, machine.node, 0.0, recount=False).recounted_bytes is None


def test_remembered_evictions_are_reported() -> None:
    world = World(Options(seed=4, nodes=3, clients=1))
    world.begin()
    world.advance_until(world.founders_serve, 20.0)
    world.advance(2.0)
    for number, key in enumerate((b"k", b"l")):
        world.clients[0].start(Operation(number, 0.0, 0, OperationKind.SET, key, {"value": b"x" * 100, "level": 4}))
    world.advance(1.0)
    node = world.machines["n1"].node
    assert node is not None
    assert world.snapshots()["n1"].remembered == {}
    record = world.snapshots()["n1"].records[b"k"]
    node.engine.store.set_limit(1)
    node.engine.cleanup.collect(node.turn.now_ms, 1_000)
    reported = world.snapshots()
    assert set(reported["n1"].remembered) == {b"k", b"l"}
    assert reported["n1"].remembered[b"k"] == packed.HEADER.unpack_from(record)[5]
    assert reported["n2"].remembered == {}


def test_only_tombstones_of_deletes_count_against_their_share() -> None:
    world = World(Options(seed=4, nodes=3, clients=1, storage_limit_bytes=200_000))
    world.begin()
    world.advance_until(world.founders_serve, 20.0)
    machine = world.machines["n1"]
    assert machine.node is not None
    engine, now_ms, issuer = machine.node.engine, machine.node.turn.now_ms, ActorIssuer(5)
    for number in range(300):
        held, _ = packed.write(None, issuer, now_ms << 16, 0, packed.RAW, b"", now_ms)
        held, _ = packed.write(held, issuer, now_ms << 16, now_ms + 1, packed.RAW, b"", now_ms)
        engine.put(number % 64, b"%d" % number, held)
    engine.cleanup.collect(now_ms + 2_000, 1_000)
    assert gauge(machine, machine.node, 0.0, recount=False).tombstone_bytes <= engine.store.tombstone_limit_bytes
    engine.store.tombstone_limit_bytes = 1_000
    seen = gauge(machine, machine.node, 0.0, recount=False)
    assert engine.statistics().usage.tombstones_bytes > seen.tombstone_limit_bytes
    assert (seen.tombstone_bytes, seen.largest_entry_bytes) == (0, 0)
    engine.store.tombstone_limit_bytes = 1 << 30
    engine.put(1, b"deleted", packed.delete(None, issuer, now_ms << 16, now_ms)[0])
    engine.store.tombstone_limit_bytes = 1
    engine.store.set_limit(1)
    seen = gauge(machine, machine.node, 0.0, recount=False)
    assert 0 < seen.tombstone_bytes < 300
    assert 0 < seen.largest_entry_bytes < 300


def test_what_was_evicted_is_remembered_beyond_its_expiry() -> None:
    """Where it would have left a tombstone, others may hold one still."""
    world = World(Options(seed=4, nodes=3, clients=1))
    world.begin()
    world.advance_until(world.founders_serve, 20.0)
    world.advance(2.0)
    for number, life in enumerate(({}, {"ttl_s": 5.0})):
        values = {"value": b"x" * 100, "level": 4} | life
        world.clients[0].start(Operation(number, 0.0, 0, OperationKind.SET, b"k", values))
        world.advance(1.0)
    node = world.machines["n1"].node
    assert node is not None
    node.engine.store.set_limit(1)
    node.engine.cleanup.collect(node.turn.now_ms, 1_000)
    remembered = world.snapshots()["n1"].remembered
    assert set(remembered) == {b"k"}
    world.advance(8.0)
    assert world.snapshots()["n1"].remembered == remembered
