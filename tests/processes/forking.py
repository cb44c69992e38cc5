"""Starts nodes by forking a process that has imported them already. Imports are most of what a short test costs.

A forked node runs the same ``main`` as ``python -m dynacache``, and is a child of the test's process like any other.
For that, the template forks twice, and the test's process adopts the orphan, which only Linux offers.
"""

import atexit
import contextlib
import ctypes
import functools
import gc
import json
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_PR_SET_CHILD_SUBREAPER = 36
_lock = threading.Lock()


def _interpreter_settings():
    """The variables that act before ``main``, so that a fork cannot obey them."""
    settings = {name: value for name, value in os.environ.items() if name.startswith(("PYTHON", "LD_"))}
    build = os.environ.get("DYNACACHE_COMPILED") or "1"
    return settings, build


_USUAL_SETTINGS = _interpreter_settings()


def can_fork():
    return sys.platform == "linux" and _interpreter_settings() == _USUAL_SETTINGS


def fork_node(arguments, log_path):
    """Run a ``dynacache`` command with its output in a new file."""
    log_path.write_bytes(b"")
    request = {"arguments": list(map(str, arguments)), "log": str(log_path), "environment": dict(os.environ)}
    with _lock:
        template = _template()
        with _adopting_orphans():
            print(json.dumps(request), file=template.stdin, flush=True)
            return Fork(int(template.stdout.readline()))


class Fork:
    """The part of ``subprocess.Popen`` that waits for a child and sends it signals."""

    def __init__(self, pid):
        self.pid = pid
        self.returncode = None
        self._reaping = threading.Lock()

    def poll(self):
        with self._reaping:
            if self.returncode is None:
                pid, status = os.waitpid(self.pid, os.WNOHANG)
                if pid:
                    self.returncode = os.waitstatus_to_exitcode(status)
        return self.returncode

    def wait(self, timeout=None):
        began_s = time.monotonic()
        while self.poll() is None:
            if timeout is not None and time.monotonic() - began_s > timeout:
                raise subprocess.TimeoutExpired("dynacache serve", timeout)
            time.sleep(0.005)
        return self.returncode

    def send_signal(self, number):
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)


@contextlib.contextmanager
def _adopting_orphans():
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_CHILD_SUBREAPER) failed")
    try:
        yield
    finally:
        libc.prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


@functools.cache
def _template():
    """Start the template, which exits when its input closes."""
    command = [sys.executable, "-m", __name__]
    template = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=ROOT, text=True)
    atexit.register(_stop, template)
    assert template.stdout.readline() == "ready\n", "the template process could not import the node"
    return template


def _stop(template):
    with template:
        template.kill()  # A test's own fork may still hold its input open.


def _fork_for_each_request():
    """Return the request in each new node. The template itself exits."""
    for line in sys.stdin:
        pid_reader, pid_writer = os.pipe()
        if not (parent := os.fork()):
            if node := os.fork():
                os.write(pid_writer, b"%d\n" % node)
                os._exit(0)
            os.close(pid_reader)
            os.close(pid_writer)
            return json.loads(line)
        os.close(pid_writer)
        os.waitpid(parent, 0)  # Only now is the node an orphan.
        os.write(sys.stdout.fileno(), os.read(pid_reader, 100))
        os.close(pid_reader)
    sys.exit()


def _run_template():
    import dynacache.cli.app
    import dynacache.cli.node
    import dynacache.server.gateway.http.service
    import dynacache.server.gateway.resp.service

    gc.collect()
    os.write(sys.stdout.fileno(), b"ready\n")
    request = _fork_for_each_request()
    with open(os.devnull) as nothing, open(request["log"], "ab") as log:
        for file, stream in ((nothing, sys.stdin), (log, sys.stdout), (log, sys.stderr)):
            os.dup2(file.fileno(), stream.fileno())
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv = ["dynacache", *request["arguments"]]
    sys.exit(dynacache.cli.main())


if __name__ == "__main__":
    _run_template()
