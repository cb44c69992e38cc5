"""The folder in which the demo cluster keeps its ports, process ids and logs."""

import contextlib
import fcntl
import os
import stat
import sys
from collections.abc import Iterator
from pathlib import Path

from dynacache.cli.harness.processes import StartFailed
from dynacache.client.io.demo_sides import state_path


def state_folder() -> Path:
    """Return the folder, and create it if needed. Raises StartFailed if another user could write to it."""
    folder = state_path()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    found = folder.lstat()
    is_own = stat.S_ISDIR(found.st_mode) and found.st_uid == os.geteuid()
    if not is_own or found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise StartFailed(f"{folder} must be a folder that only you can write to; remove it, or set XDG_STATE_HOME")
    return folder


@contextlib.contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Wait until no other command changes the cluster, and keep them out during the block."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print("dynacache demo: waiting for another demo command to finish", file=sys.stderr)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)
