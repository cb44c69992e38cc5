"""Cached methods. Binding one binds its ``invalidate`` and ``key`` too, which a plain function would not do."""

import functools
import inspect
import sys
from collections.abc import Callable
from typing import Any

from dynacache.client.patterns.annotations import signature_of


def as_method(wrapper: Any, equip: Callable[..., Any], owner: str) -> Any:
    """Return a cached function as a method of the class named ``owner``. ``equip`` adds the bound attributes."""
    method: Any = functools.update_wrapper(_Method(wrapper), wrapper)
    method._equip = equip
    needs_binder = sys.version_info >= (3, 13) and "self" not in signature_of(wrapper).parameters
    frame = inspect.currentframe() if needs_binder else None
    while frame is not None:
        if frame.f_code.co_qualname == owner and not frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # the class body
            frame.f_locals["__dynacache_class_methods__"] = _ClassMethodBinder()
            break
        frame = frame.f_back
    return method


class _Method(functools.partial[Any]):
    __module__ = "functools"  # Pydantic takes any other descriptor in a model for a field without a type
    _equip: Callable[..., Any]

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            return self
        wrapper: Any = self.func
        bound: Any = functools.partial(wrapper, instance)
        bound.__name__, bound.__qualname__, bound.__doc__ = wrapper.__name__, wrapper.__qualname__, wrapper.__doc__
        bound.__wrapped__ = wrapper.__wrapped__.__get__(instance)
        return self._equip(bound, instance)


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
