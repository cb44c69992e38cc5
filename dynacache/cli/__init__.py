"""The `dynacache` command. Importing this package is cheap; `main` loads the rest."""

import sys
from collections.abc import Sequence

__all__ = ["main"]


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command; return its exit code."""
    from dynacache.cli.app import run

    return run(sys.argv[1:] if arguments is None else arguments)
