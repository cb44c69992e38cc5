"""`serve --workers` with real processes."""

import os
import shutil
import signal
import socket

import pytest

from dynacache import Client
from dynacache.errors import AddressInUse, DataDirectoryRefused
from tests.processes.nodes import HOST, free_ports, until
from tests.processes.workers import workers_of
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.processes, pytest.mark.slow]


def pids(supervisor, name):
    return [line["pid"] for line in supervisor.log("worker.started") if line["node"] == name]


def test_workers_are_restarted_and_do_not_outlive_their_supervisor(nodes, tmp_path):
    options = ("--workers", "2", "--founders", "1", "--name", "a", "--data-dir", str(tmp_path / "data"))
    supervisor = nodes.start(0, *options)
    workers = workers_of(supervisor, 2)
    nodes.agree(workers)
    assert {(each["node"], each["machine"]) for each in workers[0].report()["members"]} == {
        ("a-w0", "a"),
        ("a-w1", "a"),
    }
    with Client(f"{HOST}:{workers[0].port}") as cache:
        cache.set("kept", 1, level="all")

    os.kill(pids(supervisor, "a-w1")[0], signal.SIGKILL)
    until(lambda: len(supervisor.log("node.serving")) == 3, 60, "the restart")
    assert [(line["node"], line["exit_code"]) for line in supervisor.log("worker.ended")] == [("a-w1", -9)]
    nodes.agree(workers)
    supervisor.terminate()
    assert supervisor.exit_code(60) == 0
    assert len(supervisor.log("node.ended")) == 2

    supervisor = nodes.start(0, *options)
    workers = workers_of(supervisor, 2)
    nodes.agree(workers)
    with Client(f"{HOST}:{workers[0].port}", timeout=30) as cache:
        assert cache.get("kept") == 1
    supervisor.kill()
    until(lambda: len(supervisor.log("node.ended")) == 2, 60, "the orphans stop")


def test_the_restart_gates_cover_the_machine_and_the_balancers_check_one_worker(nodes):
    supervisor = nodes.start(0, "--workers", "2", "--founders", "1", "--name", "a", "--http-port", "0")
    nodes.agree(workers_of(supervisor, 2))
    web = Web.of(supervisor)
    asked = web("GET", "/api/v1/cluster").json["node"]
    (sibling,) = {"a-w0", "a-w1"} - {asked}
    gates = ("/readyz?complete=true", "/readyz?recovered=true")
    until(lambda: all(web("GET", gate).status == 200 for gate in gates), 60, "the gates pass")
    os.kill(pids(supervisor, sibling)[0], signal.SIGSTOP)
    try:
        assert [web("GET", gate).json["detail"] for gate in gates] == [f"worker {sibling} does not answer"] * 2
        assert web("GET", "/readyz").status == 200
    finally:
        os.kill(pids(supervisor, sibling)[0], signal.SIGCONT)
    until(lambda: web("GET", gates[0]).status == 200, 60, "the gate passes again")


def test_a_worker_that_cannot_start_stops_all(nodes):
    (port,) = free_ports(1)
    with socket.create_server((HOST, port)):
        supervisor = nodes.start(port, "--workers", "1", "--founders", "1")
        assert supervisor.exit_code(60) == AddressInUse.exit_code
    assert str(port) in supervisor.said()


def test_a_worker_that_cannot_store_its_data_fails_the_stop(nodes, tmp_path):
    supervisor = nodes.start(0, "--workers", "1", "--founders", "1", "--data-dir", str(tmp_path / "data"))
    until(lambda: supervisor.log("node.serving"), 60, "the worker serves")
    until(
        lambda: shutil.rmtree(tmp_path / "data", ignore_errors=True) or not (tmp_path / "data").exists(), 30, "removal"
    )
    supervisor.terminate()
    assert supervisor.exit_code(60) == DataDirectoryRefused.exit_code
    assert len(supervisor.log("node.ended")) == 1
