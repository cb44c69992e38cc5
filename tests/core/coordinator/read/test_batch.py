"""Batched reads: every item is answered once, even if the peer fails."""

from dynacache.common.wire.messages import GET, READ_REPLY, VALUE
from dynacache.core.coordinator.read.batch import ReadBatch
from dynacache.core.runtime.cluster_view import ClusterView
from dynacache.errors import NotEnoughReplicas
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def _asked(count: int) -> tuple[FakeCluster, list[int]]:
    """Return a cluster in which n1 has sent a read to n2 or n3 and waits for the reply."""
    cluster = FakeCluster(3)
    for index in range(count):
        cluster.ask("n1", set_message(b"key %d" % index, b"value", level=Level.ALL))
    cluster.paused = {"n2", "n3"}
    cluster.nodes["n1"].read_batcher.hedges_left = 0.0
    before = cluster.next_rid
    cluster.ask_many("n1", [[GET, b"key %d" % index, Level.QUORUM, 1_000] for index in range(count)], 0.002)
    return cluster, list(range(before, before + count))


def _waiting(cluster: FakeCluster) -> ReadBatch:
    (batch,) = cluster.nodes["n1"].in_flight.pending.values()
    assert isinstance(batch, ReadBatch)
    return batch


def test_a_reply_with_the_wrong_number_of_answers_is_ignored() -> None:
    cluster, rids = _asked(3)
    node = cluster.nodes["n1"]
    (request_id,) = node.in_flight.pending
    connection = _waiting(cluster).target.connection
    cluster.perform("n1", node.handle(cluster.instant("n1"), [(connection, [[READ_REPLY, request_id, 0, [True]]])]))
    assert node.counters.malformed_messages == 1
    cluster.paused = set()
    cluster.run(1.5)
    assert all(cluster.replies[rid][0][0] == VALUE for rid in rids)


def test_the_budget_limits_only_the_first_round_of_hedging() -> None:
    cluster, rids = _asked(5)
    cluster.paused = {_waiting(cluster).target.node_id}
    cluster.run(0.3)
    assert not any(rid in cluster.replies for rid in rids), "no tokens, no hedge"
    cluster.run(0.4)
    assert all(len(cluster.replies[rid]) == 1 for rid in rids), "after the replica timeout everyone is asked elsewhere"


def test_items_time_out_at_the_deadline() -> None:
    cluster, rids = _asked(2)
    cluster.run(1.5)
    assert all(len(cluster.replies[rid]) == 1 for rid in rids)
    assert cluster.nodes["n1"].in_flight.pending == {}


def test_a_late_answer_changes_nothing() -> None:
    cluster, rids = _asked(2)
    cluster.run(1.5)
    cluster.paused = set()
    cluster.run(1.0)
    assert all(len(cluster.replies[rid]) == 1 for rid in rids)


def test_a_node_that_is_both_owner_and_fallback_is_repaired_as_an_owner() -> None:
    """The repair must not be sent as a hint for a node that does not own the key."""
    cluster = FakeCluster(5)
    keys = [b"key %d" % index for index in range(200)]
    away, reader, peer = "n5", "n1", "n2"
    owned = next(key for key in keys if {reader, peer} < set(cluster.owners(key)) and away not in cluster.owners(key))
    fallback_key = next(key for key in keys if reader in cluster.owners(key) and _is_fallback(cluster, key, peer, away))
    cluster.ask(reader, set_message(owned, b"new", level=Level.ALL))
    cluster.kill(away)
    node = cluster.nodes[peer]
    node.engine.store.remove(cluster.partition(owned), owned)
    third = next(name for name in cluster.owners(owned) if name not in (reader, peer))
    cluster.cut_link(reader, third)
    cluster.ask_many(reader, [[GET, fallback_key, Level.QUORUM, 0, 1], [GET, owned, Level.QUORUM]])
    assert cluster.record(peer, owned) is not None
    assert node.hints.counts() == {}


def _is_fallback(cluster: FakeCluster, key: bytes, peer: str, away: str) -> bool:
    """Return whether ``peer`` is the first fallback node of the key while ``away`` is one of its owners."""
    placement = cluster.nodes[peer].members.placement
    partition = cluster.partition(key)
    return away in placement.owners(partition) and placement.preference(partition)[3] == peer


def test_a_read_at_one_that_asks_silent_peers_as_a_precaution_is_still_answered(monkeypatch) -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    monkeypatch.setattr(ClusterView, "answers_alone", lambda *_: False)
    cluster.paused = {"n2", "n3"}
    assert cluster.ask("n1", [GET, b"key", Level.ONE, 300], wait_s=0.5).payload == b"value"
    assert cluster.ask("n1", [GET, b"key", Level.QUORUM, 300], wait_s=0.5).code == NotEnoughReplicas.code
