"""One node of the demo cluster."""

import contextlib
import socket
from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from dynacache.cli.demo.process import DemoProcess
from dynacache.cli.harness.processes import dynacache_command
from dynacache.client.io.blocking.client import Client
from dynacache.errors import DynacacheError

HOST: Final = "127.0.0.1"
HTTP_OFFSET: Final = 100
REDIS_OFFSET: Final = 200
_REPORT_TIMEOUT_S: Final = 2.0


@attrs.frozen
class DemoNode(DemoProcess):
    """A node's process and ports."""

    port: int

    @property
    def address(self) -> str:
        """Where clients and other nodes connect."""
        return f"{HOST}:{self.port}"

    @property
    def http_port(self) -> int:
        """The port of the HTTP API and the dashboard."""
        return self.port + HTTP_OFFSET

    @property
    def redis_port(self) -> int:
        """The port of the Redis protocol."""
        return self.port + REDIS_OFFSET

    @property
    def ports(self) -> tuple[int, int, int]:
        """All the ports that it listens on."""
        return self.port, self.http_port, self.redis_port

    def busy_port(self) -> int | None:
        """Return one of its ports that is in use."""
        if not _is_free(self.port, socket.SOCK_DGRAM):
            return self.port
        return next((port for port in self.ports if not _is_free(port, socket.SOCK_STREAM)), None)

    def command(self, options: Sequence[str]) -> list[str]:
        """Return its command line, with further options for `serve`."""
        command = dynacache_command("serve", "--name", self.name, "--host", HOST, "--port", str(self.port))
        command += ["--http-port", str(self.http_port), "--resp-port", str(self.redis_port)]
        return [*command, "--demo-folder", str(self.folder), *options]

    def report(self, topic: str) -> Mapping[str, Any]:
        """Return one of its reports, which is empty if it does not answer."""
        try:
            with Client(self.address, timeout=_REPORT_TIMEOUT_S, lazy=True) as client:
                report: Mapping[str, Any] = client.report(topic, address=self.address)
        except (DynacacheError, OSError):
            return {}
        return report

    def listens(self) -> bool:
        """Return whether it accepts connections on its own port."""
        return _listens(self.port)

    def serves(self) -> bool:
        """Return whether it is ready, and listens on all its ports."""
        return _listens(self.http_port) and _listens(self.redis_port) and bool(self.report("ready").get("ready"))

    def state(self) -> str:
        """Describe it in a word or two."""
        if not self.pid():
            return "down"
        if self.is_paused():
            return "paused"
        report = self.report("ready")
        if not report:
            return "not answering"
        if not report["ready"]:
            return "not ready"
        if report.get("joining"):
            return "joining"
        return "warming" if report["warming_partitions"] else "up"


def _is_free(port: int, kind: socket.SocketKind) -> bool:
    with socket.socket(socket.AF_INET, kind) as probe:
        # The closed connections of an earlier run do not keep a node from listening.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, kind == socket.SOCK_STREAM)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def _listens(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((HOST, port), _REPORT_TIMEOUT_S):
        return True
    return False
