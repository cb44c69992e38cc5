"""A real HAProxy with the shipped configuration keeps to its zone, leaves it when it stops, and returns to it."""

import contextlib
import http.client
import http.server
import math
import os
import re
import shutil
import socket
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from dynacache.cli.harness.processes import ProcessGroup
from tests.processes.nodes import HOST, free_ports, until
from tests.processes.recipes import FOLDER, guide_text

pytestmark = [pytest.mark.processes, pytest.mark.slow]

SERVER_LINE = re.compile(r"server (\S+) \S+:\+\d+( port \d+)?")


class NameHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response(200)
        self.send_header("Worker", self.server.name)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class FakeWorker(http.server.ThreadingHTTPServer):
    """Answers every request with its name."""

    def __init__(self, name, port):
        super().__init__((HOST, port), NameHandler)
        self.name = name
        self.accepted = []
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()

    def get_request(self):
        connection, address = super().get_request()
        self.accepted.append(connection)
        return connection, address

    def handle_error(self, *_):
        """HAProxy ends its checks with a reset."""

    def stop(self):
        self.shutdown()
        self.server_close()
        for connection in self.accepted:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class Site:
    """The balancer of haproxy.cfg and its workers, on free ports of loopback and without TLS."""

    def __init__(self):
        text = without_host_settings((FOLDER / "haproxy.cfg").read_text())
        names = {name for name, _ in SERVER_LINE.findall(text)}
        self.port, self.native_port, *ports = free_ports(2 + len(names))
        self.ports = dict(zip(names, ports, strict=True))
        self.workers = {}
        text = SERVER_LINE.sub(self._server_line, text)
        text = text.replace("bind :6379,:8080", f"bind {HOST}:{self.port}")
        self.config = text.replace("bind :7400", f"bind {HOST}:{self.native_port}")

    def _server_line(self, line):
        name, check = line.groups()
        port = self.ports[name]
        return f"server {name} {HOST}:{port}" + (f" port {port}" if check else "")

    def names(self, *machines):
        return {name for name in self.ports if name.startswith(machines)}

    def start(self, *machines):
        self.workers |= {name: FakeWorker(name, self.ports[name]) for name in self.names(*machines)}

    def stop(self, *machines):
        for name in self.names(*machines) & set(self.workers):
            self.workers.pop(name).stop()

    def connect(self, port=None):
        return http.client.HTTPConnection(HOST, port or self.port, timeout=30)

    def reached(self, port=None):
        """Return the workers that new connections reach. Fails if one is refused."""
        found = set()
        for _ in range(2 * len(self.ports)):
            with contextlib.closing(self.connect(port)) as connection:
                found.add(worker_of(connection))
        return found


def without_host_settings(text):
    return re.sub(r"(?m)^ +(user|group) .*\n| check-ssl ca-file /\S+", "", text)


def worker_of(connection):
    connection.request("GET", "/")
    with connection.getresponse() as response:
        return response.headers["Worker"]


def is_open(connection):
    with contextlib.suppress(ConnectionError):
        return bool(worker_of(connection))
    return False


def keepalive_timers_s():
    """Return the time until the next probe of each connection that has keepalives, by its local and remote port."""
    timers = {}
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local, remote, _, _, timer, *_ = line.split()
        kind, ticks = timer.split(":")
        if kind == "02":
            timers[int(local[-4:], 16), int(remote[-4:], 16)] = int(ticks, 16) / os.sysconf("SC_CLK_TCK")
    return timers


@pytest.fixture
def haproxy(missing):
    return shutil.which("haproxy") or missing("haproxy", "HAProxy is not installed (Debian: apt-get install haproxy)")


@pytest.fixture
def site(haproxy):
    made = Site()
    with contextlib.ExitStack() as stack, ProcessGroup() as group:
        stack.callback(made.stop, "m")
        made.start("m")
        (group.folder / "haproxy.cfg").write_text(made.config)
        balancer = group.start("haproxy", [haproxy, "-db", "-f", "haproxy.cfg"])

        def is_listening():
            assert balancer.running, balancer.said()
            with contextlib.closing(made.connect()) as connection:
                return is_open(connection)

        until(is_listening, 60, "HAProxy listens")
        yield made


def test_connections_leave_the_zone_only_while_it_is_down(site):
    until(lambda: site.reached() == site.names("m1"), 30, "connections stay in the zone")
    site.stop("m1-w0", "m1-w1", "m1-w2")
    assert site.reached() == {"m1-w3"}

    site.start("m1-w0", "m1-w1", "m1-w2")
    until(lambda: site.reached() == site.names("m1"), 30, "the workers return")
    site.stop("m1", "m3")
    assert site.reached() == site.names("m2"), "no connection waits for a check"

    with contextlib.closing(site.connect()) as pooled:
        remote = worker_of(pooled)
        site.start("m3")
        until(lambda: site.reached() == site.names("m2", "m3"), 30, "both other zones are used")
        assert worker_of(pooled) == remote, "another zone's return closes nothing"

        site.start("m1")
        until(lambda: site.reached() == site.names("m1"), 30, "new connections return to the zone")
        assert worker_of(pooled) == remote, "a command may be in flight, so only the node may close it"


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_both_ends_of_an_idle_connection_are_probed_within_seconds(site):
    """The system's default is two hours, during which a subscriber of a dead host would hear nothing."""
    with contextlib.closing(site.connect()) as idle:
        worker_port = site.ports[worker_of(idle)]

        def are_probed():
            timers = keepalive_timers_s()
            ends = [(site.port, idle.sock.getsockname()[1]), *(pair for pair in timers if pair[1] == worker_port)]
            return len(ends) > 1 and all(timers.get(pair, math.inf) <= 15 for pair in ends)

        until(are_probed, 10, "keepalive timers run")


def test_the_native_port_leads_to_every_running_worker(site):
    """A Python client that reaches only the balancer needs them all for its subscriptions and its near cache."""
    until(lambda: site.reached(site.native_port) == site.names("m"), 30, "every worker is reached")
    site.stop("m2")
    assert site.reached(site.native_port) == site.names("m1", "m3")


def test_the_guides_commands_give_a_valid_configuration_for_one_zone(haproxy, tmp_path):
    commands = re.search(r"(?s)grep -v '\^ \*server '.*?done; done", guide_text())[0]
    path = tmp_path / "haproxy.cfg"
    subprocess.run(["bash", "-ec", commands.replace("/etc/haproxy", str(tmp_path))], cwd=FOLDER.parents[1], check=True)
    path.write_text(without_host_settings(path.read_text()))
    checked = subprocess.run([haproxy, "-c", "-f", path], capture_output=True, text=True, timeout=60)
    assert checked.returncode == 0, checked
    servers = re.findall(r"(?m)^ +server m(\d+)-w\d+ \S+ port \d+ (backup)?$", path.read_text())
    assert len(servers) == path.read_text().count(" track ") == 16 * 12
    assert {int(machine) for machine, role in servers if not role} == set(range(1, 17, 3))
