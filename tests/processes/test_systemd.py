"""Nodes as systemd runs them: with a notification socket, a journal, and the unit's system call filter."""

import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

import pytest

import dynacache
from dynacache import Client
from dynacache.cli.bench.redis_servers import ask
from dynacache.cli.harness.processes import dynacache_command
from tests.processes.nodes import HOST, ROOT, Process, founding, free_ports, until
from tests.processes.slow_reads import SLOW_READS

pytestmark = [pytest.mark.slow, pytest.mark.processes]
FILTERED = (sys.executable, "-m", "tests.processes.system_call_filter")


class Manager:
    """The receiving end of ``NOTIFY_SOCKET``."""

    def __init__(self, receiver):
        self.receiver = receiver
        self.messages = []

    def wait_for(self, **wanted):
        """Return the next message that has these assignments, or ones that begin like them."""
        deadline_s = time.monotonic() + 120
        while time.monotonic() < deadline_s:
            message = dict(line.split("=", 1) for line in self.receiver.recv(4096).decode().splitlines())
            self.messages.append(message)
            if all(name in message and message[name].startswith(start) for name, start in wanted.items()):
                return message
        raise AssertionError(f"no {wanted} in {self.messages}")


@pytest.fixture
def manager(monkeypatch):
    # The path of a socket must be short.
    with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(f"{folder}/notify")
        receiver.settimeout(120)
        monkeypatch.setenv("NOTIFY_SOCKET", f"{folder}/notify")
        yield Manager(receiver)


def consecutive_ports(count):
    """Return free ports, below those that `free_ports` gives to other tests."""
    for first in range(10_000 + os.getpid() % 100 * 10, 12_000, count):
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            for port in range(first, first + count):
                stack.enter_context(socket.create_server((HOST, port)))
            return range(first, first + count)
    raise AssertionError("no free ports")


def warnings_of(process):
    lines = map(json.loads, process.log_path.read_text().splitlines())
    return [line for line in lines if line["level"] != "info" and line["event"] != "node.slow_build"]


def test_the_first_founder_is_ready_once_it_listens(nodes, manager, monkeypatch):
    *ports, http_port = free_ports(3)
    first = nodes.start(ports[0], *founding(ports, ports[0]), "--http-port", str(http_port))
    assert manager.wait_for(READY="1")["STATUS"].startswith("waiting for")
    for port in (first.port, http_port):
        socket.create_connection((HOST, port)).close()

    monkeypatch.delenv("NOTIFY_SOCKET")
    second = nodes.start(ports[1], *founding(ports, ports[1]))
    manager.wait_for(STATUS="serving")
    nodes.agree([first, second])
    earlier = warnings_of(second)
    first.terminate()
    manager.wait_for(STOPPING="1")
    assert first.exit_code() == 0
    until(lambda: [line for line in second.log("peer.unreachable") if line not in earlier], 60, "the stop is noticed")
    assert warnings_of(second) == earlier


@pytest.mark.parametrize("workers", [(), ("--workers", "1")], ids=["node", "supervisor"])
def test_a_load_extends_the_timeout_and_ends_before_the_start_does(nodes, manager, tmp_path, monkeypatch, workers):
    (port,) = free_ports(1)
    options = ("--founders", "1", "--data-dir", str(tmp_path / "data"), *workers)
    first = nodes.start(port, *options)
    nodes.agree([first])
    with Client(f"{HOST}:{port}", timeout=60) as cache:
        for number in range(4):
            cache.set(f"k{number}", os.urandom(140_000))
    first.terminate()
    manager.wait_for(STOPPING="1")
    assert first.exit_code() == 0

    (tmp_path / "sitecustomize.py").write_text(SLOW_READS)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("SLOW_STAGE", "loading")
    manager.messages.clear()
    second = nodes.start(port, *options)
    manager.wait_for(READY="1")
    assert second.report("statistics")["storage_entries"] == 4
    loading = [each for each in manager.messages if "loading the data directory" in each["STATUS"]]
    assert loading
    assert all(int(each["EXTEND_TIMEOUT_USEC"]) >= 10**7 for each in loading)
    second.terminate()
    assert second.exit_code() == 0


@pytest.mark.parametrize("workers", [(), ("--workers", "1", "--name", "m")], ids=["node", "supervisor"])
def test_a_stop_during_a_refill_waits_and_extends_the_timeout(nodes, manager, monkeypatch, workers):
    ports = free_ports(2)
    first = nodes.start(ports[0], *founding(ports, ports[0]), *workers, "--set=network.stop_wait_s=100")
    monkeypatch.delenv("NOTIFY_SOCKET")
    second = nodes.start(ports[1], *founding(ports, ports[1]))
    nodes.agree([first, second])
    with dynacache.Client(f"{HOST}:{ports[0]}", timeout=30) as cache:
        cache.set("key", "kept")
    second.kill()
    pages = first.report("statistics")["transfer_pages_out"]
    second = nodes.start(ports[1], *founding(ports, ports[1]))
    until(lambda: first.report("statistics")["transfer_pages_out"] > pages, 60, "the refill begins")
    first.terminate()
    manager.wait_for(STOPPING="1", EXTEND_TIMEOUT_USEC="", STATUS="stopping after the refill")
    assert first.exit_code() == 0
    with dynacache.Client(f"{HOST}:{ports[1]}", timeout=30) as cache:
        assert cache.get("key") == "kept"


def test_a_start_that_fails_is_never_ready(nodes, manager):
    ports = consecutive_ports(2)
    with socket.create_server((HOST, ports[1])):
        assert nodes.start(ports[0], "--founders", "1", "--workers", "2").exit_code() == 10
    manager.wait_for(STOPPING="1")
    assert [each for each in manager.messages if "READY" in each] == []


def test_workers_run_under_the_units_filter_and_stop_without_a_warning(nodes, manager, tmp_path, missing):
    shutil.which("systemd-analyze") or missing("systemd", "systemd-analyze is not installed")
    ports = consecutive_ports(9)
    command = dynacache_command("serve", "--founders", "1", "--workers", "3", "--name", "m", "--port", str(ports[0]))
    command += ["--resp-port", str(ports[3]), "--http-port", str(ports[6]), "--data-dir", str(tmp_path / "data")]
    command += ["--memory", "768MiB"]
    with (tmp_path / "log").open("wb") as log:
        machine = Process(ports[0], subprocess.Popen([*FILTERED, *command], stderr=log, cwd=ROOT), tmp_path / "log")
    nodes.started.append(machine)
    manager.wait_for(READY="1")
    for port in ports:
        socket.create_connection((HOST, port)).close()
    until(lambda: len(machine.log("node.serving")) == 3, 60, "the workers serve")
    script = "redis.call('SET', KEYS[1], 'v') return redis.call('GET', KEYS[1])"
    until(lambda: ask(ports[3], "EVAL", script, "1", "k") == "v", 60, "a script runs", 0.2)

    killed = machine.log("worker.started")[0]
    os.kill(killed["pid"], signal.SIGKILL)
    manager.wait_for(STATUS=f"2 of 3 workers serving; {killed['node']}: ")
    until(lambda: manager.wait_for(READY="1")["STATUS"] == "3 of 3 workers serving", 120, "the worker is back")
    nodes.agree([Process(port, machine.popen, machine.log_path) for port in ports[:3]])

    machine.terminate()
    manager.wait_for(STOPPING="1")
    assert machine.exit_code() == 0
    assert [line["exit_code"] for line in machine.log("worker.ended")] == [-signal.SIGKILL]
    (signaled,) = machine.log("node.signal")
    assert [line for line in warnings_of(machine) if line["time_ms"] >= signaled["time_ms"]] == []


@pytest.mark.parametrize(
    "code",
    ["import os; os.setuid(os.getuid())", "import mmap; mmap.mmap(-1, 1, prot=7)", "import socket as s; s.socket(5)"],
)
def test_the_filter_forbids_what_the_unit_does(code, missing):
    shutil.which("systemd-analyze") or missing("systemd", "systemd-analyze is not installed")
    assert subprocess.run([*FILTERED, sys.executable, "-c", code], cwd=ROOT).returncode == -signal.SIGSYS
