"""The real client does what `PingingClient` assumes: only its first call waits for a silent node."""

from contextlib import closing

from sim.cluster import SimulatedCluster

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
