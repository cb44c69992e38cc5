"""The network partition of the demo cluster: a file in its folder with the ports of each side.

Nothing stands between the processes. Each node, each command that is given a node, and each client with ``?demo=true``
reads the file and does not call the other sides.
"""

import contextlib
import json
import os
import socket
import threading
import time
import weakref
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from dynacache.client.io.host import Host
from dynacache.client.settings import Settings

SIDES_FILE: Final = "partition.json"
_POLL_S: Final = 0.05


def state_path() -> Path:
    """Return where the demo's folder is, if it exists."""
    base = Path(os.environ.get("XDG_STATE_HOME", ""))
    if not base.is_absolute():
        base = Path.home() / ".local" / "state"
    return base / "dynacache-demo"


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


class _FollowingHost(SideHost):
    """It breaks the connections that a later partition crosses, for as long as it has any."""

    _follower: threading.Thread | None = None

    def dial(self, family: int, address: Any) -> socket.socket:
        sock = super().dial(family, address)
        with self._lock:
            if self._follower is None or not self._follower.is_alive():  # a fork leaves no thread
                self._follower = threading.Thread(target=self._follow, name="dynacache-demo-side", daemon=True)
                self._follower.start()
        return sock

    def _follow(self) -> None:
        while True:
            time.sleep(_POLL_S)
            self.disconnect(self._position.blocked_ports())
            with self._lock:
                if all(sock.fileno() < 0 for sock in self._ports):
                    self._follower = None
                    return


def on_demo_side(settings: Settings) -> Settings:
    """Return settings whose client stays on the side of its addresses, if they ask for that."""
    if not settings.is_demo:
        return settings
    ports = [port for _, port in settings.addresses]
    return attrs.evolve(settings, host=_FollowingHost(Position(state_path(), ports)))
