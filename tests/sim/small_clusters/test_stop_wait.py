"""A stopping node lets its co-owners refill first."""

import pytest

from dynacache.core.node.health.stop_wait import Need, StopWait
from dynacache.core.observability.restart_gate import why_incomplete
from tests.sim.small_clusters.events import BATCHES, START_S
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


@pytest.mark.parametrize("fsync", [None, "everysec"])
@pytest.mark.parametrize("nodes", [3, 5])
def test_all_nodes_stop_quickly_a_second_apart(start, nodes, fsync):
    cluster = start(nodes, fsync=fsync)
    for delay_s, name in enumerate(cluster.nodes[:-1]):
        cluster.fault("stop", node=name, after_s=delay_s)
    cluster.advance(nodes - 1)
    assert stop(cluster, cluster.nodes[-1]) < (2 if fsync else 7)  # without disks, the first gets its time to return
    assert cluster.wait_until(lambda: not cluster.running, 1)
    assert not logged(cluster, "node.stopped_early")
    assert bool(logged(cluster, "node.owners_down")) == (not fsync)


@pytest.mark.parametrize("name", ["a canary and then the rest", "two zones in turn"])
def test_a_restart_in_batches_loses_nothing_without_disks(start, name):
    batches, options = BATCHES[name]
    cluster = start(sum(map(len, batches)), **options)
    cluster.client().set_many(VALUES, level="all")
    cluster.advance(6)
    for batch in batches:
        stop(cluster, *batch)
        for node in batch:
            cluster.world.heap.after(START_S, cluster.world.machines[node].start)
    cluster.settle()
    assert cluster.client().get_many(VALUES) == VALUES


def test_acceptors_without_disks_that_are_signaled_a_second_apart_restart_in_turn(start):
    cluster = start()
    cache = cluster.client()
    cache.set_many(VALUES, level="all")
    assert cache.lock("before").acquire(timeout=5)
    cluster.advance(8)
    for delay_s, name in enumerate(cluster.nodes):
        cluster.fault("stop", node=name, after_s=delay_s)
    for name in cluster.nodes:
        assert cluster.wait_until(lambda name=name: name not in cluster.running)
        assert len(cluster.running) == 2
        cluster.world.heap.after(START_S, cluster.world.machines[name].start)
    cluster.settle()
    assert cache.get_many(VALUES, level="quorum") == VALUES
    assert cache.lock("after").acquire(timeout=5)


def test_a_refilling_acceptor_does_not_wait_for_one_that_is_waiting_for_it(start):
    cluster = start(latency="10ms", transfer_page_bytes=4096)
    cache = cluster.client()
    cache.set_many({f"key:{number}": "v" * 100 for number in range(3_000)})
    assert cache.lock("before").acquire(timeout=5)
    cluster.advance(8)
    restart(cluster, "n2")
    assert cluster.wait_until(lambda: node_of(cluster, "n2") is not None and node_of(cluster, "n2").engine.warming)
    warming = node_of(cluster, "n2").engine.warming
    count = len(warming)
    assert cluster.wait_until(lambda: len(warming) < count)
    cluster.fault("stop", node="n1")
    cluster.advance(0.1)
    assert restart(cluster, "n2") < 5
    assert cluster.wait_until(lambda: "n1" not in cluster.running)
    cluster.world.heap.after(START_S, cluster.world.machines["n1"].start)
    cluster.advance(30)
    assert cache.lock("after").acquire(timeout=5)


@pytest.mark.parametrize(("fsync", "takes_turns"), [(None, True), ("everysec", False)])
def test_only_an_acceptor_without_a_disk_waits_for_one_that_stays_down(start, fsync, takes_turns):
    cluster = start(fsync=fsync)
    assert cluster.client().lock("before").acquire(timeout=5)
    cluster.advance(8)
    took_s = stop(cluster, "n1", "n2")
    assert 25 <= took_s < 27 if takes_turns else took_s < 7


def test_the_last_holder_waits_until_two_restarted_nodes_are_complete(start):
    cluster = start()
    stop(cluster, "n1", "n2")
    for name in ("n1", "n2"):
        cluster.world.heap.after(START_S, cluster.world.machines[name].start)
    stop(cluster, "n3")
    assert not node_of(cluster, "n1").engine.warming
    assert not node_of(cluster, "n2").engine.warming
    assert cluster.client().add("login", 1, ttl=None, timeout=1)


def test_the_workers_of_the_last_machine_do_not_take_each_other_for_the_whole_cluster(start):
    cluster = start(4, workers=2)
    cluster.client().set_many(VALUES, level="all")
    machines = node_of(cluster, "n1").cluster.routes.machines
    first = [name for name in cluster.nodes if machines.of(name) == machines.of("n1")]
    stop(cluster, *first)
    for name in first:
        cluster.world.heap.after(START_S, cluster.world.machines[name].start)
    stop(cluster, *(name for name in cluster.nodes if name not in first))
    cluster.settle()
    assert cluster.client().get_many(VALUES) == VALUES


@pytest.mark.parametrize(("nodes", "factor"), [(2, 2), (3, 2)])
def test_a_node_that_has_only_just_returned_is_waited_for(start, nodes, factor):
    cluster = start(nodes, replication_factor=factor)
    cluster.client().set_many(VALUES, level="all")
    for name in cluster.nodes:
        restart(cluster, name)
        assert cluster.wait_until(lambda name=name: name in cluster.running)
        cluster.advance(0.1)
    cluster.settle()
    assert cluster.client().get_many(VALUES) == VALUES


def test_disks_that_go_with_their_process_lose_nothing(start):
    cluster = start(fsync="everysec")
    cluster.client().set_many({key: bytes(4_000) for key in VALUES}, level="all")
    for name in cluster.nodes:
        restart(cluster, name)
        cluster.world.machines[name].disk.wipe()
        for other in cluster.running:
            node_of(cluster, other).transfer.set_limit(16_000)
    cluster.settle()
    assert len(cluster.client().get_many(VALUES)) == len(VALUES)


def test_the_copy_of_many_strong_keys_is_waited_for(start):
    cluster = start()
    strong = cluster.client().namespace("strong")
    strong.configure({"mode": "strong"})
    for first in range(0, 3_000, 200):
        strong.set_many({f"charge:{number}": number for number in range(first, first + 200)})
    cluster.fault("delay", node="n1", extra="130ms")
    for name in cluster.nodes:
        restart(cluster, name)
    cluster.settle()
    assert strong.get("charge:1") == 1


def test_a_node_that_is_warming_only_for_a_dead_one_is_not_waited_for(start):
    cluster = start()
    cluster.fault("crash", node="n1")
    restart(cluster, "n2")
    cluster.advance(15)
    assert node_of(cluster, "n2").engine.warming
    assert stop(cluster, "n3") < 7
    assert not logged(cluster, "node.stopped_early")


def test_a_node_of_an_earlier_release_gets_the_whole_wait(start, monkeypatch):
    monkeypatch.setattr(StopWait, "answer", lambda *_: Need.UNKNOWN)
    cluster = start()
    assert 25 <= stop(cluster, "n1") < 27
    assert not logged(cluster, "node.stopped_early")


def test_a_healthy_cluster_delays_no_stop(start):
    cluster = start()
    cluster.advance(5)
    assert stop(cluster, "n1") < 1.5
    assert not logged(cluster, "node.stop_delayed")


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


def test_a_refilling_node_that_has_stalled_before_the_request_is_waited_for(start):
    cluster = start(2)
    cluster.client().set_many(VALUES)
    restart(cluster, "n1")
    cluster.advance(4)
    cluster.fault("pause", node="n1", duration_s=7)
    cluster.advance(0.2)
    restart(cluster, "n2")
    cluster.settle()
    assert cluster.client().get_many(VALUES) == VALUES


def test_a_stalled_node_that_has_long_been_complete_is_awaited_only_briefly(start):
    cluster = start()
    restart(cluster, "n1")
    cluster.advance(20)
    cluster.fault("pause", node="n1")
    assert stop(cluster, "n2") < 8


def test_the_last_holder_waits_for_a_refilling_node_that_restarts_again(start):
    cluster = start()
    cluster.client().set_many(VALUES, level="all")
    cluster.fault("crash", node="n3")
    restart(cluster, "n1")
    cluster.advance(3)
    cluster.fault("stop", node="n2", down_s=0)
    cluster.advance(1)
    restart(cluster, "n1")
    assert cluster.wait_until(lambda: "n2" not in cluster.running)
    cluster.settle()
    assert cluster.client().get_many(VALUES) == VALUES


def test_quick_restarts_during_a_leave_lose_nothing(start):
    cluster = start(replication_factor=2)
    values = dict.fromkeys(VALUES, bytes(500))
    cluster.client().set_many(values, level="all")
    for name in cluster.nodes:
        node_of(cluster, name).transfer.set_limit(4_000)
    cluster.fault("leave", node="n3")
    cluster.advance(2)
    for name in ("n1", "n2"):
        restart(cluster, name)
    cluster.advance(40)
    assert cluster.client().get_many(VALUES, level="quorum") == values


def test_a_node_that_started_slowly_gives_its_peers_longer(start):
    cluster = start()
    node_of(cluster, "n2").stop_wait.own_start_s = 4
    stop(cluster, "n1")
    cluster.world.heap.after(10, cluster.world.machines["n1"].start)
    stop(cluster, "n2")
    assert not node_of(cluster, "n1").engine.warming


@pytest.mark.parametrize("is_still_starting", [False, True])
def test_a_node_that_has_just_returned_with_its_data_still_needs_the_others(start, is_still_starting):
    cluster = start(fsync="everysec")
    restart(cluster, "n1")
    assert cluster.wait_until(lambda: "n1" in cluster.running)
    returned = node_of(cluster, "n1")
    assert not returned.transfer.needs("n2")
    if is_still_starting:  # as when the handover of its keys takes long
        cluster.advance(5)
        returned.state.is_starting = True
    assert returned.stop_wait.answer("n2") is Need.DATA


def test_a_write_that_has_waited_for_a_restart_succeeds_before_the_next_stop(start):
    cluster = start(2, fsync="everysec")
    cache = cluster.client()
    done = []
    restart(cluster, "n1")
    cache.host.scheduler.start(lambda: done.append(cache.set("key", 1, level="all")))
    assert cluster.wait_until(lambda: "n1" in cluster.running)
    assert stop(cluster, "n2") >= 2
    assert done
