"""The workers of one machine are one fault: they make no quorum, and are no witnesses for each other."""

import pytest

from dynacache.common.wire.messages import ERROR, GET
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEYS = [b"k%d" % number for number in range(20)]


def cluster_of(machines):
    """Return a cluster with one node for each letter, which names its machine."""
    return FakeCluster(len(machines), machines=machines)


def cut_off(cluster, side, *, closes=True):
    for here in side:
        for there in sorted(cluster.nodes.keys() - side):
            if closes:
                cluster.cut_link(here, there)
            else:
                cluster.cut.add(frozenset((here, there)))


def acknowledged(cluster, name, level=Level.QUORUM):
    replies = cluster.ask_many(name, [set_message(key, b"value", level=level) for key in KEYS], 5.0)
    return sum(reply[0] != ERROR for reply in replies)


@pytest.mark.parametrize("closes", [True, False], ids=["closed", "silent"])
@pytest.mark.parametrize("machines", ["aaabbcc", "aaabcdef"])
def test_a_cut_off_machine_acknowledges_no_quorum_write(machines, closes):
    cluster = cluster_of(machines)
    cut_off(cluster, ["n1", "n2", "n3"], closes=closes)
    assert acknowledged(cluster, "n1") == 0
    assert acknowledged(cluster, "n2") == 0


def test_a_cut_off_machine_still_serves_level_one():
    cluster = cluster_of("aaabcdef")
    cut_off(cluster, ["n1", "n2", "n3"])
    assert acknowledged(cluster, "n1", Level.ONE) == len(KEYS)
    assert {reply.payload for reply in cluster.ask_many("n2", [[GET, key] for key in KEYS])} == {b"value"}


def test_two_machines_make_a_sloppy_quorum():
    cluster = cluster_of("aabbccddee")
    cut_off(cluster, ["n1", "n2", "n3", "n4"])
    assert acknowledged(cluster, "n1") == len(KEYS)


def test_a_worker_replaces_a_dead_owner_on_its_own_machine():
    cluster = cluster_of("aabbcc")
    cluster.kill("n3")
    cluster.kill("n5")
    assert acknowledged(cluster, "n1") == len(KEYS)


@pytest.mark.parametrize("machines", ["aaaa", "aabb"])
def test_workers_replace_each_other_where_owners_share_a_machine(machines):
    cluster = cluster_of(machines)
    cut_off(cluster, ["n1", "n2"])
    assert acknowledged(cluster, "n1") == len(KEYS)


def test_an_idle_machine_notices_a_partition_although_its_workers_gossip():
    cluster = cluster_of("aaaabc")
    for _ in range(40):
        cluster.run(0.5)
        assert not any(node.cluster.is_lagging for node in cluster.nodes.values())
    side = ["n1", "n2", "n3", "n4"]
    cut_off(cluster, side, closes=False)
    cluster.run(3.2)
    assert all(cluster.nodes[name].cluster.is_lagging for name in side)


def test_a_machine_has_one_vote_on_the_time_however_many_workers_it_has():
    cluster = cluster_of("aaaabc")
    cluster.wall_offset_ms = dict.fromkeys(["n1", "n2", "n3", "n4"], 5_000)
    cluster.run(4.0)
    assert [name for name, node in cluster.nodes.items() if node.turn.state.clock_safe] == ["n5", "n6"]
    assert cluster.nodes["n5"].quarantine.report()["peers_skewed"] == ["n1", "n2", "n3", "n4"]
