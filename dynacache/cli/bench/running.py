"""Where measurements run: in a fresh Python process, in an external tool, or in a sampling thread."""

import contextlib
import pickle
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from typing import Any, TypeVar, cast

from dynacache.cli.harness.processes import StartFailed, child_environment

T = TypeVar("T")

_CHILD = """
import gc, pickle, sys
function, arguments, has_gc = pickle.load(sys.stdin.buffer)
if not has_gc:
    gc.disable()
pickle.dump(function(*arguments), sys.stdout.buffer)
"""
_WORKER = """
import pickle, sys
requests, replies, sys.stdout = sys.stdin.buffer, sys.stdout.buffer, sys.stderr
opened, arguments = pickle.load(requests)
with opened(*arguments) as serve:
    while requests.peek(1):
        pickle.dump(serve(*pickle.load(requests)), replies)
        replies.flush()
"""


def run_isolated(function: Callable[..., T], *arguments: Any, timeout_s: float | None = None, gc: bool = True) -> T:
    """Call a module-level function in a child process, with or without garbage collection. Raises StartFailed.

    A fresh process has no freed memory to reuse and no inherited sockets or collector state, and its CPU time is its
    own. Arguments travel on standard input, which keeps a cluster secret out of the process list.
    """
    call = pickle.dumps((function, arguments, gc))
    return cast("T", pickle.loads(_run("the measurement", [sys.executable, "-P", "-c", _CHILD], call, timeout_s)))


@contextlib.contextmanager
def worker(
    opened: Callable[..., AbstractContextManager[Callable[..., T]]], *arguments: Any
) -> Iterator[Callable[..., T]]:
    """Enter ``opened(*arguments)`` in a child process, and yield a function that calls its value there.

    The child keeps its state between calls, so several can take turns. A call raises StartFailed if the child fails.
    """
    command = [sys.executable, "-P", "-c", _WORKER]
    pipe = subprocess.PIPE
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(command, 0, stdin=pipe, stdout=pipe, stderr=errors, env=child_environment()) as child,
    ):

        def send(*values: Any) -> None:
            assert child.stdin is not None
            child.stdin.write(pickle.dumps(values))

        def call(*values: Any) -> T:
            assert child.stdout is not None
            try:
                send(*values)
                return cast("T", pickle.load(child.stdout))
            except (EOFError, BrokenPipeError):
                code, _ = child.wait(), errors.seek(0)
                raise _failure("the measurement", code, errors.read()) from None

        send(opened, arguments)
        try:
            yield call
        finally:
            child.kill()


def run_tool(*command: object, timeout_s: float) -> str:
    """Run a program and return its output. Raises StartFailed if it fails or times out."""
    return _run(str(command[0]), list(map(str, command)), b"", timeout_s).decode(errors="replace")


def _run(name: str, command: list[str], data: bytes, timeout_s: float | None) -> bytes:
    try:
        child = subprocess.run(
            command, input=data, capture_output=True, check=False, timeout=timeout_s, env=child_environment()
        )
    except subprocess.TimeoutExpired as error:
        raise StartFailed(f"{name} did not finish within {error.timeout:g} s") from error
    if child.returncode:
        raise _failure(name, child.returncode, child.stderr)
    return child.stdout


def _failure(name: str, code: int, errors: bytes) -> StartFailed:
    cause = errors.decode(errors="replace").strip().rpartition("\n")[2]
    return StartFailed(f"{name} failed with exit code {code}: {cause}")


@contextlib.contextmanager
def sampling(sample: Callable[[], object], interval_s: float = 0.1) -> Iterator[None]:
    """Call `sample` at intervals until the block exits. No call is in progress afterwards."""
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(interval_s):
            sample()

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
