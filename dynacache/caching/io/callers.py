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


def in_event_loop() -> bool:
    """Return whether this thread is in a task, or in a callback of asyncio."""
    asyncio = sys.modules.get("asyncio")
    return (asyncio is not None and asyncio._get_running_loop() is not None) or current_task() is not None


def current_caller() -> Hashable:
    """Return what identifies the running task, or else the thread, without keeping it alive."""
    return weakref.ref(current_task() or threading.current_thread())
