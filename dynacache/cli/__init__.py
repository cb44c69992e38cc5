"""The `dynacache` command. Importing this package is cheap; `main` loads the rest."""

import io
import os
import signal
import sys
from collections.abc import Sequence

from dynacache.common.systems import system_refusal

__all__ = ["main"]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command; return its exit code."""
    if refusal := system_refusal():
        print(f"dynacache: {refusal}", file=sys.stderr)
        return 1
    if arguments is None and os.getpid() == 1:
        # A container's first process gets only the signals that it handles, and a node sets its handlers much later.
        signal.signal(signal.SIGTERM, lambda number, _: os._exit(128 + number))
    if arguments is None and sys.argv[1:2] == ["serve"]:
        _prepare_server()
    from dynacache.cli.app import run

    return run(sys.argv[1:] if arguments is None else arguments)


def _prepare_server() -> None:
    if sys.stderr is not None:
        # As with `python -u`. Lines that a full disk or pipe has left in a buffer would make Python's exit fail.
        unbuffered = io.FileIO(sys.stderr.fileno(), "w", closefd=False)
        sys.stderr = io.TextIOWrapper(unbuffered, sys.stderr.encoding, sys.stderr.errors, write_through=True)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)  # a reload must not kill a node that is starting or stopping
    from dynacache.common.extensions.loading import ask_for_gil

    ask_for_gil()
