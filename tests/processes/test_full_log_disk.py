"""A log that cannot be written changes no exit code, neither of a node nor of a worker."""

import contextlib
import socket
import subprocess
import sys

import pytest

import dynacache
from dynacache.cli.harness.processes import child_environment
from tests.processes.nodes import HOST, free_ports, until

pytestmark = [
    pytest.mark.processes,
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/full"),
]


@contextlib.contextmanager
def serving(port, *options):
    environment = child_environment()
    environment.pop("PYTHONUNBUFFERED", None)
    command = [sys.executable, "-m", "dynacache", "serve", "--founders", "1", "--port", str(port), *options]
    with open("/dev/full", "w") as log, subprocess.Popen(command, stdout=log, stderr=log, env=environment) as node:
        try:
            yield node
        finally:
            node.kill()


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


@pytest.mark.parametrize("options", [(), ("--workers", "1")])
def test_a_clean_stop_exits_with_zero(options):
    (port,) = free_ports(1)
    with serving(port, *options) as node:
        until(lambda: is_listening(port), 60, "the node listens")  # a client soon gives up on a closed port
        with dynacache.Client(f"{HOST}:{port}", timeout=60, lazy=True) as cache:
            cache.set("greeting", "hello")
        node.terminate()
        assert node.wait(60) == 0


@pytest.mark.parametrize("options", [(), ("--workers", "1")])
def test_a_refused_start_keeps_its_code(options):
    with serving(*free_ports(1), "--zone", "a ", *options) as node:
        assert node.wait(60) == dynacache.errors.InvalidOption.exit_code
