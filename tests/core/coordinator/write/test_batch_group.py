"""The writes of a batch are replicated, refused and restarted together."""

from dynacache.common.namespaces.names import qualify
from dynacache.common.placement.table import MemberState
from dynacache.common.wire.messages import BATCH, BATCHED, SET, WRITE, WRITE_ACK
from dynacache.core.coordinator.write.group import WriteGroup
from dynacache.errors import OutOfMemory
from dynacache.types import Level
from tests.fake_cluster import FakeCluster

A, B = (qualify("", b"{cart}:" + name) for name in (b"a", b"b"))
REQUEST = [BATCH, [[SET, A, 1, b"x"], [SET, B, 1, b"x"]], Level.QUORUM]


def test_an_error_for_one_record_applies_to_the_whole_batch() -> None:
    """A replica of another release may refuse a single key."""
    cluster = FakeCluster()
    cluster.run(3.0)
    first, second, third = cluster.owners(A)
    cluster.paused.update((second, third))
    assert cluster.ask(first, [*REQUEST], 0.05) is None
    node = cluster.nodes[first]
    request_id, group = next((each, one) for each, one in node.in_flight.pending.items() if isinstance(one, WriteGroup))
    (write,) = group.writes_by_peer[second]
    connections = {owner: node.links.by_node[owner].connection for owner in (second, third)}
    group.replied(connections[second], (WRITE_ACK, request_id, 0, [[1, OutOfMemory.code]]))
    assert write.answer is not None, "the first record does not count alone"
    assert sorted(node.hints.keys(second)) == [A, B]
    group.replied(connections[third], (WRITE_ACK, request_id, 0, None))
    assert write.answer is None


def test_a_batch_restarts_as_a_whole_when_the_owners_change() -> None:
    cluster = FakeCluster(4)
    cluster.run(3.0)
    first = cluster.owners(A)[0]
    other = next(name for name in cluster.nodes if name != first)
    cluster.set_state(other, MemberState.LEAVING, known_to=tuple(name for name in cluster.nodes if name != first))
    cluster.seen.clear()
    reply = cluster.ask(first, [*REQUEST], 2.0)
    assert (reply[0], reply.refused, len(reply.answers)) == (BATCHED, None, 2)
    writes = [message for _, _, _, message in cluster.seen if message[0] == WRITE and A in message.payload]
    assert len(writes) > 2
    assert all(message.is_batch and B in message.payload for message in writes)
    assert all(cluster.record(owner, key) for owner in cluster.owners(A) for key in (A, B))
