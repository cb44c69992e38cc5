"""Finds out whether the arguments of an operation such as ``invalidate`` begin with the method's object.

If another decorator has wrapped the method, callers write either ``shop.sales.invalidate(day)`` or
``shop.sales.invalidate(shop, day)``.
"""

import contextlib
import inspect
from collections.abc import Collection, Mapping
from types import FunctionType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

import attrs

from dynacache.client.patterns.annotations import evaluated
from dynacache.client.patterns.keys.descriptions import PLAIN
from dynacache.client.patterns.operations import instance_of


@attrs.frozen
class Receiver:
    """The first parameter of a method, which takes an object or a class."""

    _function: Any
    _signature: inspect.Signature
    _owner: str
    """The qualified name of the class that defines the method."""
    _keyed: Collection[str]
    """The parameters that the key depends on."""

    @property
    def name(self) -> str:
        """The parameter's name."""
        return next(iter(self._signature.parameters), "")

    def accepts(self, value: object) -> bool:
        """Return whether a value is the method's class, a subclass, one with its wrapper, or an instance of one."""
        kinds = _classes_of(value)
        return any(kind.__qualname__ == self._owner for kind in kinds) or any(map(self._holds_wrapper, kinds))

    def _holds_wrapper(self, kind: type) -> bool:
        """Return whether a class has a wrapper of the method, as the manager of a Django QuerySet does."""
        held = vars(kind).get(getattr(self._function, "__name__", ""))
        return type(held) is FunctionType and self._is_wrapped_by(held)

    def _is_wrapped_by(self, held: Any) -> bool:
        return inspect.unwrap(held) is inspect.unwrap(self._function)

    def offers(self, value: object, instance: tuple[Any, ...]) -> bool:
        """Return whether an object of the method's class has it, under any name, with operations of this `instance`."""
        kinds = _classes_of(value)
        if all(kind.__name__ != self._owner.rpartition(".")[2] for kind in kinds):  # a copy keeps only this name
            return False
        own_name = getattr(self._function, "__name__", "")
        for kind in kinds:
            for name, held in list(vars(kind).items()):
                may_wrap = name == own_name or (type(held) is FunctionType and "invalidate" in vars(held))
                if may_wrap and self._is_wrapped_by(held) and instance_of(getattr(value, name, None)) is instance:
                    return True
        return False

    def may_be_given(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
        """Return whether some arguments are complete if they include the object."""
        has_object = self.name in kwargs or (bool(args) and self.accepts(args[0]))
        return has_object and self._is_complete(args, kwargs)

    def may_be_replaced(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
        """Return whether some arguments may begin with None, a lazy object or a mock in place of an ignored object."""
        if not args or self.name in self._keyed:
            return False
        return (args[0] is None or type(args[0]) not in PLAIN) and self._is_complete(args, kwargs)

    def may_be_omitted(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
        """Return whether some arguments can be those of a bound method. Its first argument may be another object."""
        if not self._is_complete((None, *args), kwargs):
            return False
        return not self.may_be_given(args, kwargs) or self._suits_second_parameter(args[0])

    def _is_complete(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> bool:
        try:
            bound = self._signature.bind_partial(*args, **kwargs)
        except TypeError:
            return False
        bound.apply_defaults()
        return all(name in bound.arguments for name in self._keyed)

    def _suits_second_parameter(self, value: object) -> bool:
        """Return False only if the parameter's annotation, or else its default, rules a value out."""
        parameters = list(self._signature.parameters.values())
        parameter = parameters[min(1, len(parameters) - 1)]
        if parameter.annotation is not parameter.empty:
            with contextlib.suppress(Exception):  # an annotation can be any expression
                return _may_be(value, evaluated(parameter.annotation, self._function))
            return True
        has_telling_default = parameter.default is not parameter.empty and parameter.default is not None
        return not has_telling_default or isinstance(value, type(parameter.default))


def _classes_of(value: object) -> tuple[type, ...]:
    return *type(value).__mro__, *(value.__mro__ if isinstance(value, type) else ())


def _may_be(value: object, kind: Any) -> bool:
    """Raises TypeError for an annotation that names no class."""
    origin = get_origin(kind)
    if origin in (Union, UnionType):
        return any(_may_be(value, each) for each in get_args(kind))
    return value in get_args(kind) if origin is Literal else isinstance(value, origin or kind)
