"""Metrics, statistics, the cluster snapshot and alerts of real nodes."""

import contextlib
import json
import re
import signal
import time

import pytest

from dynacache import Client
from dynacache.cli import main
from dynacache.common.wire.messages import DONE, PING
from dynacache.core.observability.alerts import SEVERITIES
from dynacache.errors import OutOfMemory
from dynacache.types import Level
from tests.messages import set_message
from tests.processes.nodes import HOST, ROOT, founding, free_ports, until
from tests.server.gateway.web import Web, families, metric

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def settings(*pairs):
    return [word for pair in pairs for word in ("--set", pair)]


@pytest.fixture
def alerts(capsys):
    """Run `dynacache alerts`; return the exit code, and the name and node of each alert."""

    def run(process):
        capsys.readouterr()
        code = main(["alerts", "--server", f"{HOST}:{process.port}", "--output", "json"])
        return code, [(each["name"], each["node"]) for each in json.loads(capsys.readouterr().out)["alerts"]]

    return run


def test_a_full_evicting_node_counts_everything_and_raises_no_alert(nodes, alerts):
    options = settings("storage.limit_bytes=8MiB", "observability.namespace_labels=2", "alerts.for_s=0")
    [node] = nodes.found(free_ports(1), "--http-port", "0", *options, *settings("alerts.latency_p99_ms=0"))
    web = Web.of(node)
    with Client(f"{HOST}:{node.port}", timeout=30) as client:
        for number in range(200):
            client.set(f"page:{number}", bytes(64 * 1024))
        for name in "abcde":
            client.namespace(name).set("k", 1)
        assert [client.namespace("a").get(key) for key in ("k", "k", "k", "absent")] == [1, 1, 1, None]
    with node.call() as caller:
        caller.socket.sendall(b"\0\0\0\1\xc1")
        caller.reply()

    assert [metric(node, "requests_total", operation=name) for name in ("set", "get")] == [205, 4]
    assert (metric(node, "hits_total"), metric(node, "misses_total")) == (3, 1)
    assert metric(node, "namespace_requests_total", cache_namespace="a", outcome="hit") == 3
    assert metric(node, "namespace_entries", cache_namespace="(other)") == 3
    assert metric(node, "connections_refused_total", protocol="native") == 1
    assert metric(node, "network_received_bytes_total", protocol="native") > 200 * 64 * 1024
    stats = web("GET", "/cache/stats").json
    assert (stats["hits"], stats["misses"], stats["hit_ratio"], stats["unanswered"]) == (3, 1, 0.75, {})
    assert stats["evictions"] == metric(node, "evictions_total") > 0
    assert 0.8 * stats["memory_limit"] < stats["memory_used"] <= stats["memory_limit"] == 8 * 2**20
    assert stats["nodes"][f"{HOST}:{node.port}"].items() <= stats.items()

    until(lambda: web("GET", "/api/v1/cluster").json["totals"]["requests"] == 209, 60, "the snapshot has caught up")
    assert web("GET", "/api/v1/cluster").json["totals"]["last_backup_age_s"] is None
    assert metric(node, "last_backup_timestamp_seconds") == 0
    with Client(f"{HOST}:{node.port}", timeout=30) as client:
        client.command("backup_done", {"keys": 3, "size_bytes": 99})
    assert (metric(node, "last_backup_keys"), metric(node, "last_backup_bytes")) == (3, 99)
    assert metric(node, "last_backup_timestamp_seconds") > 0
    until(lambda: web("GET", "/api/v1/cluster").json["totals"]["last_backup_age_s"] is not None, 60, "a backup's age")
    assert alerts(node) == (0, [])


def test_a_full_node_that_cannot_evict_raises_an_alert_without_http(nodes, alerts, capsys):
    options = settings("storage.limit_bytes=8MiB", "storage.eviction=noeviction", "alerts.for_s=0", "alerts.window_s=1")
    [node] = nodes.found(free_ports(1), "--name", "n1", *options, *settings("alerts.latency_p99_ms=0"))
    with Client(f"{HOST}:{node.port}", timeout=30) as client:
        with contextlib.suppress(OutOfMemory):
            for number in range(200):
                client.set(f"page:{number}", bytes(64 * 1024))
        until(lambda: alerts(node) == (3, [("MemoryPressure", "n1")]), 60, "the alert is raised")
        assert main(["alerts", "--server", f"{HOST}:{node.port}"]) == 3
        assert re.search(r"MemoryPressure +critical +n1", capsys.readouterr().out)
        for number in range(200):
            client.delete(f"page:{number}")
    until(lambda: node.log("alert.cleared"), 60, "the alert is cleared")
    assert [line["alert"] for line in node.log("alert.raised")] == ["MemoryPressure"]
    assert alerts(node) == (0, [])


def test_a_node_without_metrics_says_so_and_still_has_statistics(nodes, alerts):
    [node] = nodes.found(free_ports(1), "--http-port", "0", *settings("observability.metrics=false"))
    web = Web.of(node)
    assert web("GET", "/metrics").status == 404
    assert "observability.metrics" in web("GET", "/api/v1/cluster").json["members"][0]["error"]
    assert web("GET", "/api/v1/cache/stats").json["unanswered"] == {}
    assert alerts(node) == (4, [])


def test_a_member_that_hangs_and_dies_shows_in_latency_statistics_and_alerts(nodes, alerts):
    ports = free_ports(3)
    options = [
        "--http-port",
        "0",
        *settings("coordination.replica_timeout_ms=20s", "coordination.write_timeout_ms=30s"),
    ]
    first, _, last = processes = nodes.found(ports, *options)
    web, name = Web.of(first), f"{HOST}:{last.port}"

    with first.call(timeout_s=30) as caller:
        last.popen.send_signal(signal.SIGSTOP)
        caller.send(set_message(b"k", b"v", rid=1, level=int(Level.ALL)), [PING, 2])
        assert caller.reply()[1] == 2
        time.sleep(0.3)
        last.popen.send_signal(signal.SIGCONT)
        assert caller.reply()[:2] == [DONE, 1]
    assert metric(first, "request_duration_seconds_sum", operation="set") >= 0.3, "the wait for replicas counts"

    last.popen.send_signal(signal.SIGSTOP)
    assert name in web("GET", "/api/v1/cache/stats").json["unanswered"]
    last.kill()
    until(lambda: ("NodeDown", name) in alerts(first)[1], 90, "the alert is raised")
    until(lambda: web("GET", "/api/v1/cluster").json["alerts"], 60, "the snapshot has the alert")
    members = {member["node"]: member for member in web("GET", "/api/v1/cluster").json["members"]}
    assert [members[name][field] for field in ("state", "metrics", "share")] == ["dead", None, 0.3333]
    until(lambda: first.log("alert.raised"), 60, "the alert is logged")
    assert metric(first, "member_down", member=name, state="dead") == 1
    assert metric(first, "machine_workers_down", machine=name, state="dead") == 1

    nodes.agree([*processes[:2], nodes.start(last.port, *founding(ports, last.port), *options)])
    until(lambda: alerts(first) == (0, []), 90, "the alert is cleared")
    until(lambda: [line for line in first.log("alert.cleared") if line["node"] == name], 60, "the end is logged")


def test_the_manual_and_the_rules_name_what_exists(cluster):
    served = {family.name + "_total" * (family.type == "counter") for family in families(cluster[0])}
    section = (ROOT / "docs/reference/monitoring.md").read_text().split("## Metrics")[1].split("\n## ")[0]
    first_cells = "".join(re.findall(r"^\|[^|]*", section, re.MULTILINE))
    listed = re.findall(r"`(\w+)`", first_cells)
    assert {name if name.startswith("process_") else f"dynacache_{name}" for name in listed} == served
    rules = (ROOT / "docs/monitoring/alerts.yml").read_text()
    assert {re.sub(r"_(bucket|count)$", "", name) for name in re.findall(r"dynacache_\w+", rules)} <= served
    assert set(re.findall(r"alert: Dynacache(\w+)", rules)) == {
        *SEVERITIES,
        "ScrapeFailed",
        "NoTargets",
        "NodeNotReady",
    }
    section = (ROOT / "docs/operations/alerts.md").read_text().split("## Responding to an alert")[1].split("\n## ")[0]
    runbooks = re.findall(r"^### (\w+)", section, re.MULTILINE)
    assert set(re.findall(r"alerts\.md#(\w+)", rules)) == {name.lower() for name in runbooks}
