"""A read at level one sees acknowledged writes when a key's first owner crashes, stops or returns."""

import pytest

from dynacache.common.wire.messages import COMMAND, DONE, GET, VALUE
from dynacache.common.wire.replies import Topology
from dynacache.common.wire.rows import unpack
from dynacache.core.node.health.handover import CLIENTS_RETURN_S
from dynacache.types import MEMBER_STOPPING
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

KEY = b"key"


def started():
    cluster = FakeCluster(3)
    cluster.run(2.0)
    assert cluster.ask("n1", set_message(KEY, b"old"))[0] == DONE
    return cluster, *cluster.owners(KEY)


def write_without(cluster, coordinator, behind):
    cluster.hold_streams(coordinator, behind)
    assert cluster.ask(coordinator, set_message(KEY, b"new"), 0.08)[0] == DONE


def read(cluster, name):
    reply = cluster.ask(name, [GET, KEY], 0.3)
    assert reply[0] == VALUE, reply
    return reply[-1]


def answers_alone(cluster, name):
    view = cluster.nodes[name].cluster
    return view.answers_alone(view.routes.route(cluster.partition(KEY)))


def is_reported_as_stopping(cluster, name):
    return unpack(Topology, cluster.nodes[name].members.topology_message()).states[name] == MEMBER_STOPPING


def drain(cluster, name, **arguments):
    cluster.ask(name, [COMMAND, "drain", {"node": name, **arguments}], 0.01)


@pytest.mark.parametrize("position", [0, 1])
def test_after_a_crash_the_other_owners_read_a_quorum_until_they_are_repaired(position):
    cluster, first, *others = started()
    write_without(cluster, first, others[position])
    cluster.kill(first)
    cluster.run(0.1)
    assert read(cluster, others[position]) == b"new"
    cluster.run(20.0)
    assert all(answers_alone(cluster, name) for name in others)


def test_the_first_owner_needs_no_quorum_after_another_has_crashed():
    cluster, first, second, _ = started()
    cluster.kill(second)
    cluster.run(0.1)
    assert answers_alone(cluster, first)


def test_the_last_owner_answers_alone():
    cluster, first, second, third = started()
    cluster.kill(first)
    cluster.kill(third)
    cluster.run(0.1)
    assert read(cluster, second) == b"old"


def test_a_planned_stop_causes_no_quorum_reads():
    cluster, first, second, _ = started()
    cluster.stop(first, 5.0)
    cluster.run(3.0)
    assert answers_alone(cluster, second)


def test_a_node_keeps_its_clients_until_the_next_owner_has_its_writes():
    cluster, first, second, _ = started()
    write_without(cluster, first, second)
    drain(cluster, first)
    assert not is_reported_as_stopping(cluster, first)
    assert cluster.ask(first, [GET, KEY], 0.05) is None, "it waits, and is not refused"
    cluster.heal()
    cluster.run(0.2)
    assert is_reported_as_stopping(cluster, first)
    assert read(cluster, second) == b"new"


def test_a_client_that_has_not_followed_a_return_reads_the_new_value():
    cluster, first, second, _ = started()
    drain(cluster, first)
    cluster.run(1.0)
    drain(cluster, first, undo=True)
    cluster.run(1.0)
    write_without(cluster, first, second)
    assert read(cluster, second) == b"new"
    cluster.heal()
    cluster.run(CLIENTS_RETURN_S + 10)
    assert answers_alone(cluster, second)
