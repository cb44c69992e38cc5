"""Makes a cached function in a class body bind like a method, together with its ``invalidate`` and ``key``.

A real function cannot do that: its attributes never learn the object through which it was reached. So these classes
stand in for a function, a bound method and a class method, and pass for them with every caller.
"""

import functools
import inspect
from types import FunctionType, MethodType, SimpleNamespace
from typing import Any

from dynacache.client.patterns.keys.call_keys import KeyMaker
from dynacache.client.patterns.operations import LOST, Operations


def as_method(wrapper: Any, operations: Operations, keys: KeyMaker) -> Any:
    """Return a cached function as a method of its class."""
    kind = _method_class(operations)
    method: Any = functools.update_wrapper(kind(wrapper, operations, keys), wrapper)
    method.__wrapped__ = wrapper.__wrapped__
    keys.is_wrapped = method._is_wrapped
    if keys.owner and keys.is_method:
        method._prepare_for_wrappers()
    frame = None if "self" in keys.signature.parameters else inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_qualname == keys.owner and not frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # a class body
            frame.f_locals["__dynacache_class_methods__"] = _ClassFinisher()
            break
        frame = frame.f_back
    return method


class _Method:
    """Passes for a function. Frameworks find routes, tasks and the methods to guard by asking for functions.

    Its own operations are in slots. `functools.wraps` copies the other set, in its ``__dict__``.
    """

    __slots__ = (
        *("__call__", "__dict__", "__weakref__", "_function", "_keys", "_operations"),
        *("invalidate", "key", "many", "refresh"),
    )
    __class__ = FunctionType  # type: ignore[assignment]

    def __init__(self, function: Any, operations: Operations, keys: KeyMaker) -> None:
        self.__call__ = self._function = function  # a method here would make Litestar see a callable object
        self._operations = operations
        self._keys = keys
        operations.add_to(self)

    def _prepare_for_wrappers(self) -> None:
        copied = SimpleNamespace()
        self._operations.add_to(copied, LOST)
        vars(self).update(vars(copied))

    def _is_wrapped(self) -> bool:
        """Return whether its class or a subclass has anything else under its name."""
        owner = self._keys.known_owner()
        name = self._function.__name__
        if owner is None or name not in vars(owner):
            return True
        kinds = [owner]
        for kind in kinds:
            held = vars(kind).get(name, self)
            if (held.__func__ if type(held) is _ClassMethod else held) is not self:
                return True
            kinds += type.__subclasses__(kind)
        return False

    def __set_name__(self, owner: type, name: str) -> None:
        if self._keys.find_owner(owner) is not None:  # so it is a method, whatever its first parameter is called
            self._prepare_for_wrappers()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._function, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            self._keys.find_owner(owner)
            return self
        return _BoundMethod(self, instance)

    def __reduce__(self) -> str:
        return str(self._function.__qualname__)

    def __repr__(self) -> str:
        return repr(self._function)


class _OperationSlot(property):
    """A slot of `_Method` that unwraps to its operation."""

    def __init__(self, name: str, operations: Operations) -> None:
        slot = vars(_Method)[name]
        super().__init__(slot.__get__, slot.__set__, slot.__delete__)
        self.__wrapped__ = getattr(operations, name)


def _method_class(operations: Operations) -> type[_Method]:
    """Return a class for one method. Newer versions of `unittest.mock` ask the class which attributes are awaited."""
    slots = {name: _OperationSlot(name, operations) for name in ("invalidate", "many", "refresh")}
    return type("_Method", (_Method,), {"__slots__": (), **slots})


class _BoundMethod:
    """Passes for a real bound method, which cannot have its own attributes."""

    __slots__ = ("__call__", "__dict__", "__func__", "__self__", "__weakref__")
    __class__ = MethodType  # type: ignore[assignment]

    def __init__(self, method: _Method, instance: object) -> None:
        self.__func__ = method
        self.__self__ = instance
        self.__call__ = functools.partial(method._function, instance)
        vars(self).update(vars(method))  # the name, and marks such as Django's ``alters_data``
        self.__wrapped__ = method._function.__wrapped__.__get__(instance)
        vars(self).pop("__signature__", None)  # it would include ``self``
        method._operations.add_to(self, (instance,))

    def __getattr__(self, name: str) -> Any:
        if name == "__signature__":
            raise AttributeError(name)
        return getattr(self.__func__, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        """Stay bound as an attribute of another class."""
        return self

    def __eq__(self, other: object) -> bool:
        if type(other) is not _BoundMethod:
            return NotImplemented
        return other.__func__ is self.__func__ and other.__self__ is self.__self__

    def __hash__(self) -> int:
        return object.__hash__(self.__func__) ^ object.__hash__(self.__self__)

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, (self.__self__, self.__func__.__name__)

    def __repr__(self) -> str:
        return repr(MethodType(self.__func__._function, self.__self__))


class _ClassMethod(classmethod):  # type: ignore[type-arg]
    """Since Python 3.13, a ``classmethod`` does not call its function's ``__get__``."""

    __class__ = classmethod  # type: ignore[assignment]

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self.__func__.__get__(type(instance) if owner is None else owner)


class _ClassFinisher:
    """Adapts a new class's cached class methods and static methods. ``cached`` cannot see the decorator above it."""

    def __set_name__(self, owner: type, name: str) -> None:
        type.__delattr__(owner, name)
        for attribute, value in list(vars(owner).items()):
            if type(value) in (classmethod, staticmethod) and isinstance(value.__func__, _Method):
                type.__setattr__(owner, attribute, _finished(value))


def _finished(descriptor: Any) -> Any:
    method = descriptor.__func__
    finished: Any
    if isinstance(descriptor, classmethod):
        method._prepare_for_wrappers()
        finished = _ClassMethod(method)
    else:  # nothing is bound, so the real function will do
        for name, mark in vars(method).items():
            setattr(method._function, name, mark)
        finished = staticmethod(method._function)
    vars(finished).update(vars(descriptor))
    method._operations.add_to(finished)  # a mock takes its attributes from the descriptor
    return finished
