"""Which thread or task is running. Unlike a context variable, this is not inherited."""

import contextlib
import sys
import threading
import weakref
from collections.abc import Hashable


def current_task() -> object | None:
    """Return the running task of asyncio or Trio, if there is one. Neither is imported."""
    for name in ("asyncio", "trio.lowlevel"):
        with contextlib.suppress(KeyError, AttributeError, RuntimeError):
            task: object | None = sys.modules[name].current_task()
            if task is not None:
                return task
    return None


def current_caller() -> Hashable:
    """Return what identifies the running task, or else the thread, without keeping it alive."""
    return weakref.ref(current_task() or threading.current_thread())
