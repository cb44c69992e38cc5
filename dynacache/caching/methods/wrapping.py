"""Keeps a cached method's operations bound when a class decorator or a metaclass replaces it by a wrapper.

`functools.wraps` copies the operations to a real function, where they cannot learn their object. So the class must hold
a descriptor around that wrapper.

A class reports no assignment, but it releases the old value. So when a method's attributes are copied, a new descriptor
that nothing else refers to takes its place, and so it does when a proxy such as wrapt's asks for its class. If that
descriptor is finalized, it has been replaced, and it looks at its successor. Otherwise operations ask for the object.

A decorator that is written above ``cached`` replaces nothing. Its wrapper stays a real function, as its author expects.

The object can also be lost in a generated class, such as Django's ``as_manager()`` makes, or under a wrapper that is
assigned again. ``invalidate`` is then exact if the key ignores ``self``. Otherwise it removes all results of the method
and warns once, or raises TypeError if the method has its own ``key``. The other operations raise if they need the
object.
"""

import functools
import inspect
import sys
import weakref
from collections.abc import Callable, Iterator, Mapping
from types import FunctionType
from typing import Any

import attrs

from dynacache.caching.annotations import with_subclasses
from dynacache.caching.methods.proxies import BoundWrapper, Function
from dynacache.caching.operations import Operations, instance_of, is_lost


@attrs.define
class ClassBody:
    """A class that has not been made yet."""

    namespace: Mapping[str, Any]
    copied: set[str] = attrs.field(factory=set)
    """The names of the cached methods that were copied from it, as by a metaclass."""


class Attributes(dict[str, Any]):
    """The ``__dict__`` of a cached method or its wrapper. It notices that it is copied."""

    __slots__ = ("body", "found_in_class", "function", "places", "reached_through")

    def __init__(self, function: Any) -> None:
        super().__init__(vars(function))
        self.function = function
        self.body = ClassBody({})
        self.found_in_class: Callable[[], None] = lambda: None
        """Is called before the function is copied from a class or its body."""
        self.places: set[tuple[type, str]] = set()
        """The classes that have held the function, with its name there."""
        self.reached_through: Callable[[], type | None] = lambda: None
        """Returns the class whose attribute it was read as last, which may only inherit it."""

    def __iter__(self) -> Iterator[str]:
        """Keep `dict.update` from copying the entries without a call of `keys`."""
        return super().__iter__()

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (list(self.items()),)

    def keys(self) -> Any:
        """Return the names, and prepare the function's classes for a wrapper."""
        names = self.names_in_body()
        self.body.copied.update(names)
        namesake = self.body.namespace.get(self.function.__name__)
        has_proxy_in_body = getattr(namesake, "__dict__", None) is self
        if names or has_proxy_in_body or self.places:
            self.found_in_class()
        subclass = self.reached_through()
        for owner, name in list(self.places):
            held = vars(owner).get(name)
            if _function_in(held) is self.function or (type(held) is _Held and vars(held) is self):
                _hold(owner, name, held)
            if subclass is not None and subclass is not owner and self._is_only_inherited(subclass, name):
                put(subclass, name, _Inherited(self.function, subclass, name))
        return super().keys()

    def names_in_body(self) -> list[str]:
        """Return the function's names in its class, until that has been made."""
        return self._names_in(self.body.namespace)

    def _names_in(self, namespace: Mapping[str, Any]) -> list[str]:
        return [name for name, held in list(namespace.items()) if _function_in(held) is self.function]

    def _is_only_inherited(self, subclass: type, name: str) -> bool:
        """If so, no decorator has found it in a loop over the class's own attributes, which a new one would break."""
        is_found = _function_in(inspect.getattr_static(subclass, name, None)) is self.function
        own = vars(subclass)
        return is_found and name not in own and all(type(own[each]) is _Inherited for each in self._names_in(own))


def note_place(function: Any, owner: type, name: str) -> None:
    """Record that a class holds a cached method or its wrapper."""
    if isinstance(attributes := getattr(function, "__dict__", None), Attributes):
        attributes.places.add((owner, name))


def note_access(function: Any, owner: type | None) -> None:
    """Record that a cached method or its wrapper is read as an attribute of a class."""
    if isinstance(attributes := vars(function), Attributes) and owner is not None:
        attributes.reached_through = weakref.ref(owner)


def step_aside(asked: Any) -> None:
    """Replace a class attribute that someone else may now keep, so that its class would not release it."""
    for owner, name in list(getattr(vars(asked), "places", ())):
        if vars(owner).get(name) is asked:
            _hold(owner, name, asked)


def _bind(function: Any, instance: object) -> Any:
    is_adopted = not issubclass(type(function), Function) and type(getattr(function, "__dict__", None)) is Attributes
    return BoundWrapper(function, instance) if is_adopted else function.__get__(instance)


class _Watch:
    """A class attribute that only its class refers to."""

    __slots__ = ()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        place = getattr(self, "_place", None)
        if place is not None and not is_finalizing():
            adopt(*place)


class _Held(Function, _Watch):
    """A cached method or its wrapper in a class."""

    __slots__ = ("_place",)

    def __init__(self, function: Any, owner: type, name: str) -> None:
        super().__init__(function)
        self.__dict__ = vars(function)
        self._place = owner, name

    @property  # type: ignore[misc]
    def __class__(self) -> Any:  # type: ignore[override]
        step_aside(self)
        return FunctionType

    def __set_name__(self, owner: type, name: str) -> None:
        note_place(self._function, owner, name)
        adopt(owner, name)  # a proxy passes this call on

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is not None:
            return _bind(self._function, instance)
        note_access(self._function, owner)
        return self._function.__get__(None, owner)

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, self._place


class _Inherited(_Held):
    """Takes the place where a subclass would hold its own wrapper, and passes lookups and calls to the next class."""

    __slots__ = ()

    def __init__(self, function: Any, owner: type, name: str) -> None:
        super().__init__(function, owner, name)

        def call(instance: object, /, *args: Any, **kwargs: Any) -> Any:
            if not isinstance(instance, owner):
                return function(instance, *args, **kwargs)
            return getattr(super(owner, instance), name)(*args, **kwargs)

        self.__call__ = call

    def __set_name__(self, owner: type, name: str) -> None:
        """Leave a copy of the class, such as ``dataclass(slots=True)`` makes."""
        remove(owner, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        subclass, name = self._place
        return getattr(super(subclass, owner if instance is None else instance), name)


class ClassMethod(classmethod, _Watch):  # type: ignore[type-arg]
    """Since Python 3.13, a ``classmethod`` does not call its function's ``__get__``."""

    __slots__ = ("_place",)
    __class__ = classmethod  # type: ignore[assignment]
    _place: tuple[type, str]
    """Set only if it waits for a successor. A decorator may also call this class."""

    def __set_name__(self, owner: type, name: str) -> None:
        note_place(self.__func__, owner, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return _bind(self.__func__, type(instance) if owner is None else owner)


def adopt(owner: type, name: str) -> None:
    """Make a class attribute bind its operations, if it is a new wrapper of a cached method."""
    held = vars(owner).get(name)
    if type(held) in (_Held, _Inherited) or (type(held) is ClassMethod and hasattr(held, "_place")):
        return
    if held is not None:
        _release_subclasses(owner, name)
    wrapper = _function_in(held)
    is_proxy = type(wrapper) is not FunctionType and not issubclass(type(wrapper), Function)
    if is_proxy and type(getattr(wrapper, "__dict__", None)) is Attributes and hasattr(type(wrapper), "__get__"):
        note_place(wrapper, owner, name)
        _hold(owner, name, held)
    if type(wrapper) is not FunctionType or not any(map(is_lost, vars(wrapper).values())):
        return
    attributes = vars(wrapper)
    if not isinstance(attributes, Attributes) or attributes.function is not wrapper:
        attributes = wrapper.__dict__ = Attributes(wrapper)
    for copied in functools.WRAPPER_ASSIGNMENTS:
        if copied in attributes:
            attributes[copied] = getattr(wrapper, copied)  # the decorator may have changed it
    note_place(wrapper, owner, name)
    _hold(owner, name, held)


def has_unbinding_wrapper(owner: type, name: str, instance: tuple[Any, ...]) -> bool:
    """Return whether a class or a subclass holds a wrapper that may give its objects these unbound operations."""
    names = [name, f"_{owner.__name__.lstrip('_')}{name}"]  # a private name is mangled
    for kind in with_subclasses(owner):
        for held in map(vars(kind).get, names):
            loses_nothing = issubclass(type(held), Function | ClassMethod | staticmethod)
            if not loses_nothing and instance_of(_function_in(held)) is instance:
                return True
    return False


def _release_subclasses(owner: type, name: str) -> None:
    """Remove each `_Inherited` below a class. The wrapper that it waited for has gone to that class instead."""
    for subclass in with_subclasses(owner)[1:]:
        if type(vars(subclass).get(name)) is _Inherited:
            remove(subclass, name)


def _function_in(held: Any) -> Any:
    """Return the function that a class attribute stands for."""
    if type(held) in (classmethod, ClassMethod):
        return held.__func__
    return held._function if type(held) in (_Held, _Inherited) else held


def _hold(owner: type, name: str, held: Any) -> None:
    """Replace a class attribute by a new descriptor of its function."""
    function = _function_in(held)
    if type(held) in (classmethod, ClassMethod):
        class_method = ClassMethod(function)
        class_method._place = owner, name
        for operation in attrs.fields_dict(Operations):  # a mock takes its attributes from the descriptor
            if hasattr(function, operation):
                setattr(class_method, operation, getattr(function, operation))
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


def remove(owner: type, name: str) -> None:
    """Delete a class attribute in the same way."""
    try:
        type.__delattr__(owner, name)
    except TypeError:
        delattr(owner, name)
