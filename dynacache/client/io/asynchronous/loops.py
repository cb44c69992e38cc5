"""Tells Trio from asyncio without importing Trio, which is slow. A program that runs it has imported it."""

import sys
from typing import Any


def trio_lowlevel() -> Any:
    """Return the module `trio.lowlevel` if the program has imported it, or else None."""
    return getattr(sys.modules.get("trio"), "lowlevel", None)


def in_trio_run() -> bool:
    """Return whether this thread runs Trio."""
    lowlevel = trio_lowlevel()
    return lowlevel is not None and bool(lowlevel.in_trio_run())
