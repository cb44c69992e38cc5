"""The cluster of `dynacache demo up`, which each later command finds again in the state folder."""

import contextlib
import json
import signal
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, Self

import attrs

from dynacache.cli.demo.node import DemoNode
from dynacache.errors import InvalidOption
from dynacache.harness.local_cluster import agreed
from dynacache.harness.processes import StartFailed, wait_until

NODES_LIMIT: Final = 64
_FILE: Final = "cluster.json"
_START_TIMEOUT_S: Final = 120.0
_STOP_TIMEOUT_S: Final = 60.0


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
        return [DemoNode(f"n{index + 1}", self.first_port + index, self.folder) for index in range(self.count)]

    def named(self, names: Sequence[str]) -> list[DemoNode]:
        """Return the nodes with these names. Raises InvalidOption."""
        by_name = {node.name: node for node in self.nodes}
        wanted = " ".join(names).replace(",", " ").lower().split()
        for name in wanted or [""]:
            if name not in by_name:
                raise InvalidOption(f"NODES: got {name!r:.40}, expected one or more of {', '.join(by_name)}")
        return [node for name, node in by_name.items() if name in wanted]

    def create(self) -> None:
        """Start a new cluster, or leave nothing of it behind."""
        if any(node.pid() for node in _recorded_nodes(self.folder)):
            raise StartFailed("a demo cluster is already up; see `dynacache demo status`, or run `dynacache demo down`")
        remove_cluster(self.folder)
        self._save()
        try:
            self.start(self.nodes)
            wait_until(self._is_agreed, "the nodes did not agree on their members", _START_TIMEOUT_S)
        except BaseException:
            remove_cluster(self.folder)
            raise

    def start(self, nodes: Sequence[DemoNode]) -> None:
        """Start nodes that are down, and wait until they serve. If all are down, these found a new cluster."""
        running = [node for node in self.nodes if node.pid()]
        if running and all(node.is_paused() for node in running):
            raise StartFailed(f"all running nodes are paused; first run `dynacache demo resume {running[0].name}`")
        for node in nodes:
            if port := node.busy_port():
                raise StartFailed(
                    f"port {port} is in use, and {node.name} needs it; free it, or choose others with `demo up --port`"
                )
        role = ["--join"] if running else ["--founders", str(len(nodes))]
        with _killed_on_failure(nodes):
            for node in nodes:
                seeds = [f"--seed={seed.address}" for seed in running or nodes if seed != node]
                node.launch(["--memory", self.memory, *role, *seeds])
            wait_until(lambda: _all_serve(nodes), f"{names_of(nodes)} did not become ready", _START_TIMEOUT_S, 0.25)

    def add(self) -> DemoNode:
        """Start one more node, which joins the ring by itself."""
        if self.count == NODES_LIMIT:
            raise StartFailed(f"a demo cluster has at most {NODES_LIMIT} nodes")
        self.count += 1
        self.start(self.nodes[-1:])
        self._save()
        return self.nodes[-1]

    def _is_agreed(self) -> bool:
        return agreed([node.report("status") for node in self.nodes], self.count)

    def _save(self) -> None:
        draft = self.folder / f"{_FILE}.new"
        saved = {"first_port": self.first_port, "count": self.count, "memory": self.memory}
        draft.write_text(json.dumps(saved), encoding="utf-8")
        draft.replace(self.folder / _FILE)


def names_of(nodes: Sequence[DemoNode]) -> str:
    """List nodes for a message."""
    return ", ".join(node.name for node in nodes)


def end_nodes(nodes: Sequence[DemoNode], number: signal.Signals) -> None:
    """Signal nodes, also paused ones, and wait until they have exited. Raises StartFailed."""
    for node in nodes:
        node.send(number)
        node.send(signal.SIGCONT)
    wait_until(lambda: not any(node.pid() for node in nodes), f"{names_of(nodes)} did not exit", _STOP_TIMEOUT_S)


def remove_cluster(folder: Path) -> list[DemoNode]:
    """Kill all nodes, and delete their files. Return those that were running."""
    running = [node for node in _recorded_nodes(folder) if node.pid()]
    end_nodes(running, signal.SIGKILL)
    for pattern in (_FILE, "n*.pid", "n*.log"):
        for path in folder.glob(pattern):
            path.unlink()
    return running


def _recorded_nodes(folder: Path) -> list[DemoNode]:
    """Find the nodes by their process ids alone, because the cluster's file may be missing or damaged."""
    return [DemoNode(path.stem, 0, folder) for path in sorted(folder.glob("n*.pid"))]


def _all_serve(nodes: Sequence[DemoNode]) -> bool:
    for node in nodes:
        node.check_running()
    return all(node.serves() for node in nodes)


@contextlib.contextmanager
def _killed_on_failure(nodes: Sequence[DemoNode]) -> Iterator[None]:
    try:
        yield
    except BaseException:
        end_nodes(nodes, signal.SIGKILL)
        raise
