"""Turns a cached function into a method, and finishes the class that defines it."""

import functools
import inspect
from types import FunctionType, SimpleNamespace
from typing import Any, Final

from dynacache.caching.keys.call_keys import KeyMaker
from dynacache.caching.methods.proxies import BoundMethod, Function
from dynacache.caching.methods.wrapping import (
    Attributes,
    ClassBody,
    ClassMethod,
    adopt,
    note_access,
    note_place,
    put,
    remove,
    step_aside,
)
from dynacache.caching.operations import LOST, Operations

_FINISHER: Final = "__dynacache_class_methods__"


def as_method(wrapper: Any, operations: Operations, keys: KeyMaker) -> Any:
    """Return a cached function as a method of its class."""
    kind = _method_class(operations)
    method: Any = functools.update_wrapper(kind(wrapper, operations, keys), wrapper)
    method.__wrapped__ = wrapper.__wrapped__
    if keys.owner and keys.is_method:
        method._prepare_for_wrappers()
    frame = inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_qualname == keys.owner and not frame.f_code.co_flags & inspect.CO_OPTIMIZED:  # a class body
            if _FINISHER not in frame.f_locals:
                frame.f_locals[_FINISHER] = _ClassFinisher(ClassBody(frame.f_locals))
            method.__dict__.body = frame.f_locals[_FINISHER].body
            method.__dict__.found_in_class = method._note_class
            break
        frame = frame.f_back
    return method


class _Method(Function):
    """Its own operations are in slots. `functools.wraps` copies the other set, in its ``__dict__``."""

    __slots__ = ("_keys", "_operations", "invalidate", "key", "many", "refresh")

    def __init__(self, function: Any, operations: Operations, keys: KeyMaker) -> None:
        super().__init__(function)
        self.__dict__ = Attributes(self)
        self._operations = operations
        self._keys = keys
        operations.add_to(self)

    @property  # type: ignore[misc]
    def __class__(self) -> Any:  # type: ignore[override]
        """A metaclass or a class decorator that makes proxies copies no attributes, but it asks this."""
        attributes = vars(self)
        if isinstance(attributes, Attributes) and attributes.names_in_body():
            self._note_class()
        step_aside(self)
        return FunctionType

    def _note_class(self) -> None:
        """A class holds it, so it is a method, whatever its first parameter is called."""
        self._keys.is_held_by_class = True
        self._prepare_for_wrappers()

    def _prepare_for_wrappers(self) -> None:
        copied = SimpleNamespace()
        self._operations.add_to(copied, LOST)
        vars(self).update(vars(copied))

    def __set_name__(self, owner: type, name: str) -> None:
        note_place(self, owner, name)
        if self._keys.find_owner(owner) is None:
            return
        if self._keys.is_held_by_class or vars(owner).get(name) is self:
            self._note_class()
            adopt(owner, name)
        elif self._keys.is_method:  # A proxy is written above ``cached``. It reads the operations, and copies none.
            self._operations.add_to(self, LOST)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            self._keys.find_owner(owner)
            note_access(self, owner)
            return self
        return BoundMethod(self, instance)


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


class _ClassFinisher:
    """Adapts a new class to what ``cached`` cannot see: class methods, static methods and a metaclass's wrappers."""

    def __init__(self, body: ClassBody) -> None:
        self.body = body

    def __set_name__(self, owner: type, name: str) -> None:
        if not self.body.copied:  # otherwise the metaclass also wraps a copy, such as ``dataclass(slots=True)`` makes
            remove(owner, name)
        for attribute, value in list(vars(owner).items()):
            if type(value) in (classmethod, staticmethod) and isinstance(value.__func__, _Method):
                put(owner, attribute, _finished(value, owner, attribute))
        for attribute in self.body.copied:
            adopt(owner, attribute)
        self.body.namespace = {}


def _finished(descriptor: Any, owner: type, name: str) -> Any:
    method = descriptor.__func__
    finished: Any
    if isinstance(descriptor, classmethod):
        method._note_class()
        finished = ClassMethod(method)
        note_place(method, owner, name)
    else:  # nothing is bound, so the real function will do
        method._keys.is_method = False
        for attribute, mark in vars(method).items():
            setattr(method._function, attribute, mark)
        method._operations.add_to(method._function)
        finished = staticmethod(method._function)
    vars(finished).update(vars(descriptor))
    method._operations.add_to(finished)  # a mock takes its attributes from the descriptor
    return finished
