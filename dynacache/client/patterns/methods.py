"""Makes a cached function in a class body bind like a method, together with its ``invalidate`` and ``key``.

A real function cannot do that: its attributes never learn the object through which it was reached.
"""

import functools
import inspect
import sys
from types import FunctionType, MethodType
from typing import Any, Final

from dynacache.client.patterns.keys.call_keys import KeyMaker
from dynacache.client.patterns.operations import Operations

_NEED_FUNCTIONS: Final = frozenset(
    {"inspect", "django.db.models.manager", "unittest.mock", "mock.mock", "pytest_mock.plugin"}
)
"""Django copies only functions from a QuerySet to its manager, and only the mock of a function receives ``self``."""
_ASK_FOR_OTHERS: Final = frozenset({"isfunction", "getmembers", "getmembers_static", "_getmembers"})
"""The functions of `inspect` that only pass on their caller's question."""


def as_method(wrapper: Any, operations: Operations, keys: KeyMaker) -> Any:
    """Return a cached function as a method of its class."""
    method: Any = functools.update_wrapper(_Method(wrapper), wrapper)
    method.__wrapped__ = wrapper.__wrapped__
    method._operations = operations
    method._keys = keys
    frame = None if "self" in keys.signature.parameters else inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_qualname == keys.owner and not frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # a class body
            frame.f_locals["__dynacache_class_methods__"] = _ClassFinisher()
            break
        frame = frame.f_back
    return method


def _asking_module() -> str:
    """Return the name of the module that is reading the calling property."""
    frame = sys._getframe(1).f_back
    while frame is not None and frame.f_code.co_name in _ASK_FOR_OTHERS:
        frame = frame.f_back
    return "" if frame is None else str(frame.f_globals.get("__name__"))


class _Method(functools.partial[Any]):
    __module__ = "functools"  # Pydantic takes any other descriptor in a model for a field without a type
    _operations: Operations
    _keys: KeyMaker

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """Pass for a function only in the modules that need one.

        A class decorator asks the same question, and would replace the method by a wrapper that cannot invalidate.
        """
        return FunctionType if _asking_module() in _NEED_FUNCTIONS else _Method

    def __getattr__(self, name: str) -> Any:
        return getattr(self.func, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            self._keys.find_owner(owner)
            return self
        return _BoundMethod(self, instance)

    def __reduce__(self) -> str:
        return self.func.__qualname__

    def __repr__(self) -> str:
        return repr(self.func)


class _BoundMethod(functools.partial[Any]):
    """Passes for a real bound method, which cannot have its own attributes."""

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
        method._operations.add_to(bound, instance)
        return bound

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        return MethodType

    def __getattr__(self, name: str) -> Any:
        if name == "__signature__":
            raise AttributeError(name)
        return getattr(self.func, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        """Stay bound as an attribute of another class. Since Python 3.14, a partial would bind again."""
        return self

    def __eq__(self, other: object) -> bool:
        if type(other) is not _BoundMethod:
            return NotImplemented
        return other.__func__ is self.__func__ and other.__self__ is self.__self__

    def __hash__(self) -> int:
        return object.__hash__(self.__func__) ^ object.__hash__(self.__self__)

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, (self.__self__, self.func.__name__)

    def __repr__(self) -> str:
        return repr(MethodType(self.func, self.__self__))


class _ClassMethod:
    """Passes for a ``classmethod``. Since Python 3.13, the real one does not call its function's ``__get__``."""

    def __init__(self, method: Any) -> None:
        self.__func__ = method
        self.__wrapped__ = method
        self.__isabstractmethod__ = getattr(method, "__isabstractmethod__", False)

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """beartype would replace a class method by one that cannot invalidate."""
        return _ClassMethod if _asking_module().startswith("beartype.") else classmethod

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self.__func__.__get__(type(instance) if owner is None else owner)


class _ClassFinisher:
    """Adapts a new class's cached class methods and static methods. ``cached`` cannot see the decorator above it."""

    def __set_name__(self, owner: type, name: str) -> None:
        type.__delattr__(owner, name)
        for attribute, value in list(vars(owner).items()):
            if type(value) in (classmethod, staticmethod) and type(value.__func__) is _Method:
                type.__setattr__(owner, attribute, _finished(value))


def _finished(descriptor: Any) -> Any:
    method = descriptor.__func__
    finished: Any
    if isinstance(descriptor, classmethod):
        finished = _ClassMethod(method)
    else:  # nothing is bound, so the real function will do
        for name, mark in vars(method).items():
            setattr(method.func, name, mark)
        finished = staticmethod(method.func)
    vars(finished).update(vars(descriptor))
    method._operations.add_to(finished)  # a mock takes its attributes from the descriptor
    return finished
