"""Only the first call waits for a silent node that the cluster calls alive, with the real client and with its model."""

from contextlib import closing

from sim.cluster import SimulatedCluster
from sim.recording.history import OperationKind
from tests.sim.world.test_clients import Session

GAPS_S = (1, 1, 3, 6, 0)


def test_the_real_client_waits_once():
    with closing(SimulatedCluster.start(seed=1, nodes=3)) as cluster:
        cache = cluster.client()
        first = cache.owners("k")["owners"][0]
        cache.set("k", 1)
        cluster.partition([first], [cache])
        waited = []
        for gap_s in GAPS_S:
            began_s = cluster.now_s
            assert cache.get("k") == 1
            waited.append(cluster.now_s - began_s > 0.5)
            cluster.advance(gap_s)
        assert waited == [True, False, False, False, False]


def test_the_checked_client_of_a_long_partition_waits_once():
    session = Session(client=3, clients=4, long_partition=True)
    world = session.world
    session.ask(OperationKind.SET, value=b"1:")
    world.network.cut(world.evidence().owners[b"k"][0], "client3")
    waited = []
    for gap_s in GAPS_S:
        read = session.ask(OperationKind.GET)
        assert read.result == b"1:"
        waited.append(read.return_s - read.call_s > 0.5)
        world.advance(gap_s)
    assert waited == [True, False, False, False, False]


def test_the_real_client_keeps_pinging_a_silent_node_while_it_is_suspected():
    with closing(SimulatedCluster.start(seed=1, nodes=3)) as cluster:
        cache = cluster.client()
        cache.set("k", 1)
        first = cache._target.pool.router.preferred_owner(b"k")
        cluster.partition([first.node_id], [cache])
        cache.get("k")
        for alive, lasts_s in ((False, 7), (True, 1)):
            first.reported(cluster.now_s, alive=alive, is_slow=False, is_isolated=False)
            cluster.advance(lasts_s)
        began_s = cluster.now_s
        assert cache.get("k") == 1
        assert cluster.now_s - began_s < 0.5
