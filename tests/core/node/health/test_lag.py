"""A node stops lagging when the writes that it missed are repaired: no earlier, and not much later."""

import attrs
import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.messages import INCREMENT, PING
from dynacache.config import Config
from dynacache.core.coordinator.upkeep.reconcile import Reconciler
from dynacache.core.events import Blocked
from dynacache.core.versioning.records import packed
from dynacache.types import Level
from tests.core.coordinator.transaction.programs import call
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

QUEUES = [qualify("", b"{q}%d" % number) for number in range(12)]


def cut_off(cluster, name):
    for other in cluster.nodes.keys() - {name}:
        cluster.cut_link(name, other)


def heal_without_hints(cluster):
    for node in cluster.nodes.values():
        for target, key in list(node.hints.walk()):
            node.hints.remove(target, key)
    cluster.heal()


def wait_until_current(cluster, name, work=lambda: None, limit_s=8):
    until_s = cluster.now_s + limit_s
    cluster.run(0.02)
    while cluster.nodes[name].cluster.is_lagging:
        assert cluster.now_s < until_s
        work()
        cluster.run(0.02)


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["none", "the coordinator is dead", "merges fail"])
def test_every_large_collection_is_repaired_when_the_lag_ends(trouble, monkeypatch):
    if trouble == "merges fail":
        monkeypatch.setattr(Reconciler, "reconcile", lambda self, peer, keys, finished: finished(keys))
    cluster = FakeCluster()
    first, away, third = cluster.owners(QUEUES[0])
    for queue in QUEUES:
        cluster.ask(first, call(queue, "list.push_right", [b"job %d" % number for number in range(2_300)]))
    cut_off(cluster, away)
    cluster.ask_many(first, [call(queue, "list.pop_left") for queue in QUEUES], 1)
    if trouble == "the coordinator is dead":
        cluster.kill(first)
    heal_without_hints(cluster)
    wait_until_current(cluster, away)
    assert all(packed.same(cluster.record(away, queue), cluster.record(third, queue)) for queue in QUEUES)


def test_a_counter_is_repaired_although_the_lagging_node_keeps_adding_to_it():
    cluster = FakeCluster()
    away, other, _ = cluster.owners(b"n")
    cluster.ask(away, [INCREMENT, b"n", 1])
    cut_off(cluster, away)
    cluster.ask(other, [INCREMENT, b"n", 1000], 1)
    heal_without_hints(cluster)
    wait_until_current(cluster, away, lambda: cluster.ask(away, [INCREMENT, b"n", 1, Level.ONE], 0.1))
    assert cluster.ask(away, [INCREMENT, b"n", 1]).value > 1000


def test_later_writes_and_expiring_entries_do_not_prolong_the_lag():
    cluster = FakeCluster()
    cut_off(cluster, "n1")
    cluster.ask_many("n2", [set_message(b"%d" % number, b"missed") for number in range(50)], 1)
    heal_without_hints(cluster)

    def write():
        cluster.ask_many("n2", [set_message(b"%d" % number, b"later", ttl_ms=1500) for number in range(0, 100, 9)])

    wait_until_current(cluster, "n1", write)
    assert cluster.record("n1", b"1") is not None


@pytest.mark.slow
def test_a_peer_that_restarts_cannot_take_back_its_report_of_missed_writes():
    config = Config()
    cluster = FakeCluster(config=attrs.evolve(config, repair=attrs.evolve(config.repair, young_ms=4_000)))
    coordinator, away, _ = cluster.owners(b"k")
    cluster.ask(coordinator, set_message(b"k", b"old"))
    cut_off(cluster, away)
    cluster.ask(coordinator, set_message(b"k", b"new"))
    heal_without_hints(cluster)
    cluster.run(0.1)
    cluster.kill(coordinator)
    cluster.restart(coordinator)
    wait_until_current(cluster, away, limit_s=12)
    assert cluster.record(away, b"k").endswith(b"new")


@pytest.mark.parametrize("was_asking", [False, True])
def test_a_node_hears_of_missed_writes_after_its_links_were_renewed(was_asking):
    cluster = FakeCluster()
    coordinator, other, _ = cluster.owners(b"k")
    if was_asking:
        cluster.nodes[other].lag.paused()
        cluster.ask(other, [PING], 0.0)
    cluster.renew_links()
    assert not cluster.nodes[other].cluster.is_lagging
    cluster.tell(coordinator, Blocked(cluster.nodes[coordinator].links.link(other).connection))
    cluster.ask(coordinator, set_message(b"k", b"missed"), 0.02)
    assert cluster.nodes[other].cluster.is_lagging
