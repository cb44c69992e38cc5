"""Local Redis or Valkey servers to compare with. Persistence is off, so they are measured at their fastest."""

import contextlib
import shutil
import socket
import time
from collections.abc import Iterable

import attrs

from dynacache.cli.bench.load.resp import encode_command
from dynacache.cli.bench.report import log
from dynacache.cli.harness.processes import Child, ProcessGroup, StartFailed, free_ports, wait_until

_REPLICAS = 2
_NOT_INSTALLED = "{0} is not installed (Debian: apt-get install {0})"
_START_TIMEOUT_S = 20.0


@attrs.frozen
class RedisServers:
    """A primary, followed by its replicas."""

    ports: tuple[int, ...]
    children: tuple[Child, ...]
    version: str


class RedisLink:
    """A blocking connection to a local server."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=60.0)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._lines = self._socket.makefile("rb")

    def ask(self, *words: str) -> str:
        """Send a command whose reply is one line or bulk string. A line keeps its type prefix."""
        self._socket.sendall(encode_command(*(word.encode() for word in words)))
        line = self._lines.readline()
        if line.startswith(b"$") and line != b"$-1\r\n":
            line = self._lines.read(int(line[1:]) + 2)
        return line.decode("utf-8", "replace").strip()

    def info(self, name: str) -> str:
        """Return a field of INFO."""
        return dict(line.partition(":")[::2] for line in self.ask("INFO").splitlines()).get(name, "")

    def pipeline(self, commands: Iterable[Iterable[bytes]], lines: int) -> tuple[float, int, bytes]:
        """Send commands whose replies have this many lines. Return the seconds, the bytes sent and the replies."""
        data = b"".join([encode_command(*words) for words in commands])
        replies = b""
        began_s = time.perf_counter()
        self._socket.sendall(data)
        while lines > 0:
            received = self._socket.recv(262_144)
            if not received or b"-" in received:  # only errors have a minus
                raise StartFailed(f"redis-server refused a request: {received[:200]!r}")
            replies += received
            lines -= received.count(b"\n")
        return time.perf_counter() - began_s, len(data), replies

    def close(self) -> None:
        """Close the connection."""
        self._lines.close()
        self._socket.close()


def ask(port: int, *words: str) -> str:
    """Send one command on a new connection. The reply is empty if the server is unreachable."""
    with contextlib.suppress(OSError), contextlib.closing(RedisLink(port)) as link:
        return link.ask(*words)
    return ""


def is_installed(program: str) -> bool:
    """Return whether a program is on the path, and log it if not."""
    if not (path := shutil.which(program)):
        log(f"skipping {program}: it is not installed")
    return bool(path)


def has_redis() -> bool:
    """Return whether redis-server is on the path, and log it if not."""
    return is_installed("redis-server")


def start_server(group: ProcessGroup, port: int, *options: str, program: str = "redis-server") -> Child:
    """Start one server without persistence and wait until it accepts connections. Raises StartFailed."""
    if not shutil.which(program):
        raise StartFailed(_NOT_INSTALLED.format(program))
    folder = group.folder / f"redis-{port}"
    folder.mkdir()
    command = [program, "--port", str(port), "--bind", "127.0.0.1", "--dir", str(folder)]
    child = group.start(folder.name, [*command, "--save", "", "--appendonly", "no", "--daemonize", "no", *options])
    wait_until(lambda: not child.running or ask(port, "PING"), f"{program} did not start", _START_TIMEOUT_S, 0.05)
    if not child.running:
        raise StartFailed(f"{program} did not start: {child.said()}")
    return child


def start_redis(
    group: ProcessGroup, *options: str, replicas: int = _REPLICAS, program: str = "redis-server"
) -> RedisServers:
    """Start a primary with these options, and wait until its replicas are in sync. Raises StartFailed."""
    ports = free_ports(1 + replicas)
    sync_at_once = ("--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "0")
    children = [start_server(group, ports[0], *sync_at_once, *options, program=program)]
    children += [
        start_server(group, port, "--replicaof", "127.0.0.1", str(ports[0]), program=program) for port in ports[1:]
    ]
    with contextlib.closing(RedisLink(ports[0])) as link:
        if replicas:
            wait_until(lambda: _is_in_sync(link, replicas), "the replicas of Redis did not sync", _START_TIMEOUT_S)
        return RedisServers(tuple(ports), tuple(children), link.info("valkey_version") or link.info("redis_version"))


def _is_in_sync(link: RedisLink, replicas: int) -> bool:
    """Write first, because WAIT always succeeds on a connection that has written nothing."""
    if link.ask("INFO", "replication").count("state=online") != replicas:
        return False
    link.ask("SET", "probe", "1")
    link.ask("DEL", "probe")
    return link.ask("WAIT", str(replicas), "500") == f":{replicas}"
