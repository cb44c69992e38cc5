"""Argument checks for collection operations.

A check takes an argument's name and value, and returns the normalized value or raises InvalidRequest. Checks are
idempotent. Operations can rely on the form of their arguments.
"""

import math
from collections.abc import Callable, Sequence
from itertools import cycle, repeat
from operator import call
from typing import Any, Final

import attrs

from dynacache.errors import InvalidRequest

ITEMS_LIMIT: Final = 8_192
"""The maximum number of members, values or fields in one call, which runs in one turn and replicates as one delta."""

REQUIRED: Final = object()
"""The default of a required argument."""

_SHOWN_CHARACTERS: Final = 60

Check = Callable[[str, Any], Any]


@attrs.frozen
class Parameter:
    """One argument of an operation."""

    name: str
    check: Check
    default: Any = REQUIRED


def checked(operation: str, parameters: Sequence[Parameter], arguments: Sequence[Any]) -> list[Any]:
    """Return the checked arguments with defaults filled in. Raises InvalidRequest."""
    count = len(arguments)
    if count == 1 == len(parameters):  # the commonest writes
        return [parameters[0].check(parameters[0].name, arguments[0])]
    if count > len(parameters):
        raise InvalidRequest(f"{operation} takes at most {len(parameters)} arguments, got {count}")
    values: list[Any] = []
    for at, parameter in enumerate(parameters):
        if at < count:
            values.append(parameter.check(parameter.name, arguments[at]))
        elif parameter.default is REQUIRED:
            raise InvalidRequest(f"{operation} requires the argument {parameter.name}")
        else:
            values.append(parameter.default)
    return values


def refusal(name: str, value: object, expected: str) -> InvalidRequest:
    """Return the error for an invalid argument."""
    shown = ascii(value)
    if len(shown) > _SHOWN_CHARACTERS:
        shown = f"{shown[:_SHOWN_CHARACTERS]}..."
    return InvalidRequest(f"{name} is {shown}, expected {expected}")


def member(name: str, value: Any) -> bytes:
    """Accept a member, field, element or value of any size. Only the whole collection has a limit."""
    if type(value) is not bytes:
        raise refusal(name, value, "bytes")
    return value


def items(check: Check) -> Check:
    """Accept a list, possibly empty, whose elements pass ``check``."""
    return groups(check)


def groups(*checks: Check) -> Check:
    """Accept a flat list of repeating groups, with one element for each check."""
    width = len(checks)

    def check_all(name: str, value: Any) -> list[Any]:
        if type(value) not in (list, tuple):
            raise refusal(name, value, "a list")
        if len(value) > ITEMS_LIMIT * width:
            raise InvalidRequest(f"{name} has {len(value) // width} entries, the limit is {ITEMS_LIMIT} per call")
        if len(value) % width:
            raise InvalidRequest(f"{name} has {len(value)} elements, expected a multiple of {width}")
        try:
            return list(map(call, cycle(checks), repeat(name), value))
        except InvalidRequest as error:
            raise InvalidRequest(f"an element of {error}") from None

    return check_all


def integer(minimum: int, maximum: int) -> Check:
    """Accept an int within inclusive bounds."""

    def check(name: str, value: Any) -> int:
        if type(value) is not int or not minimum <= value <= maximum:
            raise refusal(name, value, f"an integer from {minimum} to {maximum}")
        return value

    return check


def flags(allowed: int) -> Check:
    """Accept an int that has only the ``allowed`` bits."""

    def check(name: str, value: Any) -> int:
        if type(value) is not int or value & ~allowed:
            raise refusal(name, value, f"flags within the mask {allowed}")
        return value

    return check


def optional(check: Check) -> Check:
    """Accept None, or what ``check`` accepts."""
    return lambda name, value: None if value is None else check(name, value)


def boolean(name: str, value: Any) -> bool:
    """Accept True, False, 1 or 0."""
    if type(value) not in (bool, int) or value not in (0, 1):
        raise refusal(name, value, "true or false")
    return bool(value)


def number(name: str, value: Any) -> int | float:
    """Accept a signed 64-bit int or a finite float."""
    if type(value) is int and -(2**63) <= value < 2**63:
        return value
    if type(value) is float and math.isfinite(value):
        return value
    raise refusal(name, value, "a signed 64-bit integer or a finite float")


def score(name: str, value: Any) -> float:
    """Accept a 64-bit int or any float but NaN, and return a float."""
    if type(value) not in (int, float) or value != value:
        raise refusal(name, value, "a number other than NaN")
    if type(value) is int and not -(2**63) <= value < 2**64:
        raise refusal(name, value, "a float or a 64-bit integer")
    return float(value) + 0.0  # turns -0.0 into 0.0
