"""Three hosts that run server programs, on loopback or in network namespaces."""

import signal
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final, Protocol

from dynacache.cli.harness.network_lab import Lab
from dynacache.cli.harness.processes import Child, ProcessGroup, StartFailed, wait_until

HOSTS: Final = ("host1", "host2", "host3")
FAILING: Final = HOSTS[0]
"""The host that faults hit. It starts with Sentinel's primary."""
HEALTHY: Final = HOSTS[1:]
PORT_COUNT: Final = 4 * len(HOSTS)
"""The most ports that one system needs."""
_PATIENCE_S: Final = 90.0


class Hosts:
    """Starts, stops and signals all programs of a host together."""

    def __init__(self, group: ProcessGroup, lab: Lab | None, ports: Iterable[int]) -> None:
        self.folder = group.folder
        self.ports = iter(ports)
        self._lab = lab
        self._group = group
        self._commands: dict[str, list[Sequence[str]]] = {host: [] for host in HOSTS}
        self._children: dict[str, list[Child]] = {}

    @property
    def lab(self) -> Lab:
        """The network, which exists only for network faults."""
        assert self._lab is not None
        return self._lab

    def address(self, host: str) -> str:
        """Return a host's IP address."""
        return self._lab.address(host) if self._lab else "127.0.0.1"

    def install(self, host: str, command: Sequence[str]) -> None:
        """Run a command whenever the host starts."""
        self._commands[host].append(self._lab.inside(host, command) if self._lab else command)

    def start(self, host: str) -> None:
        """Start the host's programs."""
        self._children[host] = [self._group.start(host, command) for command in self._commands[host]]

    def check_running(self) -> None:
        """Raise StartFailed if a program has exited."""
        for host, children in self._children.items():
            for child in children:
                if not child.running:
                    raise StartFailed(f"a server on {host} has exited: {' '.join(child.said().split())}")

    def send(self, host: str, number: signal.Signals) -> None:
        """Send a signal to the host's programs."""
        for child in self._children[host]:
            child.process.send_signal(number)

    def stop(self, host: str, number: signal.Signals) -> None:
        """Send a signal, and wait until the programs have exited."""
        self.send(host, number)
        wait_for(lambda: not any(child.running for child in self._children[host]), f"{host} did not stop")


def wait_for(condition: Callable[[], object], failure: str) -> None:
    """Poll a condition. Raises StartFailed if it takes too long."""
    wait_until(condition, failure, _PATIENCE_S, interval_s=0.2)


class System(Protocol):
    """A replicated cache on the hosts. Creating it installs its programs."""

    def form(self) -> None:
        """Connect the servers after their first start."""

    def is_whole(self) -> bool:
        """Return whether the system could lose another host."""

    def prepare_stop(self, host: str) -> None:
        """Do what an operator must do before a planned stop."""

    def clients(self) -> Mapping[str, Any]:
        """Open clients, by the name of their row."""
