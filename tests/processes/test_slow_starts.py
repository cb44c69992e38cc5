"""A node that takes long to start, or to load its data directory."""

import os
import time

import pytest

from dynacache import Client
from tests.processes.nodes import HOST, founding, free_ports, nodes_in, until
from tests.processes.slow_reads import SLOW_READS
from tests.server.gateway.resp.link import Link, port_of
from tests.server.gateway.web import Web

pytestmark = [pytest.mark.slow, pytest.mark.processes]
SUPERVISOR_START_S = 3
SLOW_SUPERVISOR = f"""
import sys
import time

while "--workers" in sys.orig_argv and time.thread_time() < {SUPERVISOR_START_S}:
    pass
"""


def contents(directory):
    return {each.name: each.read_bytes() for each in directory.iterdir()}


@pytest.mark.parametrize("stage", ["checking", "loading"])
def test_a_loading_node_logs_progress_answers_probes_and_stops_without_writing(tmp_path, monkeypatch, stage):
    port, http_port = free_ports(2)
    directory = tmp_path / "data"
    options = ("--data-dir", str(directory), "--fsync", "always", "--http-port", str(http_port))
    with nodes_in(tmp_path) as nodes:
        first = nodes.start(port, *options, "--founders", "1")
        nodes.agree([first])
        with Client(f"{HOST}:{port}", timeout=60) as cache:
            for number in range(100):
                cache.set(f"k{number}", os.urandom(140_000))
        first.terminate()
        assert first.exit_code() == 0
        before = contents(directory)

        (tmp_path / "sitecustomize.py").write_text(SLOW_READS)
        monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
        monkeypatch.setenv("SLOW_STAGE", stage)
        second = nodes.start(port, *options, "--resp-port", "0")
        until(lambda: [each for each in second.log("disk.loading") if each["stage"] == stage], 90, "progress is logged")
        web = Web(http_port)
        assert web("GET", "/healthz").status == 200
        refusal = web("GET", "/readyz")
        assert (refusal.status, refusal.json["detail"].endswith("loading its data directory")) == (503, True)
        with Link(port_of(second)) as link:
            assert [link("PING"), link("GET k0")] == [("-", "LOADING this node is loading its data directory")] * 2
        second.terminate()
        assert second.exit_code() == 0
        assert second.log("disk.loaded") == []
        assert contents(directory) == before


def test_a_worker_gives_a_peer_that_is_down_the_time_to_start_its_supervisor_too(nodes, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(SLOW_SUPERVISOR)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    ports = free_ports(2)
    machine = nodes.start(ports[0], *founding(ports, ports[0]), "--workers", "1", "--name", "m")
    peer = nodes.start(ports[1], *founding(ports, ports[1]))
    nodes.agree([machine, peer])
    peer.kill()
    began_s = time.monotonic()
    machine.terminate()
    assert machine.exit_code() == 0
    assert time.monotonic() - began_s > 3 * SUPERVISOR_START_S
