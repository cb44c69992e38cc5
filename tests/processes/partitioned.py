"""A cluster of real nodes in network namespaces."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import attrs
import pytest

from dynacache.cli.harness.network_lab import Lab, NamespacesRefused, lab_of
from tests.processes.lab_sockets import opened_in
from tests.processes.nodes import ROOT, Caller, until

PORT = 7400
SECRET = "correct horse"
MACHINES = ("n1", "n2", "n3", "n4", "n5", "east", "west")
NODES = MACHINES[:5]
WEST = ("n4", "n5", "west")
KEYS = 800
USERS = 4
RATE = 120.0
START_LIMIT_S = 120


@pytest.fixture
def lab(say_aloud: Callable[[str], None]) -> Iterator[Lab]:
    """Seven machines on a switch."""
    made = lab_of(MACHINES)
    try:
        built = made.__enter__()
    except NamespacesRefused as refused:
        reason = f"network namespaces are refused here, no cluster was cut apart: {refused}"
        if "namespaces" in os.environ.get("DYNACACHE_TEST_REQUIRE", "").split(","):
            pytest.fail(reason)
        say_aloud(reason)
        pytest.skip(reason)
    try:
        yield built
    finally:
        made.__exit__(None, None, None)


@attrs.define(eq=False)
class Cluster:
    """The nodes and loads in a lab."""

    lab: Lab
    folder: Path
    children: "list[subprocess.Popen[bytes]]" = attrs.field(factory=list)
    nodes: tuple[str, ...] = attrs.field(default=NODES, kw_only=True)
    releases: dict[str, Path] = attrs.field(factory=dict, kw_only=True)
    """The folder of an earlier release, for the machines that run one."""

    @property
    def secret_file(self) -> Path:
        """The cluster's secret."""
        return self.folder / "secret"

    @property
    def addresses(self) -> list[str]:
        """host:port of every node."""
        return [f"{self.lab.address(node)}:{PORT}" for node in self.nodes]

    def spawn(self, machine: str, module: str, *arguments: str) -> "subprocess.Popen[bytes]":
        """Run a module on a machine."""
        command = self.lab.inside(machine, [sys.executable, "-m", module, *arguments])
        source = self.releases.get(machine, ROOT)
        with (self.folder / f"{machine}-{len(self.children)}.log").open("wb") as log:
            child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, cwd=source)
        self.children.append(child)
        return child

    def start(self, *more: str) -> None:
        """Start the founders, and wait until they listen. What follows is then timed without Python's start-up."""
        self.secret_file.write_text(SECRET)
        for node, own in zip(self.nodes, self.addresses, strict=True):
            seeds = [word for other in self.addresses if other != own for word in ("--seed", other)]
            options = ["--host", self.lab.address(node), "--port", str(PORT), "--secret-file", str(self.secret_file)]
            self.spawn(node, "dynacache", "serve", "--founders", str(len(self.nodes)), *options, *seeds, *more)
        logs = list(self.folder.glob("*.log"))
        until(lambda: all(b"node.listening" in log.read_bytes() for log in logs), START_LIMIT_S, "all nodes listen")

    def close(self) -> None:
        """Kill every process."""
        for child in self.children:
            child.kill()
        for child in self.children:
            child.wait(10)
            if child.stdin is not None:
                child.stdin.close()

    def report(self, node: str, topic: str, *arguments: bytes) -> dict[str, Any]:
        """One report, asked for on the node's own machine."""
        opened = opened_in(self.lab.namespace(node), (self.lab.address(node), PORT))
        with Caller(PORT, SECRET, opened=opened) as caller:
            return caller.report(topic, *arguments)

    def seen(self, node: str) -> dict[str, str]:
        """The state of every member in the eyes of one node; empty while it does not tell."""
        try:
            report = self.report(node, "status")
        except (OSError, EOFError, AssertionError):
            return {}
        names = {self.lab.address(each): each for each in self.nodes}
        return {
            names[member["address"].rpartition(":")[0]]: member["state"] if member["linked"] else "unlinked"
            for member in report["members"]
        }

    def agree(self) -> bool:
        """Whether every node sees every node alive and linked."""
        return all(self.seen(node) == dict.fromkeys(self.nodes, "alive") for node in self.nodes)

    def load(self, machine: str, output: Path, first_writer: int, rate: float = RATE) -> "subprocess.Popen[bytes]":
        """Use the cluster from one machine, until `finish`."""
        arguments = (str(self.secret_file), str(output), str(first_writer), str(USERS), str(KEYS), str(rate))
        return self.spawn(machine, "tests.processes.namespace_load", *arguments, *self.addresses)

    def versions(self, key: bytes) -> set[str]:
        """What the owners of a key hold of it, each different copy once."""
        report = self.report(self.nodes[0], "owners", key)
        names = {f"{self.lab.address(node)}:{PORT}": node for node in self.nodes}
        held = set()
        for owner in report["owners"]:
            copy = self.report(names[owner], "explain", key)["copy"]
            record = copy.get("record") or {}
            held.add(json.dumps([copy["held"], record.get("context"), record.get("versions")]))
        return held

    def is_settled(self, key: bytes) -> bool:
        """Whether all owners of a key hold the same."""
        return len(self.versions(key)) == 1

    def hints(self) -> int:
        """Hints that wait anywhere."""
        return sum(sum(self.report(node, "statistics")["hints"].values()) for node in self.nodes)

    def figures(self, *names: str) -> dict[str, int]:
        """Counters of all nodes together."""
        reports = [self.report(node, "statistics") for node in self.nodes]
        return {name: sum(report[name] for report in reports) for name in names}
