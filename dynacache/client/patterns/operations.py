"""The attributes that a cached function gains, such as ``invalidate``.

Each is a real function or method, because ``mock.create_autospec`` drops a function's other attributes.
"""

import functools
import inspect
import sys
from collections.abc import Callable
from types import MethodType
from typing import Any

import attrs


@attrs.frozen
class Operations:
    """The methods of `CachedFunction`. Those with arguments first take a tuple of what a method is bound to."""

    key: Callable[..., Any]
    invalidate: Callable[..., Any]
    refresh: Callable[..., Any]
    many: Callable[..., Any]
    invalidate_all: Callable[[], Any]
    statistics: Callable[[], Any]

    def add_to(self, target: Any, *instance: object) -> None:
        """Add them to a cached function, which may be bound to an instance."""
        target.key = MethodType(self.key, instance)
        target.invalidate = MethodType(self.invalidate, instance)
        target.refresh = MethodType(self.refresh, instance)
        target.many = MethodType(self.many, instance)
        target.invalidate_all = self.invalidate_all
        target.statistics = self.statistics


def awaited(operation: Callable[..., Any]) -> Callable[..., Any]:
    """Mark an operation that returns a coroutine, so that mocks and frameworks know to await it.

    An ``async def`` would read its arguments only when it is awaited, and they may have changed by then.
    """

    @functools.wraps(operation)
    def marked(*args: Any, **kwargs: Any) -> Any:
        return operation(*args, **kwargs)

    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(marked)
    else:
        from asyncio import coroutines  # only a program with async functions pays for it

        vars(marked)["_is_coroutine"] = vars(coroutines)["_is_coroutine"]
    return marked
