"""Two owners merge a large collection without the third, and know when both hold the result."""

from dynacache.core.coordinator.upkeep.reconcile import Reconciler
from dynacache.core.versioning.records import packed
from tests.core.coordinator.transaction.programs import call
from tests.fake_cluster import FakeCluster

QUEUE = b"queue"


def reconcile(cluster, name, peer):
    """Return a list that receives the keys that have failed, and whether the two replicas were equal by then."""
    node = cluster.nodes[name]
    outcomes = []

    def finished(failed):
        records = [cluster.nodes[each].engine.peek(partition, QUEUE) for each in (name, peer)]
        outcomes.append((failed, packed.same(*records)))

    partition = cluster.partition(QUEUE)
    cluster.ask(name, call(b"wake", "list.length"), 0)
    Reconciler(node.turn, node.cluster, node.local, node.reader).reconcile(peer, [QUEUE], finished)
    return outcomes


def with_a_missed_pop():
    cluster = FakeCluster(repair=False)
    first, second, third = cluster.owners(QUEUE)
    cluster.ask(first, call(QUEUE, "list.push_right", [b"job %d" % number for number in range(3_000)]))
    cluster.cut_link(first, second)
    cluster.ask(first, call(QUEUE, "list.pop_left"))
    cluster.kill(first)
    return cluster, second, third


def test_a_merge_finishes_when_the_peer_has_stored_the_difference():
    cluster, second, third = with_a_missed_pop()
    outcomes = reconcile(cluster, third, second)
    cluster.run(1)
    assert outcomes == [([], True)]


def test_a_merge_that_the_peer_does_not_answer_is_reported():
    cluster, second, third = with_a_missed_pop()
    cluster.paused.add(second)
    outcomes = reconcile(cluster, third, second)
    cluster.run(8)
    assert outcomes == [([QUEUE], False)]
