"""Makes a cached function in a class body bind like a method, together with its ``invalidate`` and ``key``."""

import functools
import inspect
import sys
from collections.abc import Callable
from types import FunctionType
from typing import Any

from dynacache.client.patterns.annotations import signature_of
from dynacache.client.patterns.keys.call_keys import KeyMaker


def as_method(wrapper: Any, equip: Callable[..., Any], keys: KeyMaker) -> Any:
    """Return a cached function as a method of its class.

    ``equip(bound, instance)`` adds the operations to a bound method.
    """
    method: Any = functools.update_wrapper(_Method(wrapper), wrapper)
    method._equip = equip
    method._keys = keys
    needs_binder = sys.version_info >= (3, 13) and "self" not in signature_of(wrapper).parameters
    frame = inspect.currentframe() if needs_binder else None
    while frame is not None:
        if frame.f_code.co_qualname == keys.owner and not frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # a class body
            frame.f_locals["__dynacache_class_methods__"] = _ClassMethodBinder()
            break
        frame = frame.f_back
    return method


class _Method(functools.partial[Any]):
    __module__ = "functools"  # Pydantic takes any other descriptor in a model for a field without a type
    _equip: Callable[..., Any]
    _keys: KeyMaker

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """Pass for a function. Django copies only those from a QuerySet to its manager."""
        return FunctionType

    def __getattr__(self, name: str) -> Any:
        return getattr(self.func, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            self._keys.find_owner(owner)
            return self
        return _BoundMethod(self, instance)


class _BoundMethod(functools.partial[Any]):
    """Can be compared, pickled and weakly referenced like a real bound method, which cannot have its own attributes."""

    __func__: _Method
    __self__: object

    def __new__(cls, method: _Method, instance: object) -> Any:
        wrapper: Any = method.func
        bound: Any = super().__new__(cls, wrapper, instance)
        vars(bound).update(vars(method))  # the name, and marks such as Django's ``alters_data``
        bound.__func__ = method
        bound.__self__ = instance
        bound.__wrapped__ = wrapper.__wrapped__.__get__(instance)
        vars(bound).pop("__signature__", None)  # it would include ``self``
        return method._equip(bound, instance)

    def __eq__(self, other: object) -> bool:
        return type(other) is _BoundMethod and other.__func__ is self.__func__ and other.__self__ is self.__self__

    def __hash__(self) -> int:
        return object.__hash__(self.__func__) ^ object.__hash__(self.__self__)

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, (self.__self__, self.func.__name__)


class _ClassMethod(classmethod):  # type: ignore[type-arg]
    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self.__func__.__get__(owner or type(instance))


class _ClassMethodBinder:
    """Makes a new class's cached class methods bind. Since Python 3.13, ``classmethod`` does not call ``__get__``."""

    def __set_name__(self, owner: type, name: str) -> None:
        type.__delattr__(owner, name)
        for attribute, value in list(vars(owner).items()):
            if type(value) is classmethod and isinstance(value.__func__, _Method):
                type.__setattr__(owner, attribute, _ClassMethod(value.__func__))
