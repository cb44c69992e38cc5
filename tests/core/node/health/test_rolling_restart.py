"""The restart gate waits until a node has caught up, and still lets a rolling restart finish."""

from itertools import count

import pytest

from dynacache.core.observability.restart_gate import why_incomplete
from sim.cluster import SimulatedCluster
from tests.fake_cluster import FakeCluster

CATCHING_UP = "the node is catching up on writes that it has missed"
PADDING = bytes(range(256)) * 32


def why_waiting(cluster, name, **options):
    node = cluster.world.machines[name].node
    return "it is not running" if node is None else why_incomplete(node.reports.ready(), **options)


@pytest.mark.slow
def test_a_rolling_restart_of_full_nodes_finishes_under_steady_writes():
    cluster = SimulatedCluster.start(seed=1, nodes=3, storage_limit_bytes=2**21, fsync="everysec")
    cache = cluster.client(timeout=20)
    numbers = count()
    latest = {}

    def write():
        number = next(numbers)
        values = {f"page:{(5 * number + each) % 400}": [number, PADDING] for each in range(5)}
        cache.set_many(values)
        cache.set(f"brief:{number}", 1, ttl=1)
        latest.update(dict.fromkeys(values, number))
        cluster.advance(0.2)

    cache.set_many({f"filler:{number}": PADDING for number in range(300)})
    assert all(machine.node.engine.evicted for machine in cluster.world.machines.values())
    for name in cluster.nodes:
        cluster.fault("stop", node=name)
        for _ in range(20):
            write()
        cluster.heal()
        began_s = cluster.now_s
        reasons = set()
        while reason := why_waiting(cluster, name):
            assert cluster.now_s < began_s + 20, reason
            reasons.add(reason)
            write()
        assert CATCHING_UP in reasons
    found = cache.get_many(latest)
    cluster.close()
    assert found
    assert {key: number for key, (number, _) in found.items()} == {key: latest[key] for key in found}


@pytest.mark.slow
def test_popular_keys_survive_a_rolling_restart_and_a_lost_node():
    cluster = SimulatedCluster.start(
        seed=1, eviction="s3fifo", storage_limit_bytes=2**19, nodes=3, partition_count=16, ghost_share=0.01
    )
    cache = cluster.client(timeout=20)
    popular = {f"popular:{number}": number for number in range(30)}
    numbers = count()

    def serve(seconds):
        for _ in range(8 * seconds):
            cache.set(f"page:{next(numbers)}", PADDING)
            cache.get_many(popular)
            cluster.advance(0.125)

    cache.set_many(popular)
    serve(15)
    assert all(machine.node.engine.ghosts.watermarks.highest for machine in cluster.world.machines.values())
    for name in cluster.nodes:
        cluster.fault("stop", node=name)
        serve(2)
        cluster.heal()
        began_s = cluster.now_s
        while reason := why_waiting(cluster, name):
            assert cluster.now_s < began_s + 40, reason
            serve(1)
    cluster.fault("crash", node="n1")
    serve(25)
    found = cache.get_many(popular, level="quorum")
    cluster.close()
    assert found == popular


@pytest.mark.slow
def test_after_an_outage_a_majority_recovers_without_the_rest():
    cluster = SimulatedCluster.start(seed=1, nodes=3, fsync="everysec")
    cluster.advance(5)
    machines = list(cluster.world.machines.values())
    for machine in machines:
        machine.crash()
    for machine in machines[:2]:
        machine.start()
    assert cluster.wait_until(lambda: not any(why_waiting(cluster, name, excuses_absent=True) for name in ("n1", "n2")))
    assert why_waiting(cluster, "n1")
    cluster.close()


@pytest.mark.slow
def test_empty_nodes_recover_in_turn_while_an_owner_is_down_and_lose_nothing():
    cluster = SimulatedCluster.start(seed=1, nodes=3)
    cache = cluster.client(timeout=20)
    values = {f"key:{number}": number for number in range(100)}
    cache.set_many(values)
    cluster.world.machines["n3"].crash()
    for name in ("n1", "n2"):
        cluster.world.machines[name].crash()
        cluster.world.machines[name].start()
        assert cluster.wait_until(lambda name=name: not why_waiting(cluster, name, excuses_absent=True))
        assert "warming" in why_waiting(cluster, name)
    found = cache.get_many(values)
    cluster.close()
    assert found == values


@pytest.mark.slow
def test_an_empty_node_whose_other_owners_are_all_down_halts_a_rollout():
    cluster = SimulatedCluster.start(seed=1, nodes=3, replication_factor=2)
    cluster.world.machines["n3"].crash()
    cluster.world.machines["n1"].crash()
    cluster.world.machines["n1"].start()
    cluster.advance(40)
    reason = why_waiting(cluster, "n1", excuses_absent=True)
    cluster.close()
    assert "warming" in reason


def test_the_gate_names_the_other_end_of_a_broken_link():
    cluster = FakeCluster()
    cluster.block("n1", "n2")
    cluster.run(5)
    assert why_incomplete(cluster.nodes["n1"].reports.ready()).startswith("the node cannot reach n2,")
    assert why_incomplete(cluster.nodes["n3"].reports.ready()) is None


def test_a_node_that_lags_because_of_its_disk_has_recovered_but_is_not_complete():
    report = {"ready": True, "lagging": True}
    assert why_incomplete(report, excuses_absent=True) == CATCHING_UP
    report["disk_problem"] = "has failed"
    assert why_incomplete(report, excuses_absent=True) is None
    assert why_incomplete(report) == "the node's disk has failed"
