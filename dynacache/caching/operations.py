"""The attributes that a cached function gains, such as ``invalidate``.

Each is a real function or method, because ``mock.create_autospec`` drops a function's other attributes.

If no form of its arguments gives a key, ``invalidate`` logs that and acts as ``invalidate_all``. With the decorator's
``key`` it removes nothing, and with ``strict=True`` it raises. With ``ignore="self"``, it removes the results of every
subclass that the process has imported. If another load or an invalidation overtakes ``refresh``, it runs the function
once more.
"""

from collections.abc import Callable
from types import MethodType
from typing import Any, Final

import attrs


class Wrapped(tuple[Any, ...]):
    """The ``instance`` of operations that another decorator has copied to its wrapper. Callers may pass the object."""

    __slots__ = ()


LOST: Final = Wrapped()
"""Their ``instance`` until that wrapper is bound."""


def is_lost(attribute: object) -> bool:
    """Return whether a function's attribute is a copied operation that needs its object."""
    return type(attribute) is MethodType and attribute.__self__ is LOST


def instance_of(method: object) -> object:
    """Return the ``instance`` of the operations of a method or its wrapper, or None if it has none."""
    operation = getattr(method, "invalidate", None)
    return operation.__self__ if type(operation) is MethodType else None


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
