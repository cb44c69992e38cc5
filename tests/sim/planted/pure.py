"""Runs a search in a process of the pure Python build, for the bugs that a compiled class does not accept."""

import os
import pickle
import subprocess
import sys
from collections.abc import Callable
from typing import TypeVar

from dynacache.common.extensions.loading import VARIABLE, Mode

_A = TypeVar("_A")
_R = TypeVar("_R")


def call_in_pure_build(function: Callable[[_A], _R], argument: _A) -> _R:
    """Return ``function(argument)`` from a new process. All three must be picklable."""
    done = subprocess.run(
        [sys.executable, "-P", "-m", __name__],
        input=pickle.dumps((function, argument)),
        env=os.environ | {VARIABLE: Mode.OFF.value, "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"the pure Python process failed:\n{done.stderr.decode(errors='replace')}")
    result: _R = pickle.loads(done.stdout)
    return result


def _serve_call() -> None:
    results = sys.stdout.buffer
    sys.stdout = sys.stderr
    function, argument = pickle.load(sys.stdin.buffer)
    pickle.dump(function(argument), results)
    results.flush()


if __name__ == "__main__":
    _serve_call()
