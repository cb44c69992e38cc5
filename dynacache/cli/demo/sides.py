"""The network partition of the demo cluster: a file in its folder with the ports of each side.

Nothing stands between the processes. Each node, and each command that is given a node, reads the file and does not call
the other sides.
"""

import contextlib
import json
import socket
import threading
import time
import weakref
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from dynacache.client.io.host import Host

SIDES_FILE: Final = "partition.json"
_POLL_S: Final = 0.05


def read_sides(folder: Path) -> list[list[int]]:
    """Return the ports of each side. Without a partition, or with a damaged file, there are no sides."""
    try:
        return [[int(port) for port in side] for side in json.loads((folder / SIDES_FILE).read_bytes())]
    except (OSError, TypeError, ValueError):
        return []


def write_sides(folder: Path, sides: Sequence[Sequence[int]]) -> None:
    """Replace the sides in one step."""
    draft = folder / f"{SIDES_FILE}.new"
    draft.write_text(json.dumps(sides), encoding="utf-8")
    draft.replace(folder / SIDES_FILE)


@attrs.frozen
class Position:
    """Where a process is: on the side of each node with one of these ports."""

    folder: Path
    ports: Collection[int]

    def blocked_ports(self) -> set[int]:
        """Return the ports on the other sides."""
        return {port for side in read_sides(self.folder) if set(side).isdisjoint(self.ports) for port in side}


class SideHost(Host):
    """This machine, for a client that stays on its side."""

    def __init__(self, position: Position) -> None:
        super().__init__(time.monotonic)
        self._position = position
        self._ports: weakref.WeakKeyDictionary[socket.socket, int] = weakref.WeakKeyDictionary()
        self._lock = threading.Lock()

    def dial(self, family: int, address: Any) -> socket.socket:
        """Refuse the other sides, and remember where each socket leads."""
        port = address[1]
        if port in self._position.blocked_ports():
            raise OSError("unreachable until `dynacache demo heal`")
        sock = super().dial(family, address)
        with self._lock:
            self._ports[sock] = port
        return sock

    def disconnect(self, ports: Collection[int]) -> None:
        """Break the open connections to these ports. Their owners close them."""
        with self._lock:
            crossing = [sock for sock, port in self._ports.items() if port in ports]
        for sock in crossing:
            with contextlib.suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def follow_partitions(self) -> None:
        """Keep breaking the connections that a later partition crosses. This never returns."""
        while True:
            time.sleep(_POLL_S)
            self.disconnect(self._position.blocked_ports())
