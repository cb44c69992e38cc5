"""The commands of the demo cluster, where they need no node."""

import json
import socket
import stat
import subprocess

import pytest

from dynacache.cli.demo.cluster import DemoCluster, remove_cluster
from dynacache.cli.demo.state import state_folder

ADVICE = """To let commands use any node that is up:
  export DYNACACHE_SERVER=127.0.0.1:7400,127.0.0.1:7401,127.0.0.1:7402
"""


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    return state_folder()


@pytest.fixture
def before_reboot(folder):
    (folder / "cluster.json").write_text(json.dumps({"first_port": 7400, "count": 3, "memory": "256MiB"}))


@pytest.mark.parametrize(
    "words", ["status", "kill n1", "start n1", "restart n1", "add", "logs", "partition n1", "heal"]
)
def test_without_a_cluster_the_error_names_up(command, words):
    ran = command(f"demo {words}")
    assert ran.code == 1
    assert "demo up" in ran.err


def test_a_process_that_has_reused_a_nodes_id_is_not_signaled(command, folder, before_reboot):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as stranger:
        (folder / "n2.pid").write_text(str(stranger.pid))
        for verb in ("kill", "stop", "pause", "resume"):
            assert "n2 is down" in command(f"demo {verb} n2").err
        assert [node["state"] for node in json.loads(command("demo status --output json").out)["nodes"]] == ["down"] * 3
        assert command("demo down").code == 0
        assert stranger.communicate(b"alive", timeout=60)[0] == b"alive"
    assert not list(folder.iterdir())


@pytest.mark.parametrize("words", ["kill", "kill n4", "restart", "logs ../n1", "partition n1,n4"])
def test_an_unknown_node_gets_the_valid_names(command, before_reboot, words):
    ran = command(f"demo {words}")
    assert ran.code == 2
    assert "n1, n2, n3" in ran.err


@pytest.mark.parametrize(
    ("words", "sides"),
    [
        ("n2", [["n2"], ["n1", "n3"]]),
        ("n1,n2 n3", [["n1", "n2"], ["n3"]]),
        ("N1, n2 / n3", [["n1", "n2"], ["n3"]]),
        ("n3 n1", [["n3"], ["n1"], ["n2"]]),
    ],
)
def test_each_list_is_a_side_and_the_rest_is_one_more(command, folder, before_reboot, words, sides):
    def shown():
        return json.loads(command("demo status --output json").out)["sides"]

    assert command(f"demo partition {words}").out.count("export DYNACACHE_SERVER=") == len(sides)
    assert shown() == sides
    assert command("demo heal").out == "healed the network partition\n"
    assert shown() == []
    command(f"demo partition {words}")
    command("demo down")
    assert not list(folder.iterdir())


@pytest.mark.parametrize(
    ("words", "said"), [("", "two sides"), ("n1,n2,n3", "two sides"), ("n1 n1,n2", "n1 on several")]
)
def test_bad_sides_change_nothing(command, folder, before_reboot, words, said):
    ran = command(f"demo partition {words}")
    assert ran.code == 2
    assert said in ran.err
    assert DemoCluster.find(folder).sides == []


@pytest.mark.parametrize("words", ["add", "restart n1 n2"])
def test_what_needs_the_whole_cluster_is_refused_in_a_partition(command, before_reboot, words):
    command("demo partition n1")
    ran = command(f"demo {words}")
    assert ran.code == 1
    assert "demo heal" in ran.err


def test_a_busy_port_leaves_nothing_behind(command, folder):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        ran = command(f"demo up --port {port}")
    assert ran.code != 0
    assert str(port) in ran.err
    assert not list(folder.iterdir())


def test_a_folder_that_others_can_write_to_is_refused(command, folder):
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    folder.chmod(0o777)
    assert "only you can write" in command("demo down").err


def test_down_clears_a_damaged_file(command, folder):
    (folder / "cluster.json").write_text("[")
    assert "demo down" in command("demo status").err
    assert command("demo down").code == 0
    assert not list(folder.iterdir())


def test_logs_do_not_control_the_terminal(command, folder, before_reboot):
    (folder / "n1.log").write_bytes(b"old\nnew \x1b[2J\n")
    assert command("demo logs N1 -n 1").out.splitlines()[1:] == ["new \\x1b[2J"]


def test_a_command_acts_on_the_nodes_that_it_applies_to(command, folder, before_reboot, monkeypatch):
    processes = []
    monkeypatch.delenv("DYNACACHE_SERVER", raising=False)
    monkeypatch.setattr(
        DemoCluster, "start", lambda _, nodes: processes.extend(n.spawn(["sleep", "600"]) for n in nodes)
    )
    try:
        for words, code, said in [
            ("start n1", 0, "started n1\n"),
            ("start n1", 1, "dynacache demo: n1 is already running\n"),
            ("start n1 n2", 0, "dynacache demo: n1 is already running\nstarted n2\n"),
            ("kill n2 n3", 0, f"dynacache demo: n3 is down; `dynacache demo start n3` starts it\nkilled n2\n{ADVICE}"),
            ("start", 0, "started n2, n3\n"),
            ("pause n2", 0, f"paused n2\n{ADVICE}"),
            ("start", 0, "no node is down\n"),
            ("resume n1", 0, "not paused: n1\n"),
            ("resume", 0, "resumed n2\n"),
        ]:
            ran = command(f"demo {words}")
            assert (ran.code, ran.err + ran.out) == (code, said)
    finally:
        remove_cluster(folder)
        for process in processes:
            process.wait()
