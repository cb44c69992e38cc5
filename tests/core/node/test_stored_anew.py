"""A key that is stored anew after an eviction supersedes what its coordinator has forgotten, and nothing else."""

import pytest

from dynacache.common.versioning.layout import decode
from dynacache.common.versioning.marks import make_mark
from dynacache.common.wire.messages import (
    COMMAND,
    DELETE,
    DONE,
    ERROR,
    FLAG_MAY_MISS,
    FLAG_METADATA,
    GET,
    INCREMENT,
    MISS,
    REPORTED,
    RESTORE,
    SET,
    VALUE,
)
from dynacache.common.wire.metadata import META_FILL_TOKEN
from dynacache.common.wire.requests import build
from dynacache.core.backup.entries import Entry, Value
from dynacache.core.coordinator.read.probes import PROBE_ONE_IN, PROBES_PER_HIT
from dynacache.core.versioning.records import packed
from dynacache.core.versioning.records.horizons import horizon_of
from dynacache.types import Level, WriteCondition
from tests.core.node.outages import drop_hints, isolate
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"price"
LEASE = [b"holder00", 5_000, 0.0]


@pytest.fixture
def cluster():
    cluster = FakeCluster(3)
    cluster.run(2.0)
    return cluster


def read(key, lease):
    return [GET, key, 0, 0, FLAG_METADATA | FLAG_MAY_MISS, None, make_mark(0), None, lease]


def store(cluster, name, key=KEY, value=b"7", **fields):
    message = build(SET, key=key, payload_flags=packed.RAW, payload=value, **fields)
    reply = cluster.ask(name, [SET, *message[2:]])
    assert reply[0] == DONE
    return reply[2]


def add(cluster, name):
    return store(cluster, name, condition=WriteCondition.IF_ABSENT)


def load(cluster, name):
    miss = cluster.ask(name, read(KEY, LEASE))
    assert miss[0] == MISS
    return store(cluster, name, level=Level.ONE, fill=miss[-1][META_FILL_TOKEN], lease=LEASE)


def restore(cluster, name):
    message = build(RESTORE, key=KEY, entry=Entry(0, 1, [Value(packed.RAW, b"7")]).packed(), timeout_ms=0)
    return cluster.ask(name, [RESTORE, *message[2:]])[0] != ERROR


def delete_and_load(cluster, name):
    assert cluster.ask(name, [DELETE, KEY])[0] == DONE
    return load(cluster, name)


def forget(cluster, name):
    cluster.nodes[name].engine.absence.evict(cluster.partition(KEY), KEY)
    cluster.run(1.0)


def versions(cluster, key=KEY):
    return [len(decode(cluster.record(name, key)).dots) for name in cluster.owners(key)]


def values(cluster):
    return {cluster.ask(name, [GET, KEY, level]).payload for level in (Level.ONE, Level.ALL) for name in cluster.nodes}


def peer_reads(cluster):
    return sum(node.counters.replica_reads for node in cluster.nodes.values())


@pytest.mark.parametrize("anew", [store, add, load, restore, delete_and_load])
@pytest.mark.parametrize(("old", "position"), [(set_message(KEY, b"old"), 2), ([INCREMENT, KEY, 100], 0)])
def test_a_deleted_value_does_not_return_with_the_node_that_missed_the_delete(cluster, old, position, anew):
    others = list(cluster.owners(KEY))
    away = others.pop(position)
    assert cluster.ask(away, [*old])[0] != ERROR
    isolate(cluster, away)
    cluster.run(6.0)
    assert cluster.ask(others[0], [DELETE, KEY])[0] == DONE
    drop_hints(cluster)
    for name in others:
        cluster.nodes[name].engine.absence.evict_tombstone(cluster.partition(KEY), KEY)
    cluster.run(1.0)
    assert anew(cluster, others[0])
    cluster.heal()
    cluster.run(8.0)
    assert values(cluster) == {b"7"}
    assert versions(cluster) == [1, 1, 1]


@pytest.mark.parametrize("write", [store, load])
def test_a_replica_evicts_the_value_that_the_coordinator_has_evicted(cluster, write):
    first = cluster.owners(KEY)[0]
    assert write(cluster, first)
    forget(cluster, first)
    assert write(cluster, first)
    assert versions(cluster) == [1, 1, 1]
    assert len({packed.wire(cluster.record(name, KEY)) for name in cluster.nodes}) == 1


@pytest.mark.parametrize("is_delayed", [False, True])
def test_a_miss_that_asked_no_other_owner_hides_nothing_that_they_hold(cluster, is_delayed):
    first = cluster.owners(KEY)[0]
    store(cluster, first, value=b"stored")
    forget(cluster, first)
    if is_delayed:
        isolate(cluster, first)
    assert load(cluster, first)
    assert peer_reads(cluster) == 0
    if is_delayed:
        cluster.run(9.0)
        cluster.heal()
        cluster.run(8.0)
    assert values(cluster) == {b"stored"}
    assert delete_and_load(cluster, first)
    assert values(cluster) == {b"7"}


def test_a_concurrent_write_after_the_horizon_stays_a_sibling(cluster):
    first, second, _ = cluster.owners(KEY)
    store(cluster, second)
    forget(cluster, first)
    isolate(cluster, first)
    store(cluster, second, level=Level.ONE)
    cluster.run(2.0)
    store(cluster, first, level=Level.ONE)
    cluster.heal()
    cluster.run(8.0)
    assert versions(cluster) == [2, 2, 2]


def test_a_noeviction_key_gets_no_horizon(cluster):
    options = {"name": "kept", "options": {"eviction": "noeviction"}}
    assert cluster.ask("n1", [COMMAND, "namespace_set", options])[0] == REPORTED
    key = b"\0\4keptjob"
    for node in cluster.nodes.values():
        node.engine.absence.inherit_watermark(cluster.partition(key), node.turn.clock.last)
    store(cluster, "n1", key)
    assert horizon_of(cluster.record("n1", key)) == 0


@pytest.mark.parametrize("message", [[GET, KEY], read(KEY, LEASE)])
def test_ghosts_are_only_sampled_while_asking_finds_nothing(cluster, message):
    first = cluster.owners(KEY)[0]
    probes = cluster.nodes[first].reader._ghost_probes
    probes.left = 0
    store(cluster, first)
    assert all(node.engine.evictor.evict_one() for node in cluster.nodes.values())
    assert {cluster.ask(first, [*message], 0.01)[0] for _ in range(3 * PROBE_ONE_IN + 1)} == {MISS}
    assert peer_reads(cluster) == 3
    store(cluster, first)
    assert cluster.nodes[first].engine.evictor.evict_one()
    assert VALUE in [cluster.ask(first, [*message], 0.01)[0] for _ in range(PROBE_ONE_IN + 1)]
    assert (probes.left, cluster.nodes[first].reader._watermark_probes.left) == (PROBES_PER_HIT, 0)


def test_an_add_and_an_increment_always_ask(cluster):
    first = cluster.owners(KEY)[0]
    node = cluster.nodes[first]
    node.reader._ghost_probes.left = 0
    cluster.ask(first, [INCREMENT, KEY, 100])
    assert node.engine.evictor.evict_one()
    assert cluster.ask(first, [GET, KEY])[0] == MISS
    assert not add(cluster, first)
    assert node.engine.evictor.evict_one()
    assert cluster.ask(first, [INCREMENT, KEY, 1])[2] == 101
