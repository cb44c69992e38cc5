"""Run a measurement in a fresh Python process.

A fresh process has no freed memory to reuse and no inherited sockets or collector state, and its CPU time is its own.
Arguments travel on standard input, which keeps a cluster secret out of the process list.
"""

import pickle
import subprocess
import sys
from collections.abc import Callable
from typing import Any, TypeVar, cast

from dynacache.harness.processes import StartFailed, child_environment

__all__ = ["run_isolated"]

T = TypeVar("T")
_CHILD = """
import pickle, sys
function, arguments = pickle.load(sys.stdin.buffer)
pickle.dump(function(*arguments), sys.stdout.buffer)
"""


def run_isolated(function: Callable[..., T], *arguments: Any, timeout_s: float | None = None) -> T:
    """Call a module-level function in a child process. Raises StartFailed if it fails or times out."""
    try:
        child = subprocess.run(
            [sys.executable, "-c", _CHILD],
            input=pickle.dumps((function, arguments)),
            capture_output=True,
            check=False,
            timeout=timeout_s,
            env=child_environment(),
        )
    except subprocess.TimeoutExpired as error:
        raise StartFailed(f"the measurement did not finish within {error.timeout:g} s") from error
    if child.returncode:
        cause = child.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise StartFailed(f"the measurement failed with exit code {child.returncode}: {cause}")
    return cast("T", pickle.loads(child.stdout))
