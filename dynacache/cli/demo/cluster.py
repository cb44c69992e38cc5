"""The cluster of `dynacache demo up` or `demo --keep`, which each later command finds again in the state folder."""

import contextlib
import json
import os
import signal
import sys
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final, Self

import attrs

from dynacache.cli.demo.node import DemoNode
from dynacache.cli.demo.process import DemoProcess
from dynacache.cli.harness.local_cluster import agreed
from dynacache.cli.harness.processes import StartFailed, free_ports, wait_until
from dynacache.client.io.demo_sides import SIDES_FILE, read_sides, state_path
from dynacache.errors import InvalidOption

NODES_LIMIT: Final = 64
_FILE: Final = "cluster.json"
_LOAD: Final = "load"
_PORT_ATTEMPTS: Final = 50
_START_TIMEOUT_S: Final = 120.0
_STOP_TIMEOUT_S: Final = 60.0
_WAIT_FOR_SEEDS: Final = ("--set", "cluster.join_timeout_s=86400")
_HEAL_FIRST: Final = "first run `dynacache demo heal`"


@attrs.define
class DemoCluster:
    """Nodes ``n1``, ``n2`` and so on, on consecutive ports. The methods raise StartFailed."""

    folder: Path
    first_port: int
    count: int
    memory: str

    @classmethod
    def find(cls, folder: Path) -> Self | None:
        """Return the cluster that was last created, unless it was removed."""
        path = folder / _FILE
        try:
            saved = json.loads(path.read_bytes())
            return cls(folder, int(saved["first_port"]), int(saved["count"]), str(saved["memory"]))
        except FileNotFoundError:
            return None
        except (KeyError, TypeError, ValueError):
            raise StartFailed(f"{path} is damaged; run `dynacache demo down`") from None

    @property
    def nodes(self) -> list[DemoNode]:
        """All nodes, running or not."""
        return [self.node(index) for index in range(self.count)]

    @property
    def active_nodes(self) -> list[DemoNode]:
        """The nodes that are neither down nor paused."""
        return [node for node in self.nodes if node.pid() and not node.is_paused()]

    @property
    def load(self) -> DemoProcess:
        """The process of ``--load``, running or not."""
        return DemoProcess(_LOAD, self.folder)

    @property
    def sides(self) -> list[list[DemoNode]]:
        """The nodes on each side of the network partition. Without one, there are no sides."""
        return [[node for node in self.nodes if node.port in ports] for ports in read_sides(self.folder)]

    def side_of(self, node: DemoNode) -> list[DemoNode]:
        """Return the nodes that the network lets a node reach, including itself."""
        return next((side for side in self.sides if node in side), self.nodes)

    def node(self, index: int) -> DemoNode:
        """Return a node by its position, which may be that of one to be added."""
        return DemoNode(f"n{index + 1}", self.folder, self.first_port + index)

    def named(self, names: Sequence[str]) -> list[DemoNode]:
        """Return the nodes with these names. Raises InvalidOption."""
        by_name = {node.name: node for node in self.nodes}
        wanted = " ".join(names).replace(",", " ").lower().split()
        for name in wanted or [""]:
            if name not in by_name:
                raise InvalidOption(f"NODES: got {name!r:.40}, expected one or more of {', '.join(by_name)}")
        return [node for name, node in by_name.items() if name in wanted]

    def claim_folder(self) -> None:
        """Replace the files of an earlier cluster, unless that is still running."""
        if any(node.pid() for node in _recorded_nodes(self.folder)):
            raise StartFailed("a demo cluster is already up; see `dynacache demo status`, or run `dynacache demo down`")
        remove_cluster(self.folder)
        self._save()

    def create(self, *, with_load: bool) -> None:
        """Start a new cluster, or leave nothing of it behind."""
        self.claim_folder()
        try:
            self.start(self.nodes)
            wait_until(self._is_agreed, "the nodes did not agree on their members", _START_TIMEOUT_S)
            if with_load:
                addresses = [node.address for node in self.nodes]
                self.load.launch([sys.executable, "-m", "dynacache.cli.demo.load", *addresses])
        except BaseException:
            remove_cluster(self.folder)
            raise

    def start(self, nodes: Sequence[DemoNode]) -> list[DemoNode]:
        """Start nodes that are down, and wait until they serve. If all are down, these found a new cluster.

        Return those that cannot serve yet, because the network partition keeps them from every node that does.
        """
        running = self._seeds_for(nodes)
        stranded = [node for node in nodes if self._is_stranded(node, running or nodes, are_founders=not running)]
        for node in nodes:
            if port := node.busy_port():
                raise StartFailed(
                    f"port {port} is in use, and {node.name} needs it; free it, or choose others with `demo up --port`"
                )
        role = ["--join"] if running else ["--founders", str(len(nodes))]
        with _killed_on_failure(nodes):
            for node in nodes:
                seeds = [f"--seed={seed.address}" for seed in running or nodes if seed != node]
                patience = _WAIT_FOR_SEEDS if node in stranded else ()
                node.launch(node.command(["--memory", self.memory, *role, *seeds, *patience]))
            failure = f"{names_of(nodes)} did not become ready"
            wait_until(lambda: _have_started(nodes, stranded), failure, _START_TIMEOUT_S, 0.25)
        return stranded

    def restart(self, nodes: Sequence[DemoNode]) -> list[DemoNode]:
        """Stop and start one node at a time. Each gets its data back before the next one stops. Return as `start`."""
        if len(nodes) > 1 and self.sides:
            raise StartFailed(
                f"in a network partition, a node may not get its data back; restart one, or {_HEAL_FIRST}"
            )
        stranded = []
        for node in nodes:
            self._seeds_for([node])
            end_nodes([node], signal.SIGTERM)
            stranded += self.start([node])
            if node != nodes[-1]:
                _await_data(node)
        return stranded

    def add(self) -> DemoNode:
        """Start one more node, which joins the ring by itself."""
        if self.count == NODES_LIMIT:
            raise StartFailed(f"a demo cluster has at most {NODES_LIMIT} nodes")
        if self.sides:
            raise StartFailed(f"a new node would be on no side of the network partition; {_HEAL_FIRST}")
        self.count += 1
        self.start(self.nodes[-1:])
        self._save()
        return self.nodes[-1]

    def _seeds_for(self, nodes: Sequence[DemoNode]) -> list[DemoNode]:
        """Return the other nodes that are running. Raises StartFailed if there are some, but none can answer."""
        running = [node for node in self.nodes if node not in nodes and node.pid()]
        if running and all(node.is_paused() for node in running):
            raise StartFailed(f"all running nodes are paused; first run `dynacache demo resume {running[0].name}`")
        return running

    def _is_stranded(self, node: DemoNode, seeds: Sequence[DemoNode], *, are_founders: bool) -> bool:
        """Founders must all meet. Any other node needs one seed that serves."""
        if not self.sides:
            return False
        reachable = [seed for seed in seeds if seed in self.side_of(node)]
        return len(reachable) < len(seeds) if are_founders else not any(seed.serves() for seed in reachable)

    def _is_agreed(self) -> bool:
        return agreed([node.report("status") for node in self.nodes], self.count)

    def _save(self) -> None:
        draft = self.folder / f"{_FILE}.new"
        saved = {"first_port": self.first_port, "count": self.count, "memory": self.memory}
        draft.write_text(json.dumps(saved), encoding="utf-8")
        draft.replace(self.folder / _FILE)


def free_first_port(count: int) -> int:
    """Return a port for n1 at which all the ports of this many nodes are free. Raises StartFailed."""
    for _ in range(_PORT_ATTEMPTS):
        (port,) = free_ports(1)
        if not any(node.busy_port() for node in DemoCluster(Path(), port, count, "").nodes):
            return port
    raise StartFailed(f"found no free ports for {count} nodes")


def demo_node_on(ports: Collection[int | None]) -> DemoNode | None:
    """Return a running demo node, other than this process, that listens on one of these ports."""
    with contextlib.suppress(OSError, RuntimeError, StartFailed):  # a service may have no home folder
        if cluster := DemoCluster.find(state_path()):
            holders = (node for node in cluster.nodes if any(port in ports for port in node.ports))
            return next((node for node in holders if node.pid() not in (None, os.getpid())), None)
    return None


def names_of(nodes: Sequence[DemoProcess]) -> str:
    """List nodes for a message."""
    return ", ".join(node.name for node in nodes)


def end_nodes(nodes: Sequence[DemoProcess], number: signal.Signals) -> None:
    """Signal nodes, also paused ones, and wait until they have exited. Raises StartFailed."""
    for node in nodes:
        node.send(number)
        node.send(signal.SIGCONT)
    wait_until(lambda: not any(node.pid() for node in nodes), f"{names_of(nodes)} did not exit", _STOP_TIMEOUT_S)


def remove_cluster(folder: Path) -> list[DemoProcess]:
    """Kill the load and all nodes, and delete their files. Return the nodes that were running."""
    running = [node for node in _recorded_nodes(folder) if node.pid()]
    end_nodes([DemoProcess(_LOAD, folder), *running], signal.SIGKILL)
    for pattern in (_FILE, SIDES_FILE, "n*.pid", "n*.log", f"{_LOAD}.pid", f"{_LOAD}.log"):
        for path in folder.glob(pattern):
            path.unlink()
    return running


def _recorded_nodes(folder: Path) -> list[DemoProcess]:
    """Find the nodes by their process ids alone, because the cluster's file may be missing or damaged."""
    return [DemoProcess(path.stem, folder) for path in sorted(folder.glob("n*.pid"))]


def _await_data(node: DemoNode) -> None:
    failure = f"the other nodes were not restarted, because {node.name} did not get its data back"
    wait_until(lambda: node.state() == "up", failure, _START_TIMEOUT_S, 0.25)


def _have_started(nodes: Sequence[DemoNode], stranded: Sequence[DemoNode]) -> bool:
    for node in nodes:
        node.check_running()
    return all(node.listens() if node in stranded else node.serves() for node in nodes)


@contextlib.contextmanager
def _killed_on_failure(nodes: Sequence[DemoNode]) -> Iterator[None]:
    try:
        yield
    except BaseException:
        end_nodes(nodes, signal.SIGKILL)
        raise
