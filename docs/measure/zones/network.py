"""Three network namespaces that act as zones. Traffic within one is not delayed."""

import contextlib
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

import attrs

from dynacache.cli.harness.network_lab import Lab, enter, lab_of
from dynacache.cli.harness.processes import Child, ProcessGroup, StartFailed, wait_until

T = TypeVar("T")

ZONES = ("zone1", "zone2", "zone3")
ROUND_TRIP_MS = 1
_START_TIMEOUT_S = 30.0


@attrs.frozen
class Network:
    """The zones, and the process that carries all traffic between them."""

    lab: Lab
    switch: Child

    def bytes_between_zones(self) -> int:
        """Return the bytes that the zones have sent to each other so far, with their headers."""
        lines = Path(f"/proc/{self.switch.pid}/net/dev").read_text().splitlines()
        interfaces = (line.partition(":") for line in lines)
        return sum(int(counters.split()[0]) for name, _, counters in interfaces if name.strip() in ZONES)

    def call_inside(self, function: Callable[[], T]) -> T:
        """Call a function in the first zone. This thread stays where it is."""
        with ThreadPoolExecutor(1, initializer=enter, initargs=(self.lab.namespace(ZONES[0]),)) as thread:
            return thread.submit(function).result()


@contextlib.contextmanager
def zone_network() -> Iterator[Network]:
    """Create the zones for the length of a block. Raises NamespacesRefused or StartFailed."""
    with lab_of(ZONES, "zones") as lab, ProcessGroup() as group:
        lab.unbridge()
        command = [sys.executable, "-m", "docs.measure.zones.switch", str(ROUND_TRIP_MS / 2000), *ZONES]
        switch = group.start("switch", lab.inside("switch", command))

        def is_forwarding() -> bool:
            check_running(group)
            return switch.said() == "forwarding"

        wait_until(is_forwarding, "the switch did not start", _START_TIMEOUT_S)
        yield Network(lab, switch)


def check_running(group: ProcessGroup) -> None:
    """Raise StartFailed if a process has exited."""
    for child in group.children:
        if not child.running:
            raise StartFailed(f"{child.name} has exited: {child.said()}")
