"""A cluster of ``python -m dynacache serve`` processes on loopback."""

import contextlib
import itertools
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import attrs

from dynacache.cli.harness.processes import Child, ProcessGroup, StartFailed, dynacache_command, free_ports, wait_until
from dynacache.client.io.blocking.client import Client
from dynacache.common.parsing import format_address
from dynacache.errors import DynacacheError

NO_STOP_WAIT = ("--set", "network.stop_wait_s=0")
"""For nodes whose data ends with the run. Beside one that is down or refills, they would put off their stop."""
_HOST = "127.0.0.1"
_START_TIMEOUT_S = 120.0
"""A process needs about two CPU seconds to import its modules, and all nodes share the cores with other programs."""
_AGREEMENT_TIMEOUT_S = 30.0
_STOP_TIMEOUT_S = 60.0
_REPORT_TIMEOUT_S = 1.0


@attrs.define(eq=False)
class LocalCluster:
    """The nodes of one cluster, by position."""

    group: ProcessGroup
    count: int
    memory: str = "256MiB"
    settings: Sequence[str] = ()
    """``section.option=value``, for every node. ``{port}`` stands for the node's port."""
    http: bool = False
    """Whether the first node serves HTTP, on `http_port`."""
    resp: bool = False
    """Whether every node serves the Redis protocol, on its port in `resp_ports`."""
    resp_ports: list[int] = attrs.field(init=False)
    client: Mapping[str, Any] = attrs.field(factory=dict, repr=False)
    """Arguments for its clients, such as ``secret``."""
    port_options: Sequence[str] = attrs.field(default=(), kw_only=True)
    """Options such as ``resp.cluster_port``, for which each node gets a free port in `option_ports`."""
    option_ports: dict[str, list[int]] = attrs.field(init=False)
    http_port: int = attrs.field(init=False)
    ports: list[int] = attrs.field(init=False)
    children: list[Child] = attrs.field(factory=list, init=False)
    _client: Client | None = attrs.field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        """Choose the ports."""
        kinds = 2 + len(self.port_options)
        self.http_port, *ports = free_ports(kinds * self.count + 1)
        self.ports, self.resp_ports, *others = (ports[kind::kinds] for kind in range(kinds))
        self.option_ports = dict(zip(self.port_options, others, strict=True))

    def _port_lists(self) -> list[list[int]]:
        """Return each list that has a port for every node."""
        return [self.ports, self.resp_ports, *self.option_ports.values()]

    @property
    def addresses(self) -> tuple[str, ...]:
        """host:port of each node."""
        return tuple(format_address(_HOST, port) for port in self.ports)

    @property
    def url(self) -> str:
        """The URL of the first node's HTTP server."""
        return f"http://{format_address(_HOST, self.http_port)}/"

    def start(self) -> None:
        """Start all nodes as founders; raises StartFailed."""
        for position in range(self.count):
            others = [address for at, address in enumerate(self.addresses) if at != position]
            self.children.append(self._start(position, ["--founders", str(self.count)], others))

    def _start(self, position: int, options: Sequence[str], seeds: Sequence[str]) -> Child:
        port = str(self.ports[position])
        command = dynacache_command("serve", "--host", _HOST, "--port", port)
        command += [*options, "--memory", self.memory, *NO_STOP_WAIT]
        command += ["--http-port", str(self.http_port)] if self.http and position == 0 else []
        command += ["--resp-port", str(self.resp_ports[position])] if self.resp else []
        command += [word for setting in self.settings for word in ("--set", setting.replace("{port}", port))]
        for option, ports in self.option_ports.items():
            command += ["--set", f"{option}={ports[position]}"]
        command += [word for seed in seeds for word in ("--seed", seed)]
        return self.group.start(f"node-{port}", command)

    def kill(self, position: int) -> None:
        """SIGKILL one node."""
        self.children[position].kill()

    def restart(self, position: int) -> None:
        """Restart a node that has exited, with one other node as its seed."""
        seed = self.addresses[(position + 1) % self.count]
        self.children[position] = self._start(position, [], [seed])

    def terminate(self, position: int, timeout_s: float = _STOP_TIMEOUT_S) -> int:
        """SIGTERM one node and return its exit code. Raises subprocess.TimeoutExpired."""
        process = self.children[position].process
        process.terminate()
        return process.wait(timeout_s)

    def add(self) -> int:
        """Start one more node, which joins by itself; return its position. Raises StartFailed."""
        seeds = self.addresses
        self._add_ports()
        self.count += 1
        position = self.count - 1
        self.children.append(self._start(position, ["--set", "cluster.join=true"], seeds))
        return position

    def _add_ports(self) -> None:
        for ports in self._port_lists():
            ports.append(self._unused_port())

    def _unused_port(self) -> int:
        used = [self.http_port, *itertools.chain(*self._port_lists())]
        return next(port for port in free_ports(len(used) + 1) if port not in used)

    def forget(self, position: int) -> None:
        """Forget a node that has left the cluster."""
        del self.children[position]
        for ports in self._port_lists():
            del ports[position]
        self.count -= 1

    def order(self, position: int, command: str, **arguments: Any) -> Mapping[str, Any]:
        """Send an admin command to one node."""
        result: Mapping[str, Any] = self._opened().command(command, arguments, address=self.addresses[position])
        return result

    def connect(self, timeout_s: float = 5.0) -> Client:
        """Open a client. The caller closes it."""
        return Client(self.addresses, timeout=timeout_s, **self.client)

    def _opened(self) -> Client:
        if self._client is None:
            self._client = self.connect(_REPORT_TIMEOUT_S)
        return self._client

    def report(self, position: int, topic: str) -> Mapping[str, Any]:
        """Return a report of one node, such as ``status``. It is empty if the node does not reply."""
        try:
            report: Mapping[str, Any] = self._opened().report(topic, address=self.addresses[position])
        except (DynacacheError, OSError):
            return {}
        return report

    def wait_until_agreed(self, timeout_s: float = _AGREEMENT_TIMEOUT_S) -> float:
        """Wait until all nodes agree; return the seconds that took. Raises StartFailed, with each node's view.

        The timeout begins when the last process has started, which its first log line shows.
        """
        reports: list[Mapping[str, Any]] = []

        def have_started() -> bool:
            self.check_running()
            return all(child.said() for child in self.children)

        def is_agreed() -> bool:
            self.check_running()
            reports[:] = [self.report(position, "status") for position in range(self.count)]
            return agreed(reports, self.count)

        start_s = wait_until(have_started, f"the {self.count} nodes did not start", _START_TIMEOUT_S)
        try:
            return start_s + wait_until(is_agreed, f"the {self.count} nodes did not agree on their members", timeout_s)
        except StartFailed as error:
            self.check_running()
            views = [_view(child, report) for child, report in zip(self.children, reports, strict=True)]
            raise StartFailed("\n".join([str(error), *views])) from None

    def check_running(self) -> None:
        """Raise StartFailed, with the end of its log, if a node has exited."""
        for child in self.children:
            if not child.running:
                raise StartFailed(f"{child.name} exited with code {child.process.returncode}: {child.said()}")

    def close(self) -> None:
        """Close the client used for reports. The process group stops the nodes."""
        if self._client is not None:
            with contextlib.suppress(DynacacheError, OSError):
                self._client.close()
            self._client = None


def agreed(reports: Sequence[Mapping[str, Any]], count: int) -> bool:
    """Whether all reports show the same cluster, with `count` members that are alive and connected."""
    seen = set()
    for report in reports:
        members = report.get("members", ())
        if not report.get("ready") or len(members) != count:
            return False
        if not all(member["state"] == "alive" and member["linked"] for member in members):
            return False
        seen.add((report["cluster"], tuple(sorted((member["node"], member["place"]) for member in members))))
    return len(seen) == 1


def _view(child: Child, report: Mapping[str, Any]) -> str:
    """Describe how a node sees the cluster, from its status report."""
    if not report:
        last_line = child.said().rpartition("\n")[2]
        return f"{child.name} does not answer; it last logged: {last_line}"
    readiness = "ready" if report["ready"] else f"not ready ({report['reason']})"
    members = ", ".join(map(_member_view, report["members"]))
    return f"{child.name} is {readiness} in cluster {report['cluster']}, and sees {members}"


def _member_view(member: Mapping[str, Any]) -> str:
    link = "" if member["linked"] else ", no link"
    return f"{member['node']} ({member['state']}, {member['place']}{link})"


@contextlib.contextmanager
def running_cluster(
    count: int,
    memory: str,
    settings: Sequence[str] = (),
    http: bool = False,
    resp: bool = False,
    client: Mapping[str, Any] | None = None,
) -> Iterator[LocalCluster]:
    """Start a cluster, wait until it is ready, and stop it when the block exits. Raises StartFailed."""
    with (
        ProcessGroup() as group,
        contextlib.closing(LocalCluster(group, count, memory, settings, http, resp, client=client or {})) as cluster,
    ):
        cluster.start()
        cluster.wait_until_agreed()
        yield cluster
