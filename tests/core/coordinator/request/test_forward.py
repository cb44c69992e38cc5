"""Requests for keys held elsewhere: forwarded, answered once, never applied twice."""

import pytest

from dynacache.common.wire.messages import (
    CALL,
    DONE,
    ERROR,
    FORWARD,
    FORWARD_REPLY,
    GET,
    INCREMENT,
    MISS,
    NUMBER,
    SET,
    VALUE,
)
from dynacache.core.coordinator.request.ticket import Ticket
from dynacache.core.redis.native import NUMBERS
from dynacache.errors import ConnectionLost, NotEnoughReplicas, NotReady, error_from_code
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

RAW = 1
KEY = b"key"


def _outsider(cluster: FakeCluster) -> str:
    return min(set(cluster.nodes) - set(cluster.owners(KEY)))


def test_any_node_serves_any_key() -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    assert cluster.ask(outsider, set_message(KEY, b"value", level=Level.QUORUM))[0] == DONE
    assert sorted(cluster.holders(KEY)) == sorted(cluster.owners(KEY))
    assert cluster.ask(outsider, [GET, KEY, Level.QUORUM]).payload == b"value"
    assert cluster.ask(outsider, [GET, b"none at all", Level.QUORUM])[0] == MISS


def test_a_long_list_stays_packed_at_the_forwarder() -> None:
    cluster = FakeCluster(5)
    values = [b"%01000d" % number for number in range(400)]
    assert (
        cluster.ask(cluster.owners(KEY)[0], [CALL, KEY, NUMBERS["list.push_right"], [values], Level.ALL]).result == 400
    )
    cluster.seen.clear()
    assert cluster.ask(_outsider(cluster), [CALL, KEY, NUMBERS["list.range"], []], 0.03).result == values
    (reply,) = [content for *_, content in cluster.seen if content[0] == FORWARD_REPLY]
    assert list(reply[3:]) == [[0]]


def test_a_batch_is_forwarded_in_one_message_to_each_node() -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    cluster.seen.clear()
    replies = cluster.ask_many(outsider, [[GET, KEY, Level.QUORUM] for _ in range(20)])
    assert all(reply[0] == MISS for reply in replies)
    assert sum(content[0] == FORWARD for *_, content in cluster.seen) == 1


def test_a_read_goes_to_the_next_node_when_the_link_ends() -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    owners = cluster.owners(KEY)
    cluster.ask(owners[0], set_message(KEY, b"value", level=Level.ALL))
    cluster.paused = {owners[0]}
    cluster.ask(outsider, [GET, KEY, Level.QUORUM], 0.01)
    cluster.cut_link(outsider, owners[0])
    cluster.run(0.2)
    assert cluster.replies[max(cluster.replies)][0][:1] == [VALUE]


def test_an_increment_with_an_unknown_outcome_is_not_retried() -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    owners = cluster.owners(KEY)
    cluster.paused = {owners[0]}
    cluster.ask(outsider, [INCREMENT, KEY, 1, Level.QUORUM], 0.01)
    cluster.cut_link(outsider, owners[0])
    cluster.run(0.1)
    reply = cluster.replies[max(cluster.replies)][0]
    assert (reply[0], reply.code) == (ERROR, ConnectionLost.code)
    assert ConnectionLost.definite is False


def test_a_set_under_an_operation_id_is_sent_to_the_next_node() -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    owners = cluster.owners(KEY)
    cluster.paused = {owners[0]}
    cluster.ask(outsider, set_message(KEY, b"value", level=Level.QUORUM, operation_id=b"operation"), 0.01)
    cluster.cut_link(outsider, owners[0])
    cluster.run(1.0)
    assert cluster.replies[max(cluster.replies)][0][0] == DONE


def test_without_any_owner_a_fallback_coordinates() -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    for owner in cluster.owners(KEY):
        cluster.cut_link(outsider, owner)
    assert cluster.ask(outsider, set_message(KEY, b"value", level=Level.ONE, timeout_ms=100), 0.3)[0] == DONE


def test_forwarding_does_not_loop() -> None:
    cluster = FakeCluster(5)
    outsider = cluster.nodes[_outsider(cluster)]
    hops = outsider.config.coordination.forward_hops
    message = [GET, 1, KEY, Level.QUORUM]
    with pytest.raises(NotReady, match="forwarded 2 times"):
        outsider.forwarder.forward(Ticket(1, message, hops), message, 100)


def test_no_reachable_node_is_a_definite_error() -> None:
    cluster = FakeCluster(3)
    cluster.join("n4")
    cluster.run(1.0)
    for name in ("n1", "n2", "n3"):
        cluster.cut_link("n4", name)
    reply = cluster.ask("n4", [INCREMENT, KEY, 1, Level.QUORUM])
    assert (reply[0], reply.code) == (ERROR, NotEnoughReplicas.code)


def test_a_joined_node_owns_nothing_and_forwards() -> None:
    cluster = FakeCluster(3)
    cluster.join("n4")
    cluster.run(1.0)
    assert cluster.ask("n4", [INCREMENT, KEY, 2, Level.QUORUM])[0] == NUMBER
    assert cluster.ask("n1", [INCREMENT, KEY, 3, Level.QUORUM]).value == 5
    assert "n4" not in cluster.holders(KEY)


@pytest.mark.parametrize("operation", [[INCREMENT, KEY, 1, Level.QUORUM], [SET, KEY, RAW, b"v"], [GET, KEY]])
def test_a_request_refused_for_a_stale_table_is_sent_again_and_answered_once(operation: list[object]) -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    node = cluster.nodes[outsider]
    right = node.cluster.digest
    node.cluster.digest = 1
    cluster.ask(outsider, list(operation), 0.0005)
    node.cluster.digest = right
    cluster.run(3.0)
    assert [reply[0] in (NUMBER, DONE, MISS) for reply in cluster.replies[max(cluster.replies)]] == [True]
    assert node.in_flight.pending == {}


@pytest.mark.parametrize("operation", [[INCREMENT, KEY, 1, Level.QUORUM], [GET, KEY, Level.QUORUM]])
def test_a_table_that_never_agrees_ends_in_one_answer(operation: list[object]) -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    node = cluster.nodes[outsider]
    node.cluster.digest = 1
    cluster.ask(outsider, list(operation), 3.0)
    assert [reply[0] for reply in cluster.replies[max(cluster.replies)]] == [ERROR]
    assert node.in_flight.pending == {}


def test_a_write_that_may_have_been_applied_is_never_called_refused() -> None:
    """The first attempt reaches an owner whose link then closes. The second cannot make the failure definite."""
    for refuse in (True, False):
        cluster = FakeCluster(5)
        outsider = _outsider(cluster)
        owners = cluster.owners(KEY)
        cluster.paused = {owners[0]}
        message = set_message(KEY, b"value", level=Level.QUORUM, timeout_ms=1_000, operation_id=b"operation")
        cluster.ask(outsider, message, 0.01)
        for owner in owners[1:]:
            if refuse:
                cluster.nodes[owner].cluster.state.is_drained = True
            else:
                cluster.cut_link(outsider, owner)
        cluster.cut_link(outsider, owners[0])
        cluster.run(3.0)
        (reply,) = cluster.replies[max(cluster.replies)]
        assert reply[0] == DONE or (reply[0] == ERROR and not error_from_code(reply.code, "").definite)


def test_an_owner_that_is_not_serving_is_skipped() -> None:
    cluster = FakeCluster(5)
    outsider = _outsider(cluster)
    first = cluster.owners(KEY)[0]
    cluster.nodes[first].cluster.state.is_drained = True
    assert cluster.ask(outsider, [INCREMENT, KEY, 2, Level.QUORUM])[0] == NUMBER
    for owner in cluster.owners(KEY)[1:]:
        cluster.nodes[owner].cluster.state.is_drained = True
    for fallback in cluster.nodes:
        cluster.nodes[fallback].cluster.state.is_drained = True
    cluster.nodes[outsider].cluster.state.is_drained = False
    reply = cluster.ask(outsider, [INCREMENT, KEY, 2, Level.QUORUM])
    assert (reply[0], reply.code) == (ERROR, NotReady.code), "with nobody else to ask, the refusal is passed on"


def _with_connecting_first_owner() -> tuple[FakeCluster, str]:
    """Return a cluster whose first owner is reached by its peers but reaches none, and the third owner."""
    cluster = FakeCluster()
    first, second, third = cluster.owners(KEY)
    for peer in (second, third):
        cluster.nodes[first].links.set_down(peer, True)
    return cluster, third


def test_writes_that_an_owner_refuses_for_lack_of_replicas_go_to_the_next_in_order() -> None:
    cluster, third = _with_connecting_first_owner()
    replies = cluster.ask_many(third, [[INCREMENT, KEY, delta] for delta in (1, 10, 100)])
    assert [reply.value for reply in replies] == [1, 11, 111]


def test_a_refused_write_does_not_run_after_a_later_one() -> None:
    cluster, third = _with_connecting_first_owner()
    refused, done = cluster.ask_many(third, [[INCREMENT, KEY, 1], set_message(KEY, b"later", level=Level.ONE)])
    assert (refused[0], refused.code, done[0]) == (ERROR, NotEnoughReplicas.code, DONE)
