"""Commands from outside a container network, where each node has a published port and its own address leads nowhere."""

import contextlib
import errno
import json
from types import SimpleNamespace

import pytest

from dynacache.cli import main
from dynacache.client.io.host import Host
from dynacache.client.routing.detours import TRIES_PER_MEMBER
from tests.client.io.balancer import balancer
from tests.processes.nodes import HOST, free_ports

pytestmark = pytest.mark.processes


def test_commands_reach_every_node_or_say_that_a_port_is_missing(nodes, monkeypatch, capsys, tmp_path):
    ports = free_ports(3)
    nodes.found(ports, "--set", "cluster.partition_count=64")
    dial = Host.dial
    dialled = []

    def dial_from_outside(host, family, address):
        if address[1] in ports:
            raise OSError(errno.ENETUNREACH, "Network is unreachable")
        dialled.append(address)
        return dial(host, family, address)

    def run(line, servers):
        dialled.clear()
        code = main([*line.split(), "--server", ",".join(servers), "--output", "json"])
        out, error = capsys.readouterr()
        return SimpleNamespace(code=code, error=error, **json.loads(out.splitlines()[-1]))

    monkeypatch.setattr(Host, "dial", dial_from_outside)
    monkeypatch.setattr("dynacache.cli.members._TIMEOUT_S", 30)
    with contextlib.ExitStack() as stack:
        published = [stack.enter_context(balancer([f"{HOST}:{port}"])) for port in ports]
        reports = run("cluster status", published).nodes
        assert [reports[f"{HOST}:{port}"].get("node") for port in ports] == [f"{HOST}:{port}" for port in ports]
        assert run("alerts", published).unanswered == {}

        ((node, error),) = run("alerts", published[:2]).unanswered.items()
        assert node == f"{HOST}:{ports[2]}"
        assert "no given address leads to this node" in error
        assert len(dialled) < 2 * TRIES_PER_MEMBER * len(ports), "the search was repeated"
        assert f"warning: no reply from {node}" in run(f"backup create {tmp_path / 'backups'}", published[:2]).error
