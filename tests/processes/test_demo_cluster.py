"""The commands of the demo cluster on real nodes, from an installed wheel."""

import fcntl
import json
import subprocess
import urllib.request

import pytest

import dynacache
from dynacache.cli.bench.redis_servers import ask
from dynacache.cli.demo.node import DemoNode
from dynacache.cli.demo.state import state_folder
from dynacache.cli.harness.processes import dynacache_command, wait_until
from tests import installed_wheel

pytestmark = [pytest.mark.processes, pytest.mark.slow]
wheel = installed_wheel.wheel
installed = installed_wheel.installed


@pytest.fixture
def demo(installed, tmp_path, monkeypatch):
    def run(words, code=0):
        ran = installed_wheel.ran_elsewhere(installed, tmp_path, "-m", "dynacache", "demo", *words.split())
        assert ran.returncode == code, ran.stderr
        return ran.stderr if code else ran.stdout

    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    yield run
    run("down")


@pytest.fixture
def nodes(tmp_path):
    """Four nodes' free ports, below those that the other tests draw from."""
    choices = ([DemoNode("", tmp_path, first + index) for index in range(4)] for first in range(17_400, 19_000, 300))
    return next(choice for choice in choices if not any(node.busy_port() for node in choice))


@pytest.mark.timeout(300)
def test_a_cluster_is_broken_and_repaired_by_hand(demo, nodes):
    def states():
        return [node["state"] for node in json.loads(demo("status --output json"))["nodes"]]

    started = json.loads(demo(f"up --load --port {nodes[0].port} --output json"))
    listed = started["nodes"]
    assert [node["address"] for node in listed] == [node.address for node in nodes[:3]]
    assert "already up" in demo("up", code=1)
    with dynacache.Client(nodes[0].address, timeout=30) as cache:
        cache.set("greeting", "hello", level="all")
        wait_until(lambda: cache.get("demo:load:0"), "the load wrote nothing", 60)
    taken = subprocess.run(
        dynacache_command("serve", "--founders", "1", "--port", str(nodes[1].port)), capture_output=True, text=True
    )
    assert "demo node n2 is running, and `dynacache demo down` stops it" in taken.stderr

    demo("kill n1")
    with urllib.request.urlopen(listed[1]["http"], timeout=60) as dashboard:
        assert dashboard.status == 200
    assert ask(nodes[2].redis_port, "GET", "greeting") == "hello"
    demo("pause n3")
    assert states()[::2] == ["down", "paused"]
    demo("resume n3")

    assert demo("start") == "started n1\n"
    assert ask(nodes[0].redis_port, "PING") == "+PONG"
    assert nodes[3].address in demo("add")
    wait_until(lambda: states() == ["up"] * 4, "the nodes did not get their data", 120, interval_s=3)
    assert ask(nodes[3].redis_port, "GET", "greeting") == "hello"

    assert demo("restart n2 n3") == "restarted n2, n3\n"
    status = json.loads(demo("status --output json"))
    assert [node["pid"] in (None, old["pid"]) for node, old in zip(status["nodes"][1:3], listed[1:], strict=True)] == [
        False
    ] * 2
    assert status["load_pid"] == started["load_pid"]
    assert ask(nodes[2].redis_port, "GET", "greeting") == "hello"

    demo("stop n2")
    assert '"logged_by": "n2"' in demo("logs n2")
    demo("pause n4")
    with (state_folder() / "load.pid").open() as load:
        assert demo("down") == "stopped n1, n3, n4\n"
        fcntl.flock(load, fcntl.LOCK_EX | fcntl.LOCK_NB)  # raises while the load runs
    wait_until(lambda: not any(node.busy_port() for node in nodes), "the ports were not closed", 30)
