"""Ring commands, the restart gate and the status of machines with two workers each."""

import attrs
import pytest

from dynacache.common.formatting import format_bytes
from dynacache.core.node.admin.release import RELEASE
from dynacache.core.persistence.core import DiskFigures
from tests.fake_cluster import FakeCluster


@attrs.define(eq=False)
class StaleNames(FakeCluster):
    unresolved: set[str] = attrs.field(factory=set)
    """The nodes that accept no new connection."""

    def _linked(self, source, target):
        return target in self.unresolved or super()._linked(source, target)


@pytest.fixture
def machines(cores):
    cores.cluster = FakeCluster(6, machines="aabbccdd")
    cores.pause(3.0)
    return cores.cluster


def places(cores, *names):
    return [row["place"] for row in cores.report("status")["members"] if row["node"] in names]


def test_the_gate_waits_for_every_worker_of_the_machine(command, machines):
    assert command("ready --complete").code == 0
    machines.kill("n2")
    assert command("ready --complete").err == "not ready: worker n2 does not answer\n"
    machines.run(8.0)  # until gossip suspects it, other machines expect it to connect
    for line in ("ready", "ready --complete --single-worker", "ready --complete -s n3:1"):
        assert command(line).code == 0
    machines.restart("n2")
    machines.run(2.0)
    ran = command("ready --complete")
    assert (ran.code, "worker n2: " in ran.err, "partitions warming" in ran.err) == (4, True, True)
    machines.run(15.0)
    assert command("ready --complete").code == 0


def test_a_worker_that_has_not_started_holds_back_the_gate_and_ring_commands(command, machines):
    neighbors = machines.nodes["n1"].reports.neighbors
    neighbors.network = attrs.evolve(neighbors.network, name="a-w1")
    neighbors.workers = 2
    assert "worker a-w0 does not answer" in command("ready --complete").err
    assert "a-w0 has not started yet" in command("cluster join a").err


def test_the_gate_waits_until_the_live_peers_reach_the_node(command, cores):
    cores.cluster = cluster = StaleNames(3)
    cluster.kill("n3")
    cluster.unresolved.add("n3")
    cluster.restart("n3")
    cluster.run(20.0)
    assert command("ready -s n3:1").code == 0
    assert "no connection yet from n1, n2" in command("ready --complete -s n3:1").err
    cluster.kill("n2")
    cluster.unresolved.clear()
    cluster.run(8.0)
    assert command("ready --complete -s n3:1").code == 0


@pytest.mark.slow
def test_a_machine_joins_and_leaves_by_one_command(command, cores, machines):
    assert {"d-w0", "d-w1"} < command("cluster plan --join d --workers 2").rows.keys()
    machines.join("n7")
    machines.join("n8")
    machines.run(3.0)
    assert [change["node"] for change in command("cluster plan --join d").record["changes"]] == ["n7", "n8"]
    assert "0 of 2 workers done" in command("cluster join d").out
    assert command("ready --complete -s n7:1").code == 4
    assert command("cluster join d --wait").out == "d has joined\n"
    assert places(cores, "n7", "n8") == ["normal", "normal"]
    ran = command("cluster leave a --wait -s n1:1")
    assert (ran.out, list(ran.record["workers"])) == ("a has left and exited\n", ["n1", "n2"])
    assert places(cores, "n1", "n2") == ["left", "left"]


def test_a_machine_or_one_worker_is_drained(command, machines):
    def drained():
        return [name for name, node in machines.nodes.items() if node.turn.state.is_drained]

    assert command("cluster drain b --wait").out == "b is drained and can be stopped\n"
    assert drained() == ["n3", "n4"]
    assert command("cluster drain n3 --undo").record["node"] == "n3"
    assert drained() == ["n4"]


def test_no_command_changes_half_a_machine(command, cores, machines):
    machines.stop("n6", 1.0)
    cores.pause(3.0)
    assert "n6 is not running" in command("cluster leave c").err
    assert "n5 is alive" in command("cluster remove c --yes").err
    machines.stop("n5", 1.0)
    cores.pause(3.0)
    assert places(cores, "n5", "n6") == ["normal", "normal"]
    assert command("cluster remove c --yes --wait").record["nodes"] == ["n5", "n6"]
    assert places(cores, "n5", "n6") == ["removed", "removed"]


def test_the_last_machine_cannot_leave(command, cores):
    cores.cluster = FakeCluster(2, machines="aa")
    cores.pause(3.0)
    assert "a is the last machine" in command("cluster leave a").err


def test_a_stopped_node_that_never_joined_is_removed(command, cores):
    cores.cluster.join("n4")
    cores.pause(3.0)
    cores.cluster.stop("n4", 1.0)
    cores.pause(3.0)
    assert "missing: n4" in command("namespaces set pay --mode strong").err
    assert command("cluster remove n4 --yes").out == "n4 was removed; no data has to move\n"
    assert all("n4" not in node.members.peers for node in cores.cluster.nodes.values())
    cores.cluster.restart("n4")
    cores.pause(3.0)
    assert places(cores, "n4") == ["outside"]


def test_status_has_a_row_for_each_machine(command, cores, machines):
    for name in ("n4", "n5", "n6"):
        machines.stop(name, 1.0)
    cores.pause(3.0)
    for name, has_failed in (("n1", 0), ("n2", 1)):
        machines.nodes[name].reports.disk_statistics = DiskFigures(failed=has_failed).by_name
    ran = command("cluster status")
    assert ran.rows["a"][:12] == ("a", 2, "n1:1", "alive", "normal", "-", 2, 1024, 0, 0, "yes", 0)
    memory, *others = ran.rows["a"][12:]
    assert memory.endswith(format_bytes(2 * ran.record["nodes"]["n1"]["limit_bytes"]))
    assert others == ["1 ok, 1 failed", RELEASE, "-"]
    assert (ran.rows["b"][3], ran.rows["b"][-1]) == ("1 alive, 1 left", "n4: left, not contacted")
    assert (ran.rows["c"][3], ran.rows["c"][-1]) == ("left", "left, not contacted")
    assert len(ran.record["members"]) == len(command("cluster status --workers").rows) == 6
    assert command("misses --since-start").result.notes == tuple(
        f"no reply from {name}: left, not contacted" for name in ("n4", "c")
    )


def test_an_alert_is_shown_once_for_each_machine(command, machines):
    common = {"name": "NodeDown", "severity": "critical", "since": "2026-01-01T00:00:00Z"}
    alerts = [{**common, "node": name, "summary": f"{name} does not answer"} for name in ("n4", "n5", "n6")]
    for node in machines.nodes.values():
        node.reports.server_topics = {"alerts": lambda: {"alerts": alerts}}
    ran = command("alerts")
    assert [(row[2], row[4]) for row in ran.result.tables[0].rows] == [
        ("b", "n4 does not answer (1 of 2 workers)"),
        ("c", "c does not answer (2 of 2 workers)"),
    ]
    assert [alert["node"] for alert in ran.record["alerts"]] == ["n4", "n5", "n6"]
