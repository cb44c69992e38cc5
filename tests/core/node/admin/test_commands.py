"""Admin commands are validated, idempotent, and refused with a reason."""

from typing import Any

import pytest

from dynacache.common.wire.messages import COMMAND, ERROR, REPORT, REPORTED
from dynacache.errors import InvalidRequest, NotReady
from tests.core.node.admin.commands import run_command
from tests.fake_cluster import FakeCluster

CLUSTER = FakeCluster(3)
CLUSTER.run(3.0)


def ring_state(cluster: FakeCluster, name: str, by: str) -> str:
    rows = cluster.ask(by, [REPORT, "status"]).report["members"]
    return str(next(row["place"] for row in rows if row["node"] == name))


@pytest.mark.parametrize(
    ("message", "said"),
    [
        ([COMMAND], "got None, expected one of backup_done, drain, handoff_limit, join, leave, namespace_drop, "),
        ([COMMAND, "explode"], "got 'explode'"),
        ([COMMAND, 7], "got 7"),
        ([COMMAND, "join"], "join: expected the argument node"),
        ([COMMAND, "join", []], "expected a map of arguments"),
        ([COMMAND, "join", {"node": 7}], "node: got 7, expected str"),
        ([COMMAND, "join", {"node": "n1", "now": True}], "got the argument 'now', expected node"),
        ([COMMAND, "join", {"node": "n9"}], "got node 'n9', expected one of n1, n2, n3"),
        ([COMMAND, "join", {"node": "n2"}], "this is n1; send the command for n2 to n2:1"),
        ([COMMAND, "leave", {"node": "n3"}], "for n3 to n3:1"),
        ([COMMAND, "drain", {"node": "n3"}], "for n3 to n3:1"),
        ([COMMAND, "drain", {"node": "n1", "undo": 1}], "undo: got 1, expected bool"),
        ([COMMAND, "remove", {"node": "n9"}], "expected one of n1, n2, n3"),
        ([COMMAND, "remove", {"node": "n2"}], "only a dead or stopped member can be removed"),
        ([COMMAND, "repair", {"partitions": [1024]}], "got 1024, expected 0 to 1023"),
        ([COMMAND, "repair", {"partitions": ["a"]}], "got 'a', expected 0 to 1023"),
        ([COMMAND, "handoff_limit", {"bytes_per_s": 0}], "got 0, expected a positive number of bytes per second"),
    ],
)
def test_invalid_commands_are_refused_and_change_nothing(message: list[Any], said: str) -> None:
    before = CLUSTER.ask("n1", [REPORT, "change"]).report
    reply = CLUSTER.ask("n1", message)
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)
    assert said in reply.text
    assert CLUSTER.ask("n1", [REPORT, "change"]).report == before


@pytest.mark.slow
def test_a_node_joins_and_leaves_on_command() -> None:
    cluster = FakeCluster(3)
    cluster.join("n4")
    cluster.run(1.0)
    assert ring_state(cluster, "n4", "n1") == "outside"
    begun = run_command(cluster, "n4", "join", node="n4")
    assert (begun[0], begun[2]["node"]) == (REPORTED, "n4")
    assert run_command(cluster, "n4", "join", node="n4")[0] == REPORTED, "the command is idempotent"
    cluster.run(30.0)
    assert ring_state(cluster, "n4", "n1") == "normal"
    assert run_command(cluster, "n4", "leave", node="n4")[0] == REPORTED
    cluster.run(60.0)
    assert "n4" in cluster.stopped, "it exits after the handover"
    assert ring_state(cluster, "n4", "n1") == "left"


def test_a_dead_member_is_removed_through_any_other() -> None:
    cluster = FakeCluster(4)
    cluster.kill("n4")
    cluster.run(40.0)
    assert run_command(cluster, "n2", "remove", node="n4")[0] == REPORTED
    cluster.run(30.0)
    assert ring_state(cluster, "n4", "n1") == "removed"


def test_a_member_that_has_never_been_seen_cannot_be_removed_yet() -> None:
    cluster = FakeCluster(3)
    reply = run_command(cluster, "n1", "remove", node="n3")
    assert (reply[0], reply.code) == (ERROR, NotReady.code)
    assert "n1 has not heard from n3 yet" in reply.text
    cluster.run(3.0)
    assert "n3 is alive" in run_command(cluster, "n1", "remove", node="n3").text


def test_repair_covers_all_or_some_partitions() -> None:
    cluster = FakeCluster(3)
    assert run_command(cluster, "n1", "repair").report["requested_partitions"] == 2 * 1024
    cluster.run(60.0)
    report = cluster.ask("n1", [REPORT, "repair"]).report
    assert (report["requests"], report["requested_partitions"]) == (1, 0)
    assert run_command(cluster, "n1", "repair", partitions=[5, 9]).report["requested_partitions"] == 2 * 2


def test_handoff_limit_sets_the_transfer_rate() -> None:
    cluster = FakeCluster(3)
    assert run_command(cluster, "n1", "handoff_limit", bytes_per_s=1_000_000).report["limit_bytes_per_s"] == 1_000_000
    assert cluster.ask("n1", [REPORT, "handoff"]).report["limit_bytes_per_s"] == 1_000_000


def test_commands_are_logged_and_a_stopping_node_refuses_them() -> None:
    cluster = FakeCluster(3)
    run_command(cluster, "n1", "repair", partitions=[5, 9])
    noted = [note.fields for name, note in cluster.notes if note.event == "operator.command"]
    assert noted == [{"command": "repair", "partitions": 2}]
    cluster.nodes["n1"].shutdown.stop(cluster.now_s + 60.0)
    reply = run_command(cluster, "n1", "repair")
    assert (reply[0], reply.code) == (ERROR, NotReady.code)
