"""Three real nodes, each of which runs the current or the released code."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from dynacache.cli.harness.processes import dynacache_command
from tests.acceptance import dataset
from tests.processes.nodes import HOST, Process, filled, founding, free_ports, nodes_in

CURRENT = Path(__file__).resolve().parents[2]


class Cluster:
    """Nodes restart with the same command line, as under a service manager, unless a test changes `options`."""

    def __init__(self, nodes, persistent):
        self.nodes = nodes
        self.persistent = persistent
        self.ports = free_ports(3)
        self.addresses = [f"{HOST}:{port}" for port in self.ports]
        self.running = {}
        self.options = [[] for _ in self.ports]

    def start(self, *indexes, source=CURRENT):
        """Start nodes from the package in `source`, and wait until all have their data."""
        for index in indexes:
            port = self.ports[index]
            options = founding(self.ports, port) + self.options[index]
            if self.persistent:
                options += ["--data-dir", str(self.nodes.folder / f"data-{index}")]
            if source == CURRENT:
                self.running[index] = self.nodes.start(port, *options)
            else:
                self.running[index] = self._start_released(source, port, options)
        self.nodes.agree(list(self.running.values()))
        for process in self.running.values():
            filled(process)

    def _start_released(self, source, port, options):
        log_path = self.nodes.folder / f"node-{port}-{len(self.nodes.started)}.log"
        line = dynacache_command("serve", "--port", str(port), *options, source=source)
        with log_path.open("wb") as log:
            process = Process(port, subprocess.Popen(line, stdout=log, stderr=log, cwd=source), log_path)
        self.nodes.started.append(process)
        return process

    def stop(self, *indexes, how=signal.SIGTERM):
        for index in indexes:
            self.running[index].popen.send_signal(how)
        for index in indexes:
            process = self.running.pop(index)
            assert process.exit_code(30) == (0 if how == signal.SIGTERM else -how), process.said()


@contextlib.contextmanager
def running_cluster(folder, source=CURRENT, persistent=False):
    with nodes_in(folder) as nodes:
        cluster = Cluster(nodes, persistent)
        cluster.start(0, 1, 2, source=source)
        yield cluster
        assert [process.said() for process in cluster.running.values() if process.popen.poll() is not None] == []


def command(cluster, *arguments):
    """Run the command line against a cluster, and return its output."""
    line = [sys.executable, "-m", "dynacache", *arguments, "--server", cluster.addresses[1]]
    result = subprocess.run(line, cwd=CURRENT, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    return result.stdout


def run_client(source, cluster, *steps):
    """Run steps of `dataset` in a process that imports dynacache from `source`."""
    command = [sys.executable, dataset.__file__, json.dumps([cluster.addresses, steps])]
    environment = os.environ | {"PYTHONPATH": str(source)}
    result = subprocess.run(command, cwd=source, env=environment, capture_output=True, text=True)
    if result.returncode:
        pytest.fail(f"the client in {source}, running {steps}:\n{result.stderr}", pytrace=False)
