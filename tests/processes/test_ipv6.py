"""A cluster on ``[::1]`` with a secret, used and changed from the command line."""

import json
import socket
import sys
import time

import pytest

from dynacache.cli import main
from dynacache.cli.harness.processes import ProcessGroup, free_ports
from tests.processes.nodes import until

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def addresses():
    """Two founders and a node that is not in the ring."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this machine has no IPv6 loopback")
    ports = free_ports(3)
    found = [f"[::1]:{port}" for port in ports]
    with ProcessGroup(stop_timeout_s=0.1) as group:
        (group.folder / "secret").write_text("hush\r\n\r\n", "utf-8-sig")
        serve = [sys.executable, "-m", "dynacache", "serve", "--host", "[::1]", "--secret-file", "secret"]
        serve += ["--seed", " ".join(found[:2]), "--set", "cluster.join_timeout_s=1m"]
        for port in ports:
            group.start(str(port), [*serve, "--port", str(port), *(["--founders", "2"] if port in ports[:2] else [])])
        deadline = time.monotonic() + 60
        for address in found:
            while main(["ready", "-s", f"dynacache://:hush@{address}"]):
                assert time.monotonic() < deadline, [child.said() for child in group.children]
                time.sleep(0.2)
        yield found


@pytest.fixture
def run(addresses, monkeypatch, capsys):
    monkeypatch.setenv("DYNACACHE_SECRET", "hush")
    monkeypatch.setenv("DYNACACHE_SERVER", ",".join(addresses[:2]))

    def run_line(line, code=0):
        assert main([*line.split(), "--output", "json"]) == code, capsys.readouterr()
        return json.loads(capsys.readouterr().out or "null")

    return run_line


def test_ttl_commands(run):
    assert run("ping")["ok"]
    run("set k v --ttl 10m --level ALL")
    assert 500 < run("ttl k")["ttl_s"] <= 601
    run("persist k --level ALL")
    assert run("ttl k")["ttl_s"] is None
    run("persist missing", 3)


def test_operator_commands(run, addresses):
    def states(address):
        return [member["state"] for member in run(f"cluster status -s {address}")["members"]]

    outsider = addresses[2]
    until(lambda: all(states(address) == ["alive"] * 3 for address in addresses), 60, "all nodes agree", 0.2)
    status = run("cluster status")
    assert {member["address"] for member in status["members"]} == set(addresses)
    assert [report for report in status["nodes"].values() if "error" in report] == []
    for line in ("cluster members", "explain k", "repair status", "hints list", "namespaces list", "hot", "misses"):
        run(line)
    assert len(run("handoff limit 8Mi")["reached"]) == 3
    assert {row["node"] for row in run(f"cluster plan --join {outsider}")["nodes"]} == set(status["nodes"])
    run(f"cluster drain {outsider}")
    run(f"cluster drain {outsider} --undo")
    run(f"cluster join {outsider}")
