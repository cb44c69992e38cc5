"""A full node that returns gets the writes that it has missed, before it answers alone."""

import pytest

from dynacache.common.placement.partitions import partition_of_key
from dynacache.common.wire.messages import GET, INCREMENT, VALUE
from dynacache.config import Config, HintConfig, StorageSettings
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

AWAY = "n1"
OTHERS = ("n2", "n3")


def cluster_without_hints(eviction):
    """Return a cluster that has no room for ghosts either, and some keys whose first owner is `AWAY`."""
    storage = StorageSettings(limit_bytes=1_500_000, ghost_share=1e-6, eviction=eviction)
    cluster = FakeCluster(3, Config(storage=storage, hints=HintConfig(target_limit_count=1)))
    keys = [key for key in (b"count:%d" % number for number in range(60)) if cluster.owners(key)[0] == AWAY]
    return cluster, keys


def miss_increments(cluster, keys):
    for name in OTHERS:
        cluster.cut_link(name, AWAY)
    for key in keys:
        cluster.ask("n2", [INCREMENT, key, 5], 0.02)
    cluster.heal()
    cluster.run(0.2)
    while cluster.nodes[AWAY].cluster.is_lagging:
        cluster.run(0.1)


def held_by(node, keys):
    return [key for key in keys if node.engine.peek(partition_of_key(key, node.cluster.partition_shift), key)]


@pytest.mark.parametrize("eviction", ["s3fifo", "lru"])
def test_older_keys_make_room_for_missed_counters(eviction):
    cluster, keys = cluster_without_hints(eviction)
    for number in range(150):
        cluster.ask("n2", set_message(b"page:%d" % number, bytes(10_000)), 0.005)
    assert all(node.engine.evicted for node in cluster.nodes.values())
    miss_increments(cluster, keys)
    assert held_by(cluster.nodes[AWAY], keys) == keys


def test_a_first_owner_without_room_for_a_noeviction_key_never_reports_it_missing():
    cluster, keys = cluster_without_hints("noeviction")
    node = cluster.nodes[AWAY]
    node.engine.store.set_limit(1)
    miss_increments(cluster, keys)
    assert held_by(node, keys) == []
    node.reader._watermark_probes.left = 0  # as after many misses that no other owner could answer
    assert not any(node.reader.misses_alone(*route_of(node, key), key) for key in keys)
    assert {cluster.ask(AWAY, [GET, key], 0.02)[0] for key in keys} == {VALUE}


def route_of(node, key):
    partition = partition_of_key(key, node.cluster.partition_shift)
    return node.cluster.routes.route(partition), partition
