"""`dynacache demo`, and its commands for a cluster that stays up."""

import contextlib
import functools
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import Annotated, Final, ParamSpec

import attrs
from cyclopts import App, Parameter

from dynacache.cli.demo.cluster import NODES_LIMIT, DemoCluster, end_nodes, names_of, remove_cluster
from dynacache.cli.demo.listing import describe, describe_cluster, describe_partition, introduce, server_advice
from dynacache.cli.demo.node import REDIS_OFFSET, DemoNode
from dynacache.cli.demo.partition import parse_sides, rejoin, split
from dynacache.cli.demo.run import demo
from dynacache.cli.demo.state import locked, state_folder
from dynacache.cli.harness.processes import StartFailed, terminate_as_exit, wait_until
from dynacache.cli.options import Flag, OutputOption, check_minimum, check_ranges
from dynacache.cli.output import Result, escape_controls, print_message, show
from dynacache.common.extensions.loading import slow_build_warning
from dynacache.common.parsing import parse_size

_Arguments = ParamSpec("_Arguments")
_Name = Annotated[str, Parameter(help="Names of nodes, such as n2.")]
_Side = Annotated[str, Parameter(help="The nodes of each side, such as n1,n2.")]
_PAUSE_TIMEOUT_S: Final = 10.0

app = App(name="demo")
app.default(demo)


@Parameter(name="*")
@attrs.frozen
class UpOptions:
    """The options of `dynacache demo up`."""

    nodes: int = 3
    """Number of nodes."""
    port: int = 7400
    """Port of n1. The others follow it. Each node serves HTTP 100 above its port, and the Redis protocol 200 above."""
    memory: str = "256MiB"
    """Memory limit of each node."""
    load: Flag = False
    """Keep sending about 100 requests per second, so that the dashboard has something to show."""

    def __attrs_post_init__(self) -> None:
        parse_size(self.memory, "--memory")
        check_ranges(self, nodes=(1, NODES_LIMIT), port=(1024, 65_536 - REDIS_OFFSET - NODES_LIMIT))


_UP_DEFAULTS: Final = UpOptions()


def _command(function: Callable[_Arguments, None]) -> Callable[_Arguments, int]:
    @functools.wraps(function)
    def run(*arguments: _Arguments.args, **options: _Arguments.kwargs) -> int:
        try:
            with terminate_as_exit():
                function(*arguments, **options)
        except StartFailed as error:
            print_message(f"dynacache demo: {error}")
            return 1
        return 0

    app.command(run, sort_key=len(list(app)))
    return run


@_command
def up(*, options: UpOptions = _UP_DEFAULTS, output: OutputOption = "table") -> None:
    """Start a cluster in the background, and print its addresses once it is ready."""
    if warning := slow_build_warning():
        print(f"dynacache demo: warning: {warning}", file=sys.stderr)
    cluster = DemoCluster(state_folder(), options.port, options.nodes, options.memory)
    with locked(cluster.folder):
        cluster.create(with_load=options.load)
    show(introduce(cluster), output)


@_command
def status(*, output: OutputOption = "table") -> None:
    """Show the state and the addresses of each node, and the sides of a network partition."""
    show(describe_cluster(_cluster()), output)


@_command
def kill(*nodes: _Name) -> None:
    """Crash nodes with SIGKILL."""
    with _running(nodes) as chosen:
        end_nodes(chosen, signal.SIGKILL)
    _report_loss("killed", chosen)


@_command
def stop(*nodes: _Name) -> None:
    """Shut nodes down with SIGTERM, as for a planned restart, and wait until they have exited.

    A node first keeps serving while another one refills from it, for up to 25 s, or for 5 s if another one is down.
    """
    with _running(nodes) as chosen:
        end_nodes(chosen, signal.SIGTERM)
    _report_loss("stopped", chosen)


@_command
def start(*nodes: _Name) -> None:
    """Start the nodes that are down, or those of them that you name, and wait until they serve.

    They are empty, and copy their data from the others.
    """
    with locked(state_folder()):
        cluster = _cluster()
        if nodes:
            chosen = _eligible(cluster.named(nodes), _why_not_down)
        else:
            chosen = [node for node in cluster.nodes if not node.pid()]
        stranded = cluster.start(chosen) if chosen else []
    print(f"started {names_of(chosen)}" if chosen else "no node is down")
    _report_stranded(stranded)


@_command
def restart(*nodes: _Name) -> None:
    """Stop nodes and start them again, one at a time. Each gets its data back before the next one stops."""
    with locked(state_folder()):
        cluster = _cluster()
        chosen = cluster.named(nodes)
        stranded = cluster.restart(chosen)
    print(f"restarted {names_of(chosen)}")
    _report_stranded(stranded)


@_command
def pause(*nodes: _Name) -> None:
    """Freeze nodes with SIGSTOP. Their connections stay open, and they do not answer."""
    with _running(nodes) as chosen:
        for node in chosen:
            node.send(signal.SIGSTOP)
            wait_until(node.is_paused, f"{node.name} did not pause", _PAUSE_TIMEOUT_S)
    _report_loss("paused", chosen)


@_command
def resume(*nodes: _Name) -> None:
    """Let the paused nodes continue, or those of them that you name."""
    with locked(state_folder()):
        cluster = _cluster()
        chosen = _eligible(cluster.named(nodes), _why_not_running) if nodes else cluster.nodes
        paused = [node for node in chosen if node.is_paused()]
        for node in paused:
            node.send(signal.SIGCONT)
    print(f"resumed {names_of(paused)}" if paused else f"not paused: {names_of(chosen)}")


@_command
def partition(*sides: _Side) -> None:
    """Partition the network, so that nodes on different sides cannot reach each other.

    In `dynacache demo partition n1,n2 n3,n4`, each list is one side. The nodes in no list form one more side. A
    command stays on the side of its --server, and so does a Python client with ?demo=true in its URL. The partition
    replaces an earlier one, and lasts until `demo heal`.
    """
    with locked(state_folder()):
        cluster = _cluster()
        split(cluster, parse_sides(cluster, sides))
    show(describe_partition(cluster), "table")


@_command
def heal() -> None:
    """End the network partition, and wait until the nodes have reconnected and delivered their hints."""
    with locked(state_folder()):
        cluster = _cluster()
        was_partitioned = bool(cluster.sides)
        if was_partitioned:
            rejoin(cluster)
    print("healed the network partition" if was_partitioned else "there is no network partition")


@_command
def add(*, output: OutputOption = "table") -> None:
    """Start one more node, and wait until it serves. It then joins the ring, and takes its share of the keys."""
    with locked(state_folder()):
        node = _cluster().add()
    show(describe([node]), output)


@_command
def logs(*nodes: _Name, lines: Annotated[int, Parameter(name=["--lines", "-n"])] = 50) -> None:
    """Print the end of the logs of some nodes, or of all.

    Parameters
    ----------
    lines
        Number of lines for each node.
    """
    check_minimum("--lines", lines, 1)
    cluster = _cluster()
    for node in cluster.named(nodes) if nodes else cluster.nodes:
        print(escape_controls("\n".join([f"==> {node.log} <==", *node.log_lines()[-lines:]])))


@_command
def down() -> None:
    """Stop all nodes and the load, and delete their data and logs."""
    folder = state_folder()
    with locked(folder):
        stopped = remove_cluster(folder)
    print(f"stopped {names_of(stopped)}" if stopped else "no demo node was running")


def _cluster() -> DemoCluster:
    cluster = DemoCluster.find(state_folder())
    if cluster is None:
        raise StartFailed("there is no demo cluster; start one with `dynacache demo up`")
    return cluster


def _report_loss(verb: str, nodes: Sequence[DemoNode]) -> None:
    show(Result({}, text=f"{verb} {names_of(nodes)}", notes=server_advice(_cluster())), "table")


def _report_stranded(nodes: Sequence[DemoNode]) -> None:
    if nodes:
        print(f"{names_of(nodes)} can reach no cluster, and will serve after `dynacache demo heal`")


@contextlib.contextmanager
def _running(names: Sequence[str]) -> Iterator[list[DemoNode]]:
    with locked(state_folder()):
        yield _eligible(_cluster().named(names), _why_not_running)


def _eligible(nodes: Sequence[DemoNode], obstacle_of: Callable[[DemoNode], str]) -> list[DemoNode]:
    """Return the nodes that a command applies to, and report the others. Raises StartFailed if there is none."""
    obstacles = {node: obstacle_of(node) for node in nodes}
    if all(obstacles.values()):
        raise StartFailed(". ".join(obstacles.values()))
    for obstacle in filter(None, obstacles.values()):
        print(f"dynacache demo: {obstacle}", file=sys.stderr)
    return [node for node in nodes if not obstacles[node]]


def _why_not_running(node: DemoNode) -> str:
    return "" if node.pid() else f"{node.name} is down; `dynacache demo start {node.name}` starts it"


def _why_not_down(node: DemoNode) -> str:
    if node.is_paused():
        return f"{node.name} is paused; run `dynacache demo resume {node.name}`"
    return f"{node.name} is already running" if node.pid() else ""
