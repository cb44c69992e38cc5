"""The nodes of `dynacache demo`: a demo cluster whose processes the command watches as its children.

Its files are in a temporary folder. With ``--keep`` they are in the state folder, where the other commands find them.
"""

import contextlib
from collections.abc import Iterator, Sequence
from pathlib import Path

import attrs

from dynacache.cli.demo.cluster import DemoCluster, free_first_port, remove_cluster
from dynacache.cli.demo.options import DemoOptions
from dynacache.cli.demo.state import locked, state_folder
from dynacache.cli.harness.local_cluster import NO_STOP_WAIT, LocalCluster
from dynacache.cli.harness.processes import Child, ProcessGroup


@attrs.define(eq=False)
class ScriptedCluster(LocalCluster):
    """A local cluster with the names, ports and files of `demo`."""

    demo: DemoCluster = attrs.field(kw_only=True)
    is_kept: bool = attrs.field(kw_only=True)

    def __attrs_post_init__(self) -> None:
        self.http_port = self.demo.node(0).http_port
        self.ports = [node.port for node in self.demo.nodes]
        self.resp_ports = [node.redis_port for node in self.demo.nodes]
        self.option_ports = {}

    def _add_ports(self) -> None:
        node = self.demo.node(self.count)
        self.ports.append(node.port)
        self.resp_ports.append(node.redis_port)

    def _start(self, position: int, options: Sequence[str], seeds: Sequence[str]) -> Child:
        node = self.demo.node(position)
        command = node.command(["--memory", self.memory, *options, *(f"--seed={seed}" for seed in seeds)])
        if not self.is_kept:
            command += NO_STOP_WAIT
        return self.group.adopt(Child(node.name, node.spawn(command), node.log))


@contextlib.contextmanager
def scripted_cluster(options: DemoOptions) -> Iterator[ScriptedCluster]:
    """Yield a cluster that is yet to start. It outlives the block only with ``--keep``, and not after an error."""
    with contextlib.ExitStack() as stack:
        group = stack.enter_context(ProcessGroup())
        folder: Path = state_folder() if options.keep else group.folder
        stack.enter_context(locked(folder))
        first_port = free_first_port(options.nodes + 1)  # --scale and `demo add` start one more
        demo = DemoCluster(folder, first_port, options.nodes, options.memory)
        demo.claim_folder()
        cluster = ScriptedCluster(group, demo.count, demo.memory, demo=demo, is_kept=options.keep)
        try:
            with contextlib.closing(cluster):
                yield cluster
        except BaseException:
            remove_cluster(folder)
            raise
        if options.keep:
            group.release()
