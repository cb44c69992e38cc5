"""The lock around imports that are made on first use.

A process that is forked during an import inherits the lock of the unfinished module, but not the thread that would
finish it. Its own first use then waits forever. So a fork waits until these imports are complete.
"""

import logging  # noqa: F401 - imports create loggers, so a fork must take our lock first, and hooks run in reverse
import os
import threading
from contextlib import suppress
from typing import Final

IMPORTING: Final = threading.RLock()
"""Hold it around each import inside a function that an application can reach."""


def _before_fork() -> None:
    """A function, because eventlet replaces the lock, and cannot do that in a bound method."""
    IMPORTING.acquire()


def _after_fork() -> None:
    with suppress(RuntimeError):  # uWSGI can run the child's hooks without those before the fork
        IMPORTING.release()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork, after_in_child=_after_fork)
