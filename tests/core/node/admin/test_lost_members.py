"""Removing members when too few replicas are left to confirm it."""

import pytest

from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import DONE, ERROR, REPORT, REPORTED, SET
from dynacache.errors import InvalidRequest, NotEnoughReplicas
from tests.core.node.admin.commands import run_command
from tests.fake_cluster import FakeCluster


def without(size, *names, copies=3):
    cluster = FakeCluster(size, copies=copies)
    cluster.run(3.0)
    for name in names:
        cluster.kill(name)
    cluster.run(40.0)
    return cluster


def states(cluster, name):
    return [entry.state for entry in cluster.nodes[name].members.table.entries.values()]


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 5])
def test_two_lost_members_are_removed_only_by_force(size):
    cluster = without(size, "n2", "n3")
    table = cluster.nodes["n1"].members.table
    for others in ([], ["n3"]):
        reply = run_command(cluster, "n1", "remove", node="n2", others=others)
        assert (reply[0], reply.code) == (ERROR, NotEnoughReplicas.code)
        assert "cluster remove n2 n3 --accept-data-loss" in reply.text
    for others in (["n1"], ["n9"], [[]]):
        assert (
            run_command(cluster, "n1", "remove", node="n2", others=others, accept_data_loss=True)[2]
            == InvalidRequest.code
        )
    assert cluster.nodes["n1"].members.table is table

    both = sum({"n2", "n3"} <= set(owners) for owners in cluster.nodes["n1"].members.placement.owners_by_partition)
    loss = run_command(cluster, "n1", "remove", node="n2", others=["n3"], accept_data_loss=True)[2]["loss"]
    assert loss == {"partitions": 1024, "partitions_lost": 0, "partitions_without_quorum": both}
    cluster.run(30.0)
    assert not any(node.engine.warming for node in cluster.nodes.values())
    assert cluster.ask("n1", [SET, b"key", 1, b"value"])[0] == DONE


def test_a_removal_that_can_be_confirmed_is_not_forced():
    reply = run_command(without(3, "n3"), "n1", "remove", node="n3", accept_data_loss=True)
    assert (reply[0], "loss" in reply.report) == (REPORTED, False)


def test_a_removal_that_got_stuck_names_the_remedy_and_can_be_forced():
    cluster = without(3, "n2", "n3")
    for name in ("n2", "n3"):
        cluster.nodes["n1"].ring.removals.request(name)
    cluster.run(10.0)
    assert "--accept-data-loss" in cluster.ask("n1", [REPORT, "change"]).report["stuck_removals"]["n2"]
    assert run_command(cluster, "n1", "remove", node="n2").code == NotEnoughReplicas.code
    run_command(cluster, "n1", "remove", node="n2", others=["n3"], accept_data_loss=True)
    assert states(cluster, "n1") == [MemberState.NORMAL, MemberState.REMOVED, MemberState.REMOVED]


@pytest.mark.slow
def test_sides_that_forced_each_other_out_form_one_ring_again():
    cluster = FakeCluster(3)
    cluster.run(3.0)
    for pair in (("n1", "n2"), ("n1", "n3"), ("n2", "n3")):
        cluster.cut_link(*pair)
    cluster.run(90.0)
    for name, other in (("n1", "n2"), ("n2", "n1")):
        assert "loss" in run_command(cluster, name, "remove", node=other, others=["n3"], accept_data_loss=True)[2]
    cluster.heal()
    cluster.run(90.0)
    assert [states(cluster, name) for name in cluster.nodes] == [[MemberState.NORMAL] * 3] * 3


def test_the_only_replica_of_a_partition_is_removed_only_by_force():
    cluster = without(3, "n3", copies=1)
    owned = len(cluster.nodes["n1"].members.placement.owned_by("n3"))
    assert run_command(cluster, "n1", "remove", node="n3").code == NotEnoughReplicas.code
    assert (
        run_command(cluster, "n1", "remove", node="n3", accept_data_loss=True).report["loss"]["partitions_lost"]
        == owned
    )
    cluster.run(30.0)
    assert not any(node.engine.warming for node in cluster.nodes.values())
