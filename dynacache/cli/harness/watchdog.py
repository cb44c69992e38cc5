"""Kills the children of a process that was itself killed, and removes their folder.

The parent writes the id of each child to a pipe, which the kernel closes when the parent dies. This file runs as a
script, and imports only the standard library so that it starts at once.
"""

import contextlib
import os
import select
import shutil
import signal
import subprocess
import sys
from pathlib import Path

_ID_BYTES = 8
_CHECK_INTERVAL_S = 0.5
"""A child that has exited is forgotten within this time, before another program can get its id."""


class Watchdog:
    """The parent's end. The process starts with the first child."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._process: subprocess.Popen[bytes] | None = None

    def watch(self, pid: int) -> None:
        """Add a child that leads its own process group."""
        if self._process is None:
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", __file__, self._folder],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        assert self._process.stdin is not None
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.write(pid.to_bytes(_ID_BYTES))

    def dismiss(self) -> None:
        """Stop watching, and leave the children and the folder as they are."""
        if self._process is not None:
            with self._process:
                self._process.kill()
                self._process.wait()
            self._process = None


def _orphans(pipe: int) -> list[int]:
    """Wait until the parent has died, and return the process groups that it left."""
    groups: list[int] = []
    while True:
        readable, _, _ = select.select([pipe], [], [], _CHECK_INTERVAL_S)
        groups = [group for group in groups if _send(group, 0)]
        if readable:
            message = os.read(pipe, _ID_BYTES)
            if not message:
                return groups
            groups.append(int.from_bytes(message))


def _send(group: int, number: int) -> bool:
    try:
        os.killpg(group, number)
    except OSError:
        return False
    return True


if __name__ == "__main__":
    for orphan in _orphans(sys.stdin.fileno()):
        _send(orphan, signal.SIGKILL)
    shutil.rmtree(sys.argv[1], ignore_errors=True)
