"""Decides whether a call's arguments reach their parameters through the decorators below ``cached``.

``functools.wraps`` shows the signature of the inner function. If the wrapper supplies a positional argument, the
caller's arguments shift to later parameters: in ``articles(2)`` for ``articles(db, page=1)``, the 2 looks like ``db``.
A call whose key would be wrong after a shift has a key only if the wrapper's code, the number of arguments or their
types rule a shift out.
"""

import functools
import inspect
from collections.abc import Collection, Mapping
from typing import Any, Final, get_origin

from dynacache.caching.annotations import alternatives, evaluated, signature_of
from dynacache.caching.bytecode import forwards_arguments
from dynacache.caching.keys.descriptions import PLAIN, is_data
from dynacache.errors import InvalidRequest

_LRU_CACHE: Final = type(functools.cache(len))


def may_shift_arguments(function: Any) -> bool:
    """Return whether a function has a wrapper that is not known to pass on its positional arguments unchanged."""
    if inspect.ismethod(function):
        return may_shift_arguments(function.__func__)
    if isinstance(function, functools.partial):
        return may_shift_arguments(function.func)
    if not hasattr(function, "__wrapped__"):
        return False
    forwards = forwards_arguments(function) if hasattr(function, "__code__") else isinstance(function, _LRU_CACHE)
    return not forwards or may_shift_arguments(function.__wrapped__)


class ShiftCheck:
    """Checks the calls of a function that `may_shift_arguments`. Its key depends on the parameters ``keyed``."""

    def __init__(self, function: Any, keyed: Collection[str]) -> None:
        parameters = signature_of(function).parameters.values()
        self._parameters = [each for each in parameters if each.kind <= each.VAR_POSITIONAL]
        self._classes = [expected_classes(each, function) for each in self._parameters]
        self._keyed = keyed

    def check(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> None:
        """Raise InvalidRequest if a shift is possible and would give this call the key of a different one."""
        if not self._has_room(len(args), kwargs):
            return
        pairs = enumerate(zip(self._parameters, args, strict=False))
        given = {at: value for at, (parameter, value) in pairs if parameter.name not in ("self", "cls")}
        for at, value in given.items():
            parameter = self._parameters[at]
            if parameter.name in self._keyed:  # it would share the key of a call that leaves this argument out
                is_default = type(value) is type(parameter.default) and value == parameter.default
                is_doubtful = is_default and not any(self._is_in_place(*each) for each in given.items())
            else:  # it would be dropped
                precedes_key = any(each.name in self._keyed for each in self._parameters[at:])
                is_doubtful = precedes_key and not self._is_in_place(at, value)
            if is_doubtful:
                raise InvalidRequest(
                    f"{parameter.name}: got {type(value).__name__}, which may be meant for a later parameter; "
                    "pass the arguments by name, or put a decorator that supplies an argument above @cached"
                )

    def _has_room(self, count: int, kwargs: Mapping[str, Any]) -> bool:
        """Return whether the function would accept one more positional argument."""
        if count < len(self._parameters):
            return self._parameters[count].name not in kwargs
        return any(each.kind == each.VAR_POSITIONAL for each in self._parameters)

    def _is_in_place(self, at: int, value: Any) -> bool:
        """Return whether an argument's type shows that it is for the parameter at its position."""
        fits = self._classes[at].intersection(type(value).__mro__)
        later = self._classes[at + 1 :]
        if any(each.intersection(type(value).__mro__) for each in later):
            return False
        if is_data(value):
            return bool(fits) and all(later)
        return bool(fits) or all(each and each <= PLAIN for each in later)


def expected_classes(parameter: inspect.Parameter, function: Any) -> set[Any]:
    """Return the classes that a parameter's annotation or default suggests. The set is empty if they are unknown."""
    if parameter.annotation is parameter.empty:
        return {type(parameter.default)} & (PLAIN - {type(None)})
    try:
        classes = {get_origin(each) or each for each in alternatives(evaluated(parameter.annotation, function))}
    except Exception:  # an annotation can be any expression
        return set()
    is_vague = any(each in (Any, object) or not isinstance(each, type) or inspect.isabstract(each) for each in classes)
    return set() if is_vague else classes
