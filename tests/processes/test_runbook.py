"""The cluster outages of docs/operations/alerts.md#runbook, with its commands, on real processes."""

import shutil
import signal
from http.client import HTTPConnection

import pytest

from dynacache import Client
from dynacache.cli import main
from dynacache.errors import AddressInUse, DataDirectoryRefused, NoSeedNorFounders, UnavailableError
from tests.processes.nodes import HOST, founding, free_ports, until
from tests.processes.recipes import container
from tests.processes.workers import workers_of

pytestmark = [pytest.mark.processes, pytest.mark.slow]
SMALL = ("--set", "cluster.partition_count=16", "--set", "cluster.change_interval_s=0.5")
KEYS = {f"key {number}": number for number in range(50)}


@pytest.fixture
def run(capsys):
    def command(through, *words):
        code = main((*words, "--server", address(through)))
        return code, "".join(capsys.readouterr())

    return command


def address(node):
    return f"{HOST}:{node.port}"


def ring(node):
    return [row["place"] for row in (node.report() or {}).get("members", ())]


def is_split(node):
    return "ClusterSplit" in [alert["name"] for alert in node.report("alerts")["alerts"]]


def probe(port, path):
    connection = HTTPConnection(HOST, port, timeout=20)
    try:
        connection.request("GET", path)
        return connection.getresponse().status
    except OSError:
        return None
    finally:
        connection.close()


def start_durable(nodes, ports, index, *options):
    own = ("--name", f"n{index}", "--data-dir", str(nodes.folder / f"d{index}"))
    return nodes.start(ports[index], *founding(ports, ports[index]), *own, *SMALL, *options)


def test_two_of_three_return_after_a_crash_of_all(nodes):
    ports, path = free_ports(6), container()["startupProbe"]["httpGet"]["path"]
    ports, http = ports[:3], ports[3:]
    first = [start_durable(nodes, ports, index) for index in range(3)]
    nodes.agree(first)
    with Client(address(first[0]), timeout=30) as cache:
        cache.set_many(KEYS, level="all")
    until(lambda: all(node.report("statistics")["disk_unsynced_bytes"] == 0 for node in first), 60, "the sync")
    for node in first:
        node.kill()

    back = [start_durable(nodes, ports, index, "--http-port", str(http[index])) for index in range(2)]
    until(lambda: [probe(port, path) for port in http[:2]] == [200, 200], 90, "the startup probes", 0.2)
    assert probe(http[0], "/readyz?complete=true") == 503
    with Client(address(back[0]), timeout=30) as cache:
        assert cache.get_many(list(KEYS), level="quorum") == KEYS


def test_all_founders_restart_beside_later_members(nodes, run, tmp_path):
    *ports, plain_port, durable_port = free_ports(4)
    founders = nodes.found(ports, *SMALL)
    joining, directory = ("--seed", address(founders[0]), "--join", *SMALL), ("--data-dir", str(tmp_path / "data"))
    plain, durable = nodes.start(plain_port, *joining), nodes.start(durable_port, *joining, *directory)
    until(lambda: all(ring(node) == ["normal"] * 4 for node in (plain, durable)), 90, "both join", 0.2)
    with Client(address(plain), timeout=30) as cache:
        cache.set_many(KEYS, level="all")
    for node in (plain, durable):
        node.popen.send_signal(signal.SIGSTOP)
    for node in founders:
        node.kill()
    founders = nodes.found(ports, *SMALL)
    for node in (plain, durable):
        node.popen.send_signal(signal.SIGCONT)

    until(lambda: ring(plain) == ring(founders[0]) == ["normal"] * 3, 90, "the member without a disk joins", 0.2)
    assert len(plain.log("node.rejoining")) == 1
    until(lambda: run(durable, "ready")[0] == 4, 60, "the member with a disk stops serving", 0.2)
    assert "delete its data directory" in run(durable, "ready")[1]
    for node in (durable, founders[0]):
        until(lambda node=node: is_split(node), 60, "both sides raise the alert")

    durable.terminate()
    assert durable.exit_code() == 0
    shutil.rmtree(tmp_path / "data")
    durable = nodes.start(durable_port, *joining, *directory)
    until(lambda: ring(durable) == ["normal"] * 4, 90, "the remedy", 0.2)
    until(lambda: not any(map(is_split, founders)), 60, "the alert ends")
    with Client(address(durable), timeout=30) as cache:
        assert cache.get_many(list(KEYS), level="all") == {}


def test_a_copy_of_a_running_nodes_directory_exits_and_may_replace_it_later(nodes, tmp_path):
    port, other_port = free_ports(2)
    original = start_durable(nodes, [port], 0)
    nodes.agree([original])
    shutil.copytree(tmp_path / "d0", tmp_path / "copy")
    options = ("--name", "n0", "--data-dir", str(tmp_path / "copy"))
    copy = nodes.start(other_port, *options)
    assert copy.exit_code() == AddressInUse.exit_code
    assert "this data directory is a copy" in copy.said()
    cluster = original.report()["cluster"]

    original.kill()
    moved = nodes.start(other_port, *options)
    assert until(moved.report, 60, "the move")["cluster"] == cluster


def test_two_of_three_are_gone_for_good(nodes, run):
    ports = free_ports(3)
    survivor, *gone = everyone = [start_durable(nodes, ports, index) for index in range(3)]
    nodes.agree(everyone)
    assert run(survivor, "namespaces", "set", "orders", "--mode", "strong")[0] == 0
    with Client(address(survivor), timeout=30) as cache:
        cache.set_many(KEYS, level="all")
        cache.namespace("orders").set("first", 1)
    for node in gone:
        node.terminate()
    assert [node.exit_code() for node in gone] == [0, 0]
    until(lambda: all(row["state"] in ("left", "dead") for row in survivor.report()["members"][1:]), 60, "both down")

    code, said = run(survivor, "cluster", "remove", "n1", "--yes")
    assert code == UnavailableError.exit_code
    assert "`dynacache cluster remove n1 n2 --accept-data-loss`" in said
    code, said = run(survivor, "cluster", "remove", "n1", "n2", "--accept-data-loss", "--yes")
    assert code == 0, said
    for part in ("16 of 16 partitions lost most replicas", "locks were reset", "rejoins the ring if it is started"):
        assert part in said
    with Client(address(survivor), timeout=30) as cache:
        assert cache.get_many(list(KEYS), level="quorum") == KEYS
        assert cache.set("after", 1, level="strict_quorum")
        assert cache.namespace("orders").set("second", 2)

    back = start_durable(nodes, ports, 1)
    until(lambda: ring(survivor) == ring(back) == ["normal", "normal", "removed"], 90, "n1 rejoins", 0.2)


def test_lowering_the_workers(nodes, run, tmp_path):
    options = ("--founders", "1", "--name", "a", "--data-dir", str(tmp_path / "data"), *SMALL)
    supervisor = nodes.start(0, "--workers", "2", *options)
    workers = workers_of(supervisor, 2)
    nodes.agree(workers)
    early = nodes.start(0, "--workers", "1", *options)
    assert early.exit_code() == DataDirectoryRefused.exit_code
    assert "dynacache cluster leave" in early.said()
    (first,) = (worker for worker in workers if worker.report()["node"] == "a-w0")
    with Client(address(first), timeout=30) as cache:
        cache.set_many(KEYS, level="all")
    assert run(first, "cluster", "leave", "a-w1", "--wait")[0] == 0
    supervisor.terminate()
    assert supervisor.exit_code() == 0

    (first,) = workers_of(nodes.start(0, "--workers", "1", *options), 1)
    nodes.agree([first])
    assert [each.name for each in (tmp_path / "data").iterdir()] == ["w0"]
    with Client(address(first), timeout=30) as cache:
        assert cache.get_many(list(KEYS)) == KEYS


def test_a_volume_that_is_too_small_is_reported(nodes, tmp_path):
    memory = f"{shutil.disk_usage(tmp_path).total >> 20}MiB"
    node = nodes.start(0, "--founders", "1", "--data-dir", str(tmp_path / "data"), "--memory", memory)
    until(lambda: node.log("node.serving"), 60, "the start")
    (line,) = node.log("disk.too_small")
    assert line["room_bytes"] < line["needed_bytes"]


@pytest.mark.parametrize("options", [(), ("--workers", "2"), ("--data-dir", "{}")])
def test_a_start_without_cluster_flags_names_them(nodes, tmp_path, options):
    node = nodes.start(0, *(word.format(tmp_path / "data") for word in options))
    assert node.exit_code() == NoSeedNorFounders.exit_code
    assert (node.said().count("--founders 1"), node.said().count("--seed")) == (1, 1)
    assert not node.log("node.listening")
