"""One node of `dynacache demo up`: a process that outlives the command that started it.

The process inherits a lock on the file that has its id. The kernel releases that lock when the process exits, so an id
in an unlocked file is never signaled: another program may have it by now.
"""

import contextlib
import fcntl
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from dynacache.client.io.blocking.client import Client
from dynacache.errors import DynacacheError
from dynacache.harness.processes import StartFailed, child_environment, dynacache_command

HOST: Final = "127.0.0.1"
HTTP_OFFSET: Final = 100
REDIS_OFFSET: Final = 200
_REPORT_TIMEOUT_S: Final = 2.0


@attrs.frozen
class DemoNode:
    """A node's name, ports and files. It may or may not be running."""

    name: str
    port: int
    folder: Path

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
    def log(self) -> Path:
        """The output of all its runs."""
        return self.folder / f"{self.name}.log"

    @property
    def _pid_file(self) -> Path:
        return self.folder / f"{self.name}.pid"

    def pid(self) -> int | None:
        """Return the id of its process, if that is running or paused."""
        with contextlib.suppress(FileNotFoundError, ValueError), self._pid_file.open("rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return int(file.read())
        return None

    def is_paused(self) -> bool:
        """Ask the system whether a signal has stopped the process."""
        pid = self.pid()
        return pid is not None and _process_state(pid).startswith("T")

    def send(self, number: signal.Signals) -> None:
        """Signal the process, if there is one."""
        if pid := self.pid():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def busy_port(self) -> int | None:
        """Return one of its ports that is in use."""
        if not _is_free(self.port, socket.SOCK_DGRAM):
            return self.port
        ports = (self.port, self.http_port, self.redis_port)
        return next((port for port in ports if not _is_free(port, socket.SOCK_STREAM)), None)

    def launch(self, options: Sequence[str]) -> None:
        """Start the process in a session of its own, with further options for `serve`."""
        command = dynacache_command("serve", "--name", self.name, "--host", HOST, "--port", str(self.port))
        command += ["--http-port", str(self.http_port), "--resp-port", str(self.redis_port), *options]
        with self._pid_file.open("w", encoding="ascii") as pid_file, self.log.open("ab") as log:
            fcntl.flock(pid_file, fcntl.LOCK_EX)
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                pass_fds=[pid_file.fileno()],
                start_new_session=True,
                cwd=self.folder,
                env=child_environment(),
            )
            pid_file.write(str(process.pid))
        process.returncode = 0  # Otherwise Popen warns that the process is still running.

    def check_running(self) -> None:
        """Raise StartFailed, with the last line of its log, if the process has exited."""
        if not self.pid():
            raise StartFailed(f"{self.name} exited: {''.join(self.log_lines()[-1:])}")

    def log_lines(self) -> list[str]:
        """Return its log."""
        with contextlib.suppress(FileNotFoundError):
            return self.log.read_text(encoding="utf-8", errors="replace").splitlines()
        return []

    def report(self, topic: str) -> Mapping[str, Any]:
        """Return one of its reports, which is empty if it does not answer."""
        try:
            with Client(self.address, timeout=_REPORT_TIMEOUT_S, lazy=True) as client:
                report: Mapping[str, Any] = client.report(topic, address=self.address)
        except (DynacacheError, OSError):
            return {}
        return report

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


def _process_state(pid: int) -> str:
    with contextlib.suppress(OSError):
        if sys.platform == "linux":  # A container may have no `ps`.
            return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0].decode()
    with contextlib.suppress(OSError, subprocess.CalledProcessError):
        return subprocess.check_output(["ps", "-o", "stat=", "-p", str(pid)], text=True).strip()
    return ""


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
