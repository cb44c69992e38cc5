"""A process of the demo cluster, which can outlive the command that started it.

The process inherits a lock on the file that has its id. The kernel releases that lock when the process exits, so an id
in an unlocked file is never signaled: another program may have it by now.
"""

import contextlib
import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import attrs

from dynacache.cli.harness.processes import StartFailed, child_environment


@attrs.frozen
class DemoProcess:
    """The name and files of a process. It may or may not be running."""

    name: str
    folder: Path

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

    def spawn(self, command: Sequence[str]) -> "subprocess.Popen[bytes]":
        """Start the process in a session of its own."""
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
        return process

    def launch(self, command: Sequence[str]) -> None:
        """Start the process, never to wait for it."""
        self.spawn(command).returncode = 0  # Otherwise Popen warns that the process is still running.

    def check_running(self) -> None:
        """Raise StartFailed, with the last line of its log, if the process has exited."""
        if not self.pid():
            raise StartFailed(f"{self.name} exited: {''.join(self.log_lines()[-1:])}")

    def log_lines(self) -> list[str]:
        """Return its log."""
        with contextlib.suppress(FileNotFoundError):
            return self.log.read_text(encoding="utf-8", errors="replace").splitlines()
        return []


def _process_state(pid: int) -> str:
    with contextlib.suppress(OSError):
        if sys.platform == "linux":  # A container may have no `ps`.
            return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0].decode()
    with contextlib.suppress(OSError, subprocess.CalledProcessError):
        return subprocess.check_output(["ps", "-o", "stat=", "-p", str(pid)], text=True).strip()
    return ""
