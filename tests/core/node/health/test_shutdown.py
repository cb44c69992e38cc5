"""Draining, stopping and leaving: clients are notified, and hints are handed over."""

import pytest

from dynacache.common.wire.messages import CALL, DONE, ERROR, GET, REPORT, TOPOLOGY, VALUE, WRITE_ACK
from dynacache.errors import NotReady
from dynacache.types import MEMBER_STOPPING, Level
from tests.core.coordinator.transaction.collection_requests import NUMBERS
from tests.core.node.health.draining import drain
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


def test_a_drained_node_notifies_and_then_refuses_clients() -> None:
    cluster = FakeCluster(3)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL))
    cluster.pushed.clear()
    drain(cluster, "n1")
    reported = [message.states["n1"] for message in cluster.pushed if message[0] == TOPOLOGY]
    assert reported[-1] == MEMBER_STOPPING
    reply = cluster.ask("n1", [GET, b"key"])
    assert (reply[0], reply.code) == (ERROR, NotReady.code)
    assert cluster.ask("n1", [REPORT, "ready"]).report == {
        "ready": False,
        "warming_partitions": 0,
        "reason": "the node is drained",
    }


def test_a_drained_node_stays_a_replica_and_can_serve_again() -> None:
    cluster = FakeCluster(3)
    drain(cluster, "n1")
    assert cluster.ask("n2", set_message(b"key", b"value", level=Level.ALL))[0] == DONE
    assert "n1" in cluster.holders(b"key")
    cluster.run(5.0)
    members = cluster.ask("n2", [REPORT, "status"]).report["members"]
    assert [(row["state"], row["place"]) for row in members] == [("alive", "normal")] * 3
    assert "n1" not in cluster.stopped
    cluster.pushed.clear()
    drain(cluster, "n1", undo=True)
    assert cluster.ask("n1", [GET, b"key"])[0] == VALUE
    assert cluster.pushed[-1].states["n1"] == 0


def test_hints_of_a_drained_node_move_to_another_node_or_stay() -> None:
    cluster = FakeCluster(3)
    cluster.cut_link("n1", "n3")
    cluster.ask("n1", set_message(b"key", b"value", level=Level.QUORUM, timeout_ms=100), 0.3)
    hints = cluster.nodes["n1"].hints
    assert hints.counts() == {"n3": 1}
    cluster.cut_link("n1", "n2")
    drain(cluster, "n1")
    cluster.run(2.0)
    assert hints.counts() == {"n3": 1}, "no other node can store it, so it is kept"
    assert not cluster.nodes["n1"].shutdown.is_handed_over
    cluster.cut.discard(frozenset(("n1", "n2")))
    cluster.heal()
    cluster.run(10.0)
    assert hints.counts() == {}
    assert cluster.nodes["n1"].counters.hints_lost == 0
    assert "n3" in cluster.holders(b"key")
    assert cluster.nodes["n1"].shutdown.is_handed_over


def test_requests_in_flight_finish_before_a_drain_is_done() -> None:
    cluster = FakeCluster(3, delay_s=0.2)
    cluster.ask("n1", set_message(b"key", b"value", level=Level.ALL, timeout_ms=5_000), 0.0)
    closing = cluster.nodes["n1"].shutdown
    drain(cluster, "n1")
    assert not closing.is_handed_over
    cluster.run(2.0)
    assert cluster.replies[min(cluster.replies)][0][0] == DONE
    assert closing.is_handed_over


def test_a_stop_notifies_clients_and_may_follow_a_drain() -> None:
    cluster = FakeCluster(3)
    drain(cluster, "n1")
    cluster.stop("n1", 2.0)
    drain(cluster, "n1", undo=True)
    assert cluster.nodes["n1"].cluster.state.is_stopping, "a stop cannot be undone"
    assert cluster.ask("n1", [REPORT, "ready"]).report["reason"] == "the node is stopping"
    cluster.run(2.5)
    assert "n1" in cluster.stopped


def test_a_sliced_operation_finishes_before_the_process_exits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynacache.core.datatypes.lists.TURN", 8)
    cluster = FakeCluster(3, repair=False, pinned=True)
    push, trim = [[CALL, b"key", NUMBERS[f"list.{name}"]] for name in ("push_right", "trim")]
    cluster.ask("n1", [*push, [[b"value"] * 800], Level.ALL])
    assert cluster.ask("n1", [*trim, [400, None], Level.ALL], 0.0) is None  # to keep less would take one step
    cluster.stop("n1", 30.0)
    node = cluster.nodes["n1"]
    for _ in range(10):  # the last acknowledgement of a part comes in a turn of housekeeping
        while not (acknowledged := [each for each in cluster._wire if each[2] != "n1" and each[5][0] == WRITE_ACK][1:]):
            assert "n1" not in cluster.stopped
            cluster.run(0.0002)
        cluster._wire.remove(acknowledged[0])
        cluster.run(0.0015)
        cluster.now_s = max(cluster.now_s, node._next_tick_s)
        cluster._turn("n1", [(acknowledged[0][4], [acknowledged[0][5]])], [])
    assert "n1" not in cluster.stopped
    cluster.run(5.0)
    assert cluster.replies[cluster.next_rid - 1][0].result == 400
    assert "n1" in cluster.stopped
