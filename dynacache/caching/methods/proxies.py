"""Proxies that `isinstance` and `inspect` accept as a function or a bound method.

A real function cannot bind its operations: its attributes never learn the object through which it was reached.
"""

import functools
import inspect
from types import FunctionType, MethodType
from typing import Any

from dynacache.caching.operations import Wrapped


class Function:
    """Passes for a function. Frameworks find routes, tasks and the methods to guard by asking for functions."""

    __slots__ = ("__call__", "__dict__", "__weakref__", "_function")
    __class__ = FunctionType  # type: ignore[assignment]

    def __init__(self, function: Any) -> None:
        self.__call__ = self._function = function  # a method here would make Litestar see a callable object

    def __getattr__(self, name: str) -> Any:
        return getattr(self._function, name)

    def __dir__(self) -> set[str]:
        """The default would copy the ``__dict__``, as a decorator does."""
        return {*dir(FunctionType), *vars(self)}

    def __reduce__(self) -> str | tuple[Any, ...]:
        return str(self._function.__qualname__)

    def __repr__(self) -> str:
        return repr(self._function)


class _Bound:
    """Passes for a real bound method, which cannot have its own attributes."""

    __slots__ = ("__call__", "__dict__", "__func__", "__self__", "__weakref__")
    __class__ = MethodType  # type: ignore[assignment]
    __func__: Any
    __self__: object

    def __getattr__(self, name: str) -> Any:
        if name == "__signature__":
            raise AttributeError(name)
        return getattr(self.__func__, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        """Stay bound as an attribute of another class."""
        return self

    def __eq__(self, other: Any) -> bool:
        if not isinstance(other, MethodType):
            return NotImplemented
        return other.__func__ is self.__func__ and other.__self__ is self.__self__

    def __hash__(self) -> int:
        return object.__hash__(self.__func__) ^ object.__hash__(self.__self__)

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, (self.__self__, self.__func__.__name__)

    def __repr__(self) -> str:
        return repr(MethodType(self.__func__, self.__self__))


class BoundMethod(_Bound):
    """A cached method and its object."""

    __slots__ = ()

    def __init__(self, method: Any, instance: object) -> None:
        self.__func__ = method
        self.__self__ = instance
        self.__call__ = functools.partial(method._function, instance)
        vars(self).update(vars(method).items())  # the name, and marks such as Django's ``alters_data``
        self.__wrapped__ = method._function.__wrapped__.__get__(instance)
        vars(self).pop("__signature__", None)  # it would include ``self``
        method._operations.add_to(self, (instance,))


class BoundWrapper(_Bound):
    """Another decorator's wrapper of a cached method, and its object. Attributes are read from the wrapper."""

    __slots__ = ()

    def __init__(self, wrapper: Any, instance: object) -> None:
        self.__func__ = wrapper
        self.__self__ = instance
        self.__call__ = wrapper.__get__(instance, type(instance))
        self.__doc__ = wrapper.__doc__
        self.__module__ = wrapper.__module__

    def __getattr__(self, name: str) -> Any:
        found = super().__getattr__(name) if name == "__signature__" else getattr(self.__call__, name)
        is_operation = type(found) is MethodType and type(found.__self__) in (tuple, Wrapped)
        return MethodType(found.__func__, Wrapped((self.__self__,))) if is_operation else found

    @property
    def __annotations__(self) -> Any:  # type: ignore[override]
        return self.__func__.__annotations__

    @property
    def __wrapped__(self) -> Any:
        """The method without the cache, as before the decorator came."""
        method = inspect.unwrap(self.__func__, stop=lambda function: issubclass(type(function), Function))
        return method.__get__(self.__self__).__wrapped__

    @property
    def __dict__(self) -> dict[str, Any]:  # type: ignore[override]
        return {name: getattr(self, name) for name in vars(self.__func__) if name != "__signature__"}

    def __dir__(self) -> list[str]:
        return dir(self.__call__)
