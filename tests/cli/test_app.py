"""The command line as a whole: usage errors, help, speed of starting, the entry point as a module."""

import os
import re
import subprocess
import sys

import pytest

from dynacache.cli import app


@pytest.mark.parametrize(
    "arguments",
    [
        ("get",),
        ("get", "k", "--nonsense"),
        ("nonsense",),
        ("get", "k", "--level", "most"),
        ("get", "k", "--output", "xml"),
        ("touch", "k", "soon"),
        ("serve", "--port", "many"),
        ("serve", "--set", "nonsense"),
        ("serve", "--memory", "lots"),
        ("serve", "--secret", "a", "--secret-file", "b"),
        ("demo", "--nodes", "2"),
        ("bench", "--depth", "0"),
        ("sim", "--seed", "many"),
        ("sim", "run"),
        ("sim", "--seed", "1", "--set", "nonsense=1"),
    ],
)
def test_usage_errors_are_one_sentence_and_code_two(command, arguments: tuple[str, ...]):
    ran = command(*arguments)
    assert (ran.code, ran.out) == (2, "")
    assert ran.err.startswith("dynacache: ")
    assert ran.err.count("\n") == 1


@pytest.mark.slow
def test_every_command_has_help_and_those_for_users_are_listed(command):
    unlisted = set()

    def check(parent, path):
        listing = command(*path, "--help")
        assert (listing.code, " ".join(("dynacache", *path)) in listing.out) == (0, True)
        for name in parent:
            if not name.startswith("-"):
                if not re.search(rf"^│ ({name}|\S+ \({name}\)) ", listing.out, re.MULTILINE):
                    unlisted.add((*path, name))
                assert parent[name].help
                check(parent[name], (*path, name))

    check(app.app, ())
    assert unlisted == {("sim", tool) for tool in ("run", "explain", "scale", "speed")}


def test_an_interrupt_is_no_traceback(command, fake_client):
    fake_client.errors["exists"] = KeyboardInterrupt()
    assert command("exists", "k").code == 130


def test_status_and_ready_ask_the_server_that_was_named(command, fake_client):
    fake_client.reports |= {"ready": {"ready": True}, "status": {}, "owners": {}}
    assert command("ready", "--server", "a:1").code == 0
    assert command("cluster", "status", "--server", "b:2").code == 0
    assert command("cluster", "owners", "k").code == 0
    assert fake_client.calls == [("report", "ready", "a:1"), ("report", "status", "b:2"), ("owners", "k")]


def test_of_several_servers_whichever_answers_tells_of_the_cluster(command, fake_client):
    fake_client.reports |= {"status": {}}
    assert command("cluster", "status", "--server", "a:1", "--server", "b:2").code == 0
    assert fake_client.calls == [("report", "status", None)]


def test_help_and_unknown_commands_load_neither_client_nor_node():
    program = (
        "import sys; from dynacache.cli import main; main(['--help'])\n"
        "main(['del', 'k']); main(['gte', '--secret', 'x']); main(['-p', '1', 'get', 'k'])\n"
        "late = {'trio', 'anyio', 'msgpack', 'dynacache.core.node', 'dynacache.simulator'}\n"
        "print('LOADED', sorted(late & set(sys.modules)))"
    )
    environment = dict(os.environ, PYTHONPATH=os.pathsep.join(sys.path))
    ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, env=environment)
    assert ran.stdout.endswith("LOADED []\n")


def test_it_runs_as_a_module():
    environment = dict(os.environ, PYTHONPATH=os.pathsep.join(sys.path))
    command = [sys.executable, "-m", "dynacache", "touch"]
    ran = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    assert ran.returncode == 2
    assert ran.stderr.startswith("dynacache: ")


def test_the_simulator_is_one_of_the_commands(command):
    ran = command("sim", "--seed", "1", "--no-faults", "--duration-s", "1", "--nodes", "3")
    assert ran.code == 0, ran
    assert re.fullmatch(r"seed 1 trace [0-9a-f]{32} held", ran.out.splitlines()[-1])
