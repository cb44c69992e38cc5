"""Linux network namespaces that act as machines on one switch, for network partitions.

A ``Lab`` has a namespace for each machine and one for the switch. ``cut`` moves machines to a second bridge, so that
packets between the two sides are lost without notice. Nothing outside these namespaces changes, and they have no route
to any other network. Their names include the process id, so that two runs do not collide.
"""

import contextlib
import ctypes
import os
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

import attrs

_CLONE_NEWNET = 0x40000000
_NETWORK = "10.77.0"


class NamespacesRefused(Exception):
    """Network namespaces cannot be created on this machine."""


@attrs.define(eq=False)
class Lab:
    """Some machines by name, and the switch between them."""

    prefix: str
    machines: tuple[str, ...]

    def namespace(self, machine: str) -> str:
        """The namespace of a machine (or of the ``switch``)."""
        return f"{self.prefix}-{machine}"

    def address(self, machine: str) -> str:
        """The address of a machine."""
        return f"{_NETWORK}.{self.machines.index(machine) + 1}"

    def inside(self, machine: str, command: Sequence[str]) -> list[str]:
        """The command line that runs something on a machine."""
        return ["ip", "netns", "exec", self.namespace(machine), *command]

    def build(self) -> None:
        """Make everything; raises NamespacesRefused."""
        if shutil.which("ip") is None:
            raise NamespacesRefused("there is no `ip` (Debian: apt-get install iproute2)")
        try:
            self._make()
        except subprocess.CalledProcessError as error:
            raise NamespacesRefused(f"`{' '.join(error.cmd)}`: {error.stderr.strip()}") from error

    def _make(self) -> None:
        switch = self.namespace("switch")
        _ip("netns", "add", switch)
        for bridge in ("one", "two"):
            _ip("-n", switch, "link", "add", bridge, "type", "bridge")
            _ip("-n", switch, "link", "set", bridge, "up")
        for machine in self.machines:
            own = self.namespace(machine)
            _ip("netns", "add", own)
            _ip("-n", switch, "link", "add", machine, "type", "veth", "peer", "name", "eth0", "netns", own)
            _ip("-n", switch, "link", "set", machine, "master", "one", "up")
            _ip("-n", own, "address", "add", f"{self.address(machine)}/24", "dev", "eth0")
            _ip("-n", own, "link", "set", "eth0", "up")
            _ip("-n", own, "link", "set", "lo", "up")

    def cut(self, machines: Sequence[str]) -> None:
        """Separate these machines from all others."""
        self._plug(machines, "two")

    def drop_between(self, source: str, target: str) -> None:
        """Silently lose what one machine sends to another, as a firewall would."""
        nowhere = ("lladdr", "02:00:00:00:00:00", "dev", "eth0")
        _ip("-n", self.namespace(source), "neighbour", "replace", self.address(target), *nowhere)

    def restore_between(self, source: str, target: str) -> None:
        """Undo `drop_between`."""
        _ip("-n", self.namespace(source), "neighbour", "delete", self.address(target), "dev", "eth0")

    def heal(self) -> None:
        """All machines reach each other again."""
        self._plug(self.machines, "one")

    def unbridge(self) -> None:
        """Leave the forwarding to a program in the switch's namespace, where each machine names an interface."""
        for machine in self.machines:
            _ip("-n", self.namespace("switch"), "link", "set", machine, "nomaster")

    def _plug(self, machines: Sequence[str], bridge: str) -> None:
        for machine in machines:
            _ip("-n", self.namespace("switch"), "link", "set", machine, "master", bridge)

    def destroy(self) -> None:
        """Delete every namespace that exists, with its interfaces."""
        if shutil.which("ip") is None:
            return
        for name in (*self.machines, "switch"):
            with contextlib.suppress(subprocess.CalledProcessError):
                _ip("netns", "delete", self.namespace(name))


@contextlib.contextmanager
def lab_of(machines: Sequence[str], name: str = "dynacache") -> Iterator[Lab]:
    """A lab for the length of a block; raises NamespacesRefused."""
    lab = Lab(f"{name}-{os.getpid()}", tuple(machines))
    try:
        lab.build()
        yield lab
    finally:
        lab.destroy()


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True, timeout=30)


def enter(namespace: str) -> None:
    """Move the calling thread into a namespace, with all threads that it starts later; raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    handle = os.open(Path("/run/netns") / namespace, os.O_RDONLY | os.O_CLOEXEC)
    try:
        if libc.setns(handle, _CLONE_NEWNET):
            number = ctypes.get_errno()
            raise OSError(number, f"setns: {os.strerror(number)}")
    finally:
        os.close(handle)
