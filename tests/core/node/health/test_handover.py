"""A drain, a stop and a return leave each key with one coordinator at a time, and their waits are bounded."""

import pytest

from dynacache.common.versioning.kernel import RAW
from dynacache.common.wire.messages import COMMAND, DONE, GET, INCREMENT, NUMBER, REPORT, SET
from dynacache.core.events import HTTP_ROUTING
from dynacache.core.node.health.handover import PAUSE_LIMIT_S
from tests.fake_cluster import CLIENT, FakeCluster

KEY = b"counter"


def increment_everywhere(cluster, rounds):
    """Increment through every node, as clients that cannot try another one. Return the request ids."""
    first = cluster.next_rid
    for _ in range(rounds):
        for name in sorted(cluster.nodes.keys() - cluster.paused):
            cluster.nodes[name].router.connected(CLIENT, HTTP_ROUTING)
            cluster.ask(name, [INCREMENT, KEY, 1], 0.001)
    return list(range(first, cluster.next_rid))


def drain(cluster, name, undo=False):
    cluster.ask(name, [COMMAND, "drain", {"node": name, "undo": undo}], 0.0)


def assert_counted_in_turn(cluster, rids):
    cluster.run(2.0)
    replies = [reply for rid in rids for reply in cluster.replies[rid]]
    assert [reply for reply in replies if reply[0] != NUMBER] == []
    assert sorted(reply.value for reply in replies) == list(range(1, len(rids) + 1))


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, 5])
def test_increments_have_distinct_results_through_every_change(size):
    cluster = FakeCluster(size, delay_s=0.004)
    first = cluster.owners(KEY)[0]
    rids = increment_everywhere(cluster, 10)
    for undo in (False, True):
        drain(cluster, first, undo)
        rids += increment_everywhere(cluster, 20)
    cluster.stop(first, 5.0)
    rids += increment_everywhere(cluster, 20)
    cluster.run(2.0)
    assert first in cluster.stopped
    cluster.kill(first)
    rids += increment_everywhere(cluster, 10)
    cluster.restart(first)
    assert not cluster.ask(first, [REPORT, "ready"], 0.0).report["ready"]
    rids += increment_everywhere(cluster, 30)
    assert_counted_in_turn(cluster, rids)
    assert cluster.ask(first, [REPORT, "ready"]).report["ready"]
    assert not any(node.cluster.routes.standby for node in cluster.nodes.values())


def test_peers_still_follow_a_node_whose_links_were_renewed_during_a_drain():
    cluster = FakeCluster(delay_s=0.004)
    drain(cluster, "n1")
    cluster.run(0.005)
    cluster.renew_links()
    drain(cluster, "n1", undo=True)
    cluster.run(2.0)
    assert not any(node.cluster.routes.standby for node in cluster.nodes.values())


def stall(cluster, name, seconds):
    """Pause a node while the others write, so that they see timeouts. It stays paused."""
    cluster.paused.add(name)
    for _ in range(round(seconds / 0.05)):
        for other in sorted(cluster.nodes.keys() - {name}):
            cluster.ask(other, [SET, b"other", RAW, b"value"], 0.0)
        cluster.run(0.05)


@pytest.mark.slow
def test_timeouts_alone_move_no_coordination():
    cluster = FakeCluster(delay_s=0.004)
    stall(cluster, cluster.owners(KEY)[0], 0.8)
    rids = increment_everywhere(cluster, 2)
    cluster.run(0.05)
    assert not cluster.replies.keys() & rids
    cluster.paused.clear()
    assert_counted_in_turn(cluster, rids + increment_everywhere(cluster, 40))


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [1.8, 2.5, 15.0])
def test_a_stalled_node_takes_its_keys_back_after_the_others_have_finished(seconds):
    cluster = FakeCluster(delay_s=0.004)
    first = cluster.owners(KEY)[0]
    stall(cluster, first, seconds)
    rids = increment_everywhere(cluster, 20)
    assert rids[0] in cluster.replies
    cluster.paused.clear()
    assert_counted_in_turn(cluster, rids + increment_everywhere(cluster, 40))
    partition = cluster.partition(KEY)
    assert {node.cluster.routes.route(partition).first for node in cluster.nodes.values()} == {first}


def test_a_reconnected_node_takes_its_keys_back_after_the_others_have_finished():
    cluster = FakeCluster(delay_s=0.004)
    first, second, third = cluster.owners(KEY)
    cluster.cut_link(first, second)
    cluster.cut_link(first, third)
    first_rid = cluster.next_rid
    for step in range(60):
        if step == 20:
            cluster.heal()
        for name in (second, third):
            cluster.ask(name, [INCREMENT, KEY, 1], 0.001)
    assert_counted_in_turn(cluster, range(first_rid, cluster.next_rid))


def test_during_a_drain_a_write_waits_for_the_owner_that_serves_reads():
    cluster = FakeCluster()
    first, second, third = cluster.owners(KEY)
    drain(cluster, first)
    cluster.run(0.1)
    cluster.paused.add(second)
    assert cluster.ask(third, [SET, KEY, RAW, b"new"], 0.1) is None
    cluster.paused.clear()
    cluster.run(0.1)
    assert cluster.replies[cluster.next_rid - 1][0][0] == DONE
    assert cluster.ask(second, [GET, KEY], 0.0).payload == b"new"


@pytest.mark.parametrize("is_return", [False, True])
def test_a_silent_peer_delays_a_handover_but_fails_no_request(is_return):
    cluster = FakeCluster(3)
    first, second, third = cluster.owners(KEY)
    drain(cluster, first, undo=not is_return)
    cluster.ask(second, [INCREMENT, KEY, 1])
    cluster.paused.add(third)
    cluster.ask(second, [INCREMENT, KEY, 1], 0.01)
    drain(cluster, first, undo=is_return)
    cluster.run(0.01)
    reply = cluster.ask(second, [INCREMENT, KEY, 1], PAUSE_LIMIT_S + 0.1)
    assert (reply[0], reply.value) == (NUMBER, 3)
