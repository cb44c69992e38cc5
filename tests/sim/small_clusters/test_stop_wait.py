"""A stopping node lets its co-owners refill first."""

import pytest

from dynacache.observability.restart_gate import why_incomplete
from tests.sim.small_clusters.operating import logged, node_of, restart, stop

pytestmark = pytest.mark.slow

VALUES = {f"key:{number}": number for number in range(50)}


def test_two_rounds_of_quick_restarts_keep_values_settings_and_strong_keys(start):
    cluster = start()
    cache = cluster.client()
    strong = cache.namespace("strong")
    strong.configure({"mode": "strong"})
    strong.set("balance", 7)
    cache.set_many(VALUES)
    for name in 2 * cluster.nodes:
        restart(cluster, name)
    cluster.settle()
    assert cache.get_many(VALUES) == VALUES
    assert strong.increment("balance") == 8
    assert not logged(cluster, "node.stopped_early") + logged(cluster, "memory.lost")


def test_without_the_wait_they_lose_everything(start):
    cluster = start()
    cluster.client().set_many(VALUES)
    for name in cluster.nodes:
        node_of(cluster, name).stop_wait.limit_s = 0
        assert restart(cluster, name) < 2
    cluster.settle()
    assert cluster.client().get_many(VALUES) == {}


def test_a_namespace_that_is_not_on_disk_is_waited_for(start):
    cluster = start(fsync="everysec")
    cache = cluster.client().namespace("volatile")
    cache.configure({"persistent": False}, level="all")
    cache.set_many(VALUES)
    for name in cluster.nodes:
        restart(cluster, name)
    cluster.settle()
    assert cache.get_many(VALUES) == VALUES


def test_a_wait_that_runs_out_logs_the_remedies(start):
    cluster = start()
    restart(cluster, "n1")
    node_of(cluster, "n2").stop_wait.limit_s = 6
    assert 6 <= stop(cluster, "n2") < 8
    (note,) = logged(cluster, "node.stopped_early")
    assert note["needed_by"] == ["n1"]
    assert "ready --complete" in note["text"]
    assert "network.stop_wait_s" in note["text"]


def test_a_waiting_node_is_ready_but_not_complete(start):
    cluster = start()
    restart(cluster, "n1")
    cluster.fault("stop", node="n2")
    cluster.advance(4)
    report = node_of(cluster, "n2").reports.ready()
    assert report["ready"]
    assert why_incomplete(report) == "the node is about to stop"


def test_all_nodes_stop_quickly_together_even_during_a_refill(start):
    cluster = start()
    restart(cluster, "n1")
    cluster.advance(5)
    assert node_of(cluster, "n1").engine.warming
    assert stop(cluster, *cluster.nodes) < 3
    assert not logged(cluster, "node.stopped_early")


def test_a_node_that_stays_down_is_awaited_only_briefly(start):
    cluster = start()
    assert sum(stop(cluster, name) for name in cluster.nodes) < 14
    assert [note["down"] for note in logged(cluster, "node.owners_down")] == [["n1"], ["n1", "n2"]]
    assert not logged(cluster, "node.stopped_early")


def test_a_pause_of_the_refilling_node_does_not_end_the_wait(start):
    cluster = start()
    restart(cluster, "n1")
    cluster.fault("pause", node="n1", after_s=5, duration_s=6)
    stop(cluster, "n2")
    assert not node_of(cluster, "n1").engine.warming


def test_a_node_that_started_slowly_gives_its_peers_longer(start):
    cluster = start()
    node_of(cluster, "n2").stop_wait.own_start_s = 4
    stop(cluster, "n1")
    cluster.world.heap.after(10, cluster.world.machines["n1"].start)
    stop(cluster, "n2")
    assert not node_of(cluster, "n1").engine.warming
