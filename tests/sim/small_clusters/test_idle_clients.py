"""A client that was idle when a node returned reads no old value, although the next owner gets its writes late."""

from contextlib import closing
from itertools import count, islice

import pytest

from dynacache.common.placement.partitions import partition_of_key
from dynacache.core.node.health.handover import CLIENTS_RETURN_S
from sim.cluster import SimulatedCluster
from tests.sim.small_clusters.operating import node_of, stop

pytestmark = pytest.mark.slow


def _read_twice_in_a_pipeline(client, keys):
    with client.pipeline() as pipeline:
        for key in keys * 2:
            pipeline.get(key)
    return pipeline.results[: len(keys)]


def _read_and_delete_in_a_pipeline(client, keys):
    with client.pipeline() as pipeline:
        for key in keys:
            pipeline.get(key)
            pipeline.delete(key)
    return pipeline.results[::2]


READS = {
    "get": lambda client, keys: [client.get(key) for key in keys],
    "get_many": lambda client, keys: list(client.get_many(keys).values()),
    "pipeline": _read_twice_in_a_pipeline,
    "pipeline with writes": _read_and_delete_in_a_pipeline,
}


def _keys_of(cluster, owners):
    view = node_of(cluster, "n1").cluster
    keys = (b"key%d" % number for number in count())
    owned = (key for key in keys if view.routes.placement.owners(partition_of_key(key, view.partition_shift)) == owners)
    return list(islice(owned, 3))


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("idle_s", [2 * CLIENTS_RETURN_S, 100.0])
@pytest.mark.parametrize("busy_s", [0, 1, 15], ids=["idle at the stop", "saw the stop", "saw the death"])
def test_the_first_reads_after_a_restart_see_the_write_before_them(busy_s, idle_s, read):
    with closing(SimulatedCluster.start(nodes=3, zones=3, zone_latency="50ms")) as cluster:
        distances = cluster.world.network.zones
        distances.update({host: "z1" for host, zone in distances.items() if zone == "z3"})  # only n2 is far away
        keys = _keys_of(cluster, ("n1", "n2", "n3"))
        writer, reader = cluster.client(), cluster.client()
        writer.set_many(dict.fromkeys(keys, "old"))
        READS[read](reader, keys)
        stop(cluster, "n1")
        for _ in range(busy_s):
            READS[read](reader, keys)
            cluster.advance(1.0)
        cluster.world.machines["n1"].start()
        cluster.advance(idle_s)
        writer.set_many(dict.fromkeys(keys, "old"))
        writer.set_many(dict.fromkeys(keys, "new"))
        assert READS[read](reader, keys) == ["new"] * len(keys)


def test_an_idle_client_does_not_wait_for_a_stopped_node_whose_host_is_gone():
    with closing(SimulatedCluster.start(nodes=3)) as cluster:
        key, counter, _ = _keys_of(cluster, ("n1", "n2", "n3"))
        client = cluster.client(timeout=0.25)
        client.set(key, "value")
        client.get(key)  # from n1, now that the client knows the owners
        stop(cluster, "n1")
        cluster.fault("isolate", node="n1")
        cluster.advance(2.0)
        assert client.increment(counter) == 1
        assert client.get(key) == "value"


@pytest.mark.parametrize("crashed", [("n1",), ("n1", "n2")])
def test_a_pipeline_that_reads_and_writes_a_key_works_while_owners_are_down(crashed):
    with closing(SimulatedCluster.start(nodes=3)) as cluster:
        key, *_ = _keys_of(cluster, ("n1", "n2", "n3"))
        client = cluster.client(write_level="one")
        client.set(key, 0, level="all")
        for name in crashed:
            cluster.fault("crash", node=name)
        cluster.advance(1.0)
        for number in range(40):
            with client.pipeline() as pipeline:
                pipeline.get(key)
                pipeline.set(key, number + 1)
            assert pipeline.results[0] == number
            cluster.advance(0.5)


def _read_and_write(client):
    with client.pipeline() as pipeline:
        pipeline.get("key1")
        pipeline.set("key1", 1)
    return pipeline.results[0]


@pytest.mark.parametrize(("read", "after_s"), [(lambda client: client.get("key1"), 0), (_read_and_write, 1)])
def test_a_read_at_one_waits_briefly_for_an_owner_that_has_crashed_silently(read, after_s):
    with closing(SimulatedCluster.start(seed=1, nodes=3)) as cluster:
        client, other = (cluster.client(write_level="one") for _ in range(2))
        for each in (client, other):
            each.set("key1", 0, level="all")
            each.get("key1")
        cluster.advance(12)
        cluster.fault("crash", node="n1")
        cluster.fault("crash", node="n2")
        cluster.advance(after_s)
        began_s = cluster.now_s
        assert read(client) == 0
        assert cluster.now_s < began_s + 1
