"""Membership changes warn when the nodes that gain partitions have no room for them."""

import re

import pytest

from dynacache.cli import progress
from dynacache.common.namespaces.names import qualify
from dynacache.config import Config, StorageSettings
from tests.fake_cluster import FakeCluster
from tests.messages import set_message


@pytest.mark.slow
@pytest.mark.parametrize(("count", "factor", "fits"), [(200, 0, True), (900, 0, False), (900, 1, False)])
def test_a_leave_says_what_the_others_leave_out(command, cores, count, factor, fits):
    config = Config(storage=StorageSettings(limit_bytes=5_000_000))
    cores.cluster = cluster = FakeCluster(3, config, copies=3 if factor else 1)
    assert command(f"namespaces set web --replication-factor {factor}").code == 0
    cluster.run(3.0)
    cluster.ask_many("n1", [set_message(qualify("web", b"%d" % each), bytes(10_000), level=4) for each in range(count)])
    assert sum(node.engine.store.held()[0] for node in cluster.nodes.values()) == count
    planned = command("cluster plan --leave n3")
    left = command("cluster leave n3 --wait")
    assert (left.code, "will leave out" in planned.out) == (0, not fits)
    lost = count - sum(cluster.nodes[name].engine.store.held()[0] for name in ("n1", "n2"))
    lines = [line for line in left.err.splitlines() if line.startswith("warning: ")]
    counts = [sum(map(int, re.findall(r"(\d+) on n", line))) for line in lines]
    assert counts == ([] if fits else [pytest.approx(lost, rel=0.2), lost])
    notes = [note for _, note in cluster.notes if note.event == "transfer.no_room"]
    assert sum(note.fields["entries"] for note in notes) == lost
    assert bool(lost) != fits


def fill(cluster, namespace, count):
    cluster.ask_many(
        "n1", [set_message(qualify(namespace, b"%d" % each), bytes(10_000), level=4) for each in range(count)]
    )


def held(cluster, namespace, names=("n1", "n2", "n3")):
    tenants = [tenant for name in names for tenant in cluster.nodes[name].engine.store.census.tenants.values()]
    return sum(tenant.entries for tenant in tenants if namespace.encode() in tenant.prefix)


def start(command, cores, copies, options=""):
    cores.cluster = cluster = FakeCluster(3, Config(storage=StorageSettings(limit_bytes=5_000_000)), copies=copies)
    assert command(f"namespaces set jobs --eviction noeviction {options}").code == 0
    cluster.run(3.0)
    return cluster


@pytest.mark.slow
def test_a_leave_evicts_other_entries_for_noeviction_ones(command, cores):
    cluster = start(command, cores, 1)
    fill(cluster, "jobs", 300)
    fill(cluster, "web", 1500)
    assert command("cluster leave n3 --wait").code == 0
    assert held(cluster, "jobs", ("n1", "n2")) == 300


@pytest.mark.parametrize("wait", ["", "--wait"])
def test_a_leave_is_refused_if_noeviction_entries_will_not_fit(command, cores, wait):
    cluster = start(command, cores, 1)
    fill(cluster, "jobs", 1000)
    assert "will be refused" in command("cluster plan --leave n3").out
    left = command(f"cluster leave n3 {wait}")
    assert (left.code, "nothing was changed" in left.err) == (4, True)
    assert cluster.nodes["n3"].ring.progress()["state"] == "normal"
    assert held(cluster, "jobs") == 1000


def test_a_leave_that_runs_out_of_room_is_cancelled_and_can_be_repeated(command, cores):
    cluster = start(command, cores, 1, "--memory-share 0.25")  # the estimate does not consider shares
    fill(cluster, "jobs", 270)
    assert held(cluster, "jobs") == 270
    left = command("cluster leave n3 --wait")
    assert (left.code, "the leave was cancelled" in left.err) == (4, True)
    cluster.run(30.0)
    assert (cluster.nodes["n3"].ring.progress()["state"], held(cluster, "jobs")) == ("normal", 270)
    assert command("namespaces set jobs --memory-share 0.5").code == 0
    cluster.run(3.0)
    assert command("cluster leave n3 --wait").code == 0
    assert held(cluster, "jobs", ("n1", "n2")) == 270


@pytest.mark.slow
def test_a_leave_that_nobody_watches_waits_for_room(command, cores):
    cluster = start(command, cores, 1, "--memory-share 0.25")
    fill(cluster, "jobs", 270)
    assert command("cluster leave n3").code == 0
    cluster.run(30.0)
    assert cluster.nodes["n3"].ring.progress()["state"] == "leaving"
    assert 1 <= sum(note.event == "transfer.blocked" for _, note in cluster.notes) <= 2
    assert command("namespaces set jobs --memory-share 0.5").code == 0
    assert command("cluster leave n3 --wait").code == 0
    assert held(cluster, "jobs", ("n1", "n2")) == 270


@pytest.mark.slow
def test_a_restarted_node_refills_every_noeviction_entry(command, cores):
    cluster = start(command, cores, 3)
    fill(cluster, "jobs", 150)
    fill(cluster, "web", 600)
    cluster.kill("n3")
    cluster.restart("n3")
    cluster.run(30.0)
    assert held(cluster, "jobs", ("n3",)) == 150


def test_waiting_ends_when_someone_else_cancels_the_leave(command, cores, monkeypatch):
    cluster = start(command, cores, 1)
    monkeypatch.setattr(progress, "sleep", lambda _: cluster.nodes["n3"].ring.request_join() or cluster.run(0.5))
    left = command("cluster leave n3 --wait")
    assert (left.code, "stays in the ring" in left.err) == (1, True)
