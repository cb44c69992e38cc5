"""Child processes that never outlive their ``with`` block, and free ports for them.

Children run in their own session, so Ctrl-C reaches only the parent, which stops them in order. If the parent is
killed, a watchdog ends them. Ports lie below the ephemeral range; otherwise an outgoing connection could take the port
of a node that is restarting.
"""

import contextlib
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from types import TracebackType

import attrs

from dynacache.cli.harness.watchdog import Watchdog
from dynacache.common.extensions.loading import VARIABLE

PORTS = range(20_000, 32_000)
"""Where `free_ports` looks."""
_ATTEMPTS_LIMIT = 2_000
_LOG_TAIL_BYTES = 2_000
_recent_ports: deque[int] = deque(maxlen=64)
"""The latest results of `free_ports`. They still look free until their servers have started."""


class StartFailed(Exception):
    """A child process exited or did not become ready."""


@attrs.define(eq=False)
class Child:
    """A child process and its log file."""

    name: str
    process: "subprocess.Popen[bytes]"
    log: Path

    @property
    def pid(self) -> int:
        """The process id."""
        return self.process.pid

    @property
    def running(self) -> bool:
        """Whether the process is running."""
        return self.process.poll() is None

    def kill(self) -> None:
        """Send SIGKILL and wait until the process exits."""
        self.process.kill()
        self.process.wait()

    def said(self) -> str:
        """Return the end of the log."""
        with contextlib.suppress(OSError), self.log.open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_TAIL_BYTES))
            return log.read().decode("utf-8", "replace").strip()
        return ""


class ProcessGroup:
    """Child processes that are stopped when the ``with`` block exits."""

    def __init__(self, stop_timeout_s: float = 5.0) -> None:
        """Children still running `stop_timeout_s` after SIGTERM are killed."""
        self.folder = Path(tempfile.mkdtemp(prefix="dynacache-"))
        self.children: list[Child] = []
        self._stop_timeout_s = stop_timeout_s
        self._released = False
        self._watchdog = Watchdog(self.folder)

    def start(self, name: str, command: Sequence[str]) -> Child:
        """Start a child. A name can be reused once its process has exited. Raises StartFailed."""
        log = self.folder / f"{name.replace(':', '_').replace('/', '_')}.log"
        try:
            with log.open("ab") as sink:
                process = subprocess.Popen(
                    command,
                    stdin=subprocess.DEVNULL,
                    stdout=sink,
                    stderr=subprocess.STDOUT,
                    start_new_session=True,
                    cwd=self.folder,
                    env=child_environment(),
                )
        except OSError as error:
            raise StartFailed(f"cannot start {name}: {error}") from error
        return self.adopt(Child(name, process, log))

    def adopt(self, child: Child) -> Child:
        """Add a child that was started elsewhere, in a session of its own, and return it."""
        self.children = [other for other in self.children if other.running] + [child]
        self._watchdog.watch(child.pid)
        return child

    def release(self) -> None:
        """Keep the children running after the block exits."""
        self._released = True

    def stop(self) -> None:
        """Send SIGTERM to every child, then SIGKILL to those still running at the deadline."""
        alive = [child for child in self.children if child.running]
        for child in alive:
            child.process.terminate()
        deadline = time.monotonic() + self._stop_timeout_s
        for child in alive:
            try:
                child.process.wait(max(0.0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                child.kill()
        self.children.clear()

    def __enter__(self) -> "ProcessGroup":
        """Return the group."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop the children, unless released, and remove the folder."""
        if self._released and error is None:
            self.children.clear()
        try:
            self.stop()
        finally:
            for child in self.children:
                child.process.kill()
            self._watchdog.dismiss()
            shutil.rmtree(self.folder, ignore_errors=True)


def wait_until(is_done: Callable[[], object], failure: str, timeout_s: float, interval_s: float = 0.1) -> float:
    """Poll a condition, and return the seconds until it held. Raises StartFailed at the timeout."""
    began_s = time.monotonic()
    while not is_done():
        if time.monotonic() - began_s > timeout_s:
            raise StartFailed(f"{failure} within {timeout_s:g} s")
        time.sleep(interval_s)
    return time.monotonic() - began_s


def dynacache_command(*arguments: str, source: Path | None = None) -> list[str]:
    """Return a ``dynacache`` command line. `source` is a folder with another copy of the package to run."""
    python = [sys.executable] if source is None else ["env", f"PYTHONPATH={source}", sys.executable, "-P"]
    return [*python, "-m", "dynacache", *arguments]


def child_environment() -> dict[str, str]:
    """Return this process's environment and import path, without the variables that configure a node."""
    kept = {name: value for name, value in os.environ.items() if name == VARIABLE or not name.startswith("DYNACACHE_")}
    kept["PYTHONPATH"] = os.pathsep.join(path or os.getcwd() for path in sys.path)
    return kept


def free_ports(count: int, source: random.Random | None = None) -> list[int]:
    """Return `count` different ports of the loopback address that were free a moment ago, for TCP and UDP.

    Raises StartFailed if there are too few.
    """
    source = source or random.Random()
    found: list[int] = []
    for _ in range(_ATTEMPTS_LIMIT):
        if len(found) == count:
            _recent_ports.extend(found)
            return found
        port = source.randrange(PORTS.start, PORTS.stop, PORTS.step)
        if port not in found and port not in _recent_ports and _bindable(port):
            found.append(port)
    raise StartFailed(f"found {len(found)} free ports between {PORTS.start} and {PORTS.stop}, needed {count}")


def _bindable(port: int) -> bool:
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                return False
    return True


@contextlib.contextmanager
def terminate_as_exit() -> Iterator[None]:
    """Within the block SIGTERM and SIGHUP raise SystemExit, so that ``with`` blocks stop their children first."""

    def leave(number: int, _: object) -> None:
        raise SystemExit(128 + number)

    before = {each: signal.signal(each, leave) for each in (signal.SIGTERM, signal.SIGHUP)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
