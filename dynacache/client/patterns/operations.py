"""The attributes that a cached function gains, such as ``invalidate``.

Each is a real function or method, because ``mock.create_autospec`` drops a function's other attributes.
"""

from collections.abc import Callable
from types import MethodType
from typing import Any, Final

import attrs


class _Lost(tuple[Any, ...]):
    __slots__ = ()


LOST: Final = _Lost()
"""The empty ``instance`` of a method's operations once another decorator has copied them to its own wrapper."""


@attrs.frozen
class Operations:
    """The methods of `CachedFunction`. Those with arguments first take a tuple of what a method is bound to."""

    key: Callable[..., Any]
    invalidate: Callable[..., Any]
    refresh: Callable[..., Any]
    many: Callable[..., Any]
    invalidate_all: Callable[[], Any]
    statistics: Callable[[], Any]

    def add_to(self, target: Any, instance: tuple[Any, ...] = ()) -> None:
        """Add them to a cached function. ``instance`` holds what it is bound to, if it is."""
        target.key = MethodType(self.key, instance)
        target.invalidate = MethodType(self.invalidate, instance)
        target.refresh = MethodType(self.refresh, instance)
        target.many = MethodType(self.many, instance)
        target.invalidate_all = self.invalidate_all
        target.statistics = self.statistics
