"""A node notices a network partition that closes no connection and fails none of its requests."""

from dynacache.common.wire.messages import DONE, INCREMENT, SET
from tests.fake_cluster import FakeCluster


def test_an_increment_just_after_a_silent_partition_sees_the_missed_ones():
    cluster = FakeCluster()
    cluster.run(3.0)
    away, other, third = cluster.owners(b"count")
    assert cluster.ask(away, [INCREMENT, b"count", 1]).value == 1
    cluster.cut |= {frozenset((away, other)), frozenset((away, third))}
    cluster.nodes[other].links.set_down(away, True)
    assert cluster.ask(other, [INCREMENT, b"count", 10]).value == 11
    cluster.run(3.0)
    assert all(cluster.nodes[away].links.usable(peer) for peer in (other, third))
    cluster.cut.clear()
    assert cluster.ask(away, [INCREMENT, b"count", 100]).value == 111


def test_a_node_that_hears_one_peer_does_not_lag():
    cluster = FakeCluster()
    cluster.run(3.0)
    cluster.paused.add("n3")
    for _ in range(35):
        cluster.run(0.1)
        assert not cluster.nodes["n1"].cluster.is_lagging


def test_a_short_stall_of_all_peers_refuses_no_write():
    cluster = FakeCluster()
    cluster.run(3.0)
    cluster.paused |= {"n2", "n3"}
    for number in range(8):
        assert cluster.ask("n1", [SET, b"key%d" % number, 0, b"value"], wait_s=0.1) is None
    cluster.paused.clear()
    assert cluster.ask("n1", [SET, b"later", 0, b"value"])[0] == DONE
