"""The README's walk through a network partition, and every table in a terminal, on a demo cluster of real nodes."""

import json
import re
import shlex
import urllib.request

import pytest

import dynacache
from dynacache.cli import main
from dynacache.cli.bench.redis_servers import ask
from dynacache.cli.connection import Connection, open_client
from dynacache.cli.demo.cluster import DemoCluster, free_first_port
from dynacache.cli.demo.state import state_folder
from dynacache.cli.harness.processes import wait_until
from dynacache.errors import UnavailableError
from tests.cli.pseudo_terminal import in_terminal
from tests.pages import ROOT, read

pytestmark = [pytest.mark.processes, pytest.mark.slow, pytest.mark.timeout(300)]

TABLES = """
cluster status
demo start n2
demo status
cluster status
cluster members
cluster owners color
cluster plan --leave n4
explain color
fetch color
get-many color missing
hash set user name Ada
hash get-all user
sorted-set add scores ada 1
sorted-set pop-max scores
hot
misses
repair status
hints list
handoff status
namespaces set sessions --default-ttl 10m --mode strong
namespaces list
namespaces show sessions
set key value --namespace sessions --timeout 60
strong status
tokens list
tls init cache-1.internal.example.com,10.0.0.5
backup create backups
backup list backups
"""


@pytest.fixture
def port(tmp_path, monkeypatch):
    """The port of n1."""
    first = free_first_port(4)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("DYNACACHE_SERVER", f"127.0.0.1:{first}")
    yield first
    assert main(["demo", "down"]) == 0


def run(line):
    """Run a command in a terminal of 80 columns, and return what it shows."""
    codes = []
    shown = in_terminal(lambda: codes.append(main(shlex.split(line))))
    assert codes == [0], (line, shown)
    prose = [each for each in shown.splitlines() if not each.startswith(("  export ", "  dynacache.Client("))]
    assert [each for each in prose if len(each) > 80 and " " in each] == []
    return shown


def test_the_walk_of_the_readme(port):
    section = read(ROOT / "README.md").partition("## Start a cluster and break it")[2].partition("\n## ")[0]
    steps = re.findall(r"^dynacache (.*?)(?: +# (.*))?$", section, re.MULTILINE)
    checked = []
    for line, comment in steps:
        moved = re.sub(r":740(\d)", lambda found: f":{port + int(found[1])}", line)
        shown = run(moved.replace("demo up", f"demo up --port {port}"))
        for quoted in re.findall(r'"(.+?)"', comment):
            assert quoted in shown, line
            checked.append(quoted)
    assert {"red", "blue", "2 concurrent versions"} <= set(checked)

    for line in TABLES.strip().splitlines():
        run(line)


def test_no_client_of_a_node_crosses_the_partition_even_after_restarts(port):
    run(f"demo up --nodes 4 --port {port}")
    n1, n2, n3, n4 = DemoCluster.find(state_folder()).nodes
    keys = [f"key{number}" for number in range(16)]  # each node is the first owner of some

    def over_http(node, path):
        with urllib.request.urlopen(f"http://127.0.0.1:{node.http_port}/api/v1/{path}", timeout=60) as response:
            return json.load(response)

    def states(node):
        return [member["state"] for member in node.report("status")["members"]]

    def check(node, color, as_json):
        for key in keys:
            assert run(f"get {key} --level quorum --server localhost:{node.port}") == f"{color}\n"
            assert over_http(node, f"cache/{key}?consistency_level=quorum")["value"] == as_json

    with open_client(Connection((n1.address,))) as early:
        early.set_many(dict.fromkeys(keys, "old"), level="all")
        over_http(n1, "explain?key=key0")  # the gateway connects to every node
        run("demo partition n1,n2")
        for key in keys:
            early.set(key, "red")
            assert ask(n3.redis_port, "SET", key, "blue") == "+OK"
        with pytest.raises(UnavailableError, match="demo heal"):
            early.report("status", address=n3.address, timeout=1)
    check(n1, "red", "red")
    check(n4, "blue", {"$bytes": "Ymx1ZQ=="})
    assert len([row for row in over_http(n1, "explain?key=key0")["replicas"] if "bytes" in row["stored"]]) <= 2
    wait_until(lambda: states(n1)[2:] == states(n3)[:2] == ["dead"] * 2, "gossip crossed the partition", 90)
    with dynacache.Client(n1.address) as routing:
        assert routing.report("status", address=n3.address)["node"] == "n3"

    run("demo kill n1 n2")
    assert "will serve after `dynacache demo heal`" in run("demo start n1")
    assert not n1.serves()
    run("demo partition n1,n3,n4")
    wait_until(n1.serves, "n1 did not rejoin its new side", 90)
    run("demo partition n1 n2,n3,n4")
    run("demo start n2")
    assert {member["node"]: member["linked"] for member in n2.report("status")["members"]}["n1"] is False
    run("demo heal")
    assert states(n1) == ["alive"] * 4
