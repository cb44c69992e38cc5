"""Savepoints for a database library that cached functions do not know."""

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, TypeVar

from dynacache.caching.transactions.savepoints.protection import HOOKS

__all__ = ["savepoint_hook"]

Hook = TypeVar(
    "Hook", bound=Callable[[Sequence[Any]], AbstractContextManager[Any] | AbstractAsyncContextManager[Any] | None]
)


def savepoint_hook(hook: Hook) -> Hook:
    """Register a function that is called before each load whose error an old result may hide. Use it as a decorator.

    It gets the arguments of the call, and returns a context manager for a savepoint, or None if no transaction is open.
    The loader runs in that context. If entering or leaving it raises another exception, the call raises too.
    """
    if not callable(hook):
        raise TypeError(f"savepoint_hook: got {type(hook).__name__}, expected a function of a call's arguments")
    HOOKS.append(hook)
    return hook
