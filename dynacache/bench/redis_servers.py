"""Local Redis servers to compare with. Persistence is off, so Redis is measured at its fastest."""

import contextlib
import shutil
import socket
import time

import attrs

from dynacache.bench.load.resp import encode_command
from dynacache.harness.processes import Child, ProcessGroup, StartFailed, free_ports

__all__ = [
    "NOT_INSTALLED",
    "REPLICAS",
    "RedisLink",
    "RedisServers",
    "is_installed",
    "redis_version",
    "start_redis",
    "start_server",
]

REPLICAS = 2
NOT_INSTALLED = "redis-server is not installed (Debian: apt-get install redis-server)"
_START_TIMEOUT_S = 20.0


@attrs.frozen
class RedisServers:
    """Three servers, the master first."""

    ports: tuple[int, ...]
    children: tuple[Child, ...]
    version: str


class RedisLink:
    """A blocking connection that sends one command and reads one answer of a single line or bulk string."""

    def __init__(self, port: int, timeout_s: float = 5.0) -> None:
        """Connect to loopback; raises OSError."""
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=timeout_s)
        self._lines = self._socket.makefile("rb")

    def ask(self, *words: str) -> str:
        """Send a command, return its answer as text; an error answer comes back with its minus sign."""
        self._socket.sendall(encode_command(*(word.encode() for word in words)))
        line = self._lines.readline()
        if line.startswith(b"$") and line != b"$-1\r\n":
            line = self._lines.read(int(line[1:]) + 2)
        return line.decode("utf-8", "replace").strip()

    def close(self) -> None:
        """Close the connection."""
        self._lines.close()
        self._socket.close()


def is_installed() -> bool:
    """Return whether redis-server is on the path."""
    return shutil.which("redis-server") is not None


def start_server(group: ProcessGroup, port: int, *options: str) -> Child:
    """Start one server without persistence and wait until it accepts connections. Raises StartFailed."""
    if not is_installed():
        raise StartFailed(NOT_INSTALLED)
    folder = group.folder / f"redis-{port}"
    folder.mkdir()
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--dir", str(folder)]
    child = group.start(folder.name, [*command, "--save", "", "--appendonly", "no", "--daemonize", "no", *options])
    deadline = time.monotonic() + _START_TIMEOUT_S
    while child.running and time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            RedisLink(port).close()
            return child
        time.sleep(0.05)
    raise StartFailed(f"redis-server did not start: {child.said()}")


def start_redis(group: ProcessGroup) -> RedisServers:
    """Start a master with two replicas and wait until they are in sync. Raises StartFailed."""
    ports = free_ports(1 + REPLICAS)
    children = [start_server(group, ports[0], "--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "0")]
    children += [start_server(group, port, "--replicaof", "127.0.0.1", str(ports[0])) for port in ports[1:]]
    deadline = time.monotonic() + _START_TIMEOUT_S
    with contextlib.closing(RedisLink(ports[0])) as link:
        while not _reaches_all_replicas(link):
            if time.monotonic() > deadline:
                raise StartFailed(f"the replicas of redis-server on port {ports[0]} did not get in sync")
            time.sleep(0.05)
        return RedisServers(tuple(ports), tuple(children), redis_version(link.ask("INFO", "server")))


def _reaches_all_replicas(link: RedisLink) -> bool:
    """Whether a write gets to every replica. WAIT alone says yes to a connection that has written nothing."""
    if link.ask("INFO", "replication").count("state=online") != REPLICAS:
        return False
    link.ask("SET", "probe", "1")
    link.ask("DEL", "probe")
    return link.ask("WAIT", str(REPLICAS), "500") == f":{REPLICAS}"


def redis_version(report: str) -> str:
    """The version in an INFO report; empty where it names none."""
    for line in report.splitlines():
        if line.startswith("redis_version:"):
            return line.partition(":")[2].strip()
    return ""
