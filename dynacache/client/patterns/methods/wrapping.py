"""Keeps a cached method's operations bound when another decorator's wrapper takes its place in a class.

`functools.wraps` copies the operations to a real function, where they cannot learn their object. So the class must hold
a descriptor around that wrapper. A wrapper from the class body or a metaclass gets one when the class is made.

A class decorator comes later, and a class reports no assignment. But it releases the old value. So when a method's
attributes are copied, a new descriptor that nothing else refers to takes its place. If that descriptor is finalized, it
has been replaced, and it looks at its successor. Where that fails, the operations ask for the object.
"""

import functools
import inspect
import sys
from collections.abc import Callable, Iterator
from types import FunctionType
from typing import Any

from dynacache.client.patterns.methods.stand_ins import ClassMethod, Function, bind
from dynacache.client.patterns.operations import is_lost


class Attributes(dict[str, Any]):
    """The ``__dict__`` of a cached method or its wrapper. It notices that it is copied."""

    __slots__ = ("function", "places", "reached_through")

    def __init__(self, function: Any) -> None:
        super().__init__(vars(function))
        self.function = function
        self.places: set[tuple[type, str]] = set()
        """The classes that have held the function, with its name there."""
        self.reached_through: type | None = None
        """The class whose attribute it was read as last, which may only inherit it."""

    def __iter__(self) -> Iterator[str]:
        """Keep `dict.update` from copying the entries without a call of `keys`."""
        return super().__iter__()

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (list(self.items()),)

    def keys(self) -> Any:
        """Return the names, and prepare the function's classes for a wrapper."""
        heir = self.reached_through
        for owner, name in list(self.places):
            held = vars(owner).get(name)
            if _function_in(held) is self.function:
                _hold(owner, name, held)
            if heir is not None and name not in vars(heir) and self._is_inherited(heir, name):
                put(heir, name, _Inherited(self.function, heir, name))
        return super().keys()

    def _is_inherited(self, heir: type, name: str) -> bool:
        return _function_in(inspect.getattr_static(heir, name, None)) is self.function


class _Watch:
    """A class attribute that only its class refers to."""

    __slots__ = ()
    _place: tuple[type, str]

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():
            adopt(*self._place)


class _Held(Function, _Watch):
    """A cached method or its wrapper in a class."""

    __slots__ = ("_place",)

    def __init__(self, function: Any, owner: type, name: str) -> None:
        super().__init__(function)
        self.__dict__ = vars(function)
        self._place = owner, name

    def __set_name__(self, owner: type, name: str) -> None:
        vars(self._function).places.add((owner, name))

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is not None:
            return bind(self._function, instance)
        vars(self._function).reached_through = owner
        return self._function.__get__(None, owner)

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, self._place


class _Inherited(_Held):
    """Takes the place where a subclass would hold its own wrapper, and changes no lookup."""

    __slots__ = ()

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        heir, name = self._place
        target = owner if instance is None else instance
        kind = owner or type(instance)
        if heir not in kind.__mro__:  # it has been copied to another class, as by ``dataclass(slots=True)``
            return super().__get__(instance, owner)
        return getattr(super(heir, target), name)


class _HeldClassMethod(ClassMethod, _Watch):
    """A cached class method or its wrapper in a class."""

    __slots__ = ("_place",)


def adopt(owner: type, name: str) -> None:
    """Make a class attribute bind its operations, if it is a wrapper of a cached method."""
    held = vars(owner).get(name)
    wrapper = held.__func__ if type(held) is classmethod else held
    if type(wrapper) is not FunctionType or not any(map(is_lost, vars(wrapper).values())):
        return
    attributes = vars(wrapper)
    if not isinstance(attributes, Attributes) or attributes.function is not wrapper:
        attributes = wrapper.__dict__ = Attributes(wrapper)
    for copied in functools.WRAPPER_ASSIGNMENTS:
        if copied in attributes:
            attributes[copied] = getattr(wrapper, copied)  # the decorator may have changed it
    attributes.places.add((owner, name))
    _hold(owner, name, held)


def _function_in(held: Any) -> Any:
    """Return the function that a class attribute stands for."""
    if type(held) in (classmethod, ClassMethod, _HeldClassMethod):
        return held.__func__
    return held._function if type(held) in (_Held, _Inherited) else held


def _hold(owner: type, name: str, held: Any) -> None:
    """Replace a class attribute by a new descriptor of its function."""
    function = _function_in(held)
    if isinstance(held, classmethod):
        class_method = _HeldClassMethod(function)
        class_method._place = owner, name
        vars(class_method).update(vars(held))
        put(owner, name, class_method)
    else:
        kind = _Inherited if type(held) is _Inherited else _Held
        put(owner, name, kind(function, owner, name))


def put(owner: type, name: str, value: Any) -> None:
    """Set a class attribute without the metaclass, unless that is written in C and insists."""
    try:
        type.__setattr__(owner, name, value)
    except TypeError:
        setattr(owner, name, value)
