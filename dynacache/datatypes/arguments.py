"""Arguments of operations: what each may be, and how they are checked.

What: a ``Parameter`` is a name, a check and, where the argument may be left out, what stands for it. A check takes the
argument's name and value and returns the value to work with, or raises InvalidRequest that says what came and what was
expected. ``checked`` does this for a whole call.

Invariant: what was checked passes again and stays the same. Nothing that came through can make an operation fail for
its form, so operations themselves ask only about the stored value.

Why functions that make checks: a table of operations then reads like their signatures (``operations.py``).
"""

import math
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.errors import InvalidRequest

__all__ = [
    "ITEMS_LIMIT",
    "MEMBER_LIMIT_BYTES",
    "PAYLOAD_LIMIT_BYTES",
    "REQUIRED",
    "Check",
    "Parameter",
    "boolean",
    "checked",
    "flags",
    "groups",
    "integer",
    "items",
    "member",
    "number",
    "optional",
    "payload",
    "refusal",
    "score",
]

ITEMS_LIMIT: Final = 8_192
"""Members, values or fields in one call: it is worked off in one turn of the node, and sent as one change."""

MEMBER_LIMIT_BYTES: Final = 65_535
"""The longest member of a set or sorted set, field of a hash, or item of a HyperLogLog."""

PAYLOAD_LIMIT_BYTES: Final = 1024 * 1024
"""The longest value in a list or under a field of a hash."""

REQUIRED: Final = object()
"""Stands where an argument has no default."""

_SHOWN_CHARACTERS: Final = 60

Check = Callable[[str, Any], Any]
"""(name, value) -> value to work with; raises InvalidRequest."""


@attrs.frozen
class Parameter:
    """One argument of an operation."""

    name: str
    check: Check
    default: Any = REQUIRED


def checked(operation: str, parameters: Sequence[Parameter], arguments: Sequence[Any]) -> list[Any]:
    """Return all arguments of a call, defaults filled in; raise InvalidRequest for the first that is wrong."""
    if len(arguments) > len(parameters):
        raise InvalidRequest(f"{operation} takes at most {len(parameters)} arguments, got {len(arguments)}")
    values = [parameter.check(parameter.name, value) for parameter, value in zip(parameters, arguments, strict=False)]
    for parameter in parameters[len(values) :]:
        if parameter.default is REQUIRED:
            raise InvalidRequest(f"{operation} requires the argument {parameter.name}")
        values.append(parameter.default)
    return values


def refusal(name: str, value: object, expected: str) -> InvalidRequest:
    """Return the error for an argument that is not what was expected."""
    shown = ascii(value)
    if len(shown) > _SHOWN_CHARACTERS:
        shown = f"{shown[:_SHOWN_CHARACTERS]}..."
    return InvalidRequest(f"{name} is {shown}, expected {expected}")


def member(name: str, value: Any) -> bytes:
    """Bytes that name something: a member, a field, an item."""
    if type(value) is not bytes:
        raise refusal(name, value, "bytes")
    if len(value) > MEMBER_LIMIT_BYTES:
        raise InvalidRequest(f"{name} has {len(value)} bytes, the limit is {MEMBER_LIMIT_BYTES}")
    return value


def payload(name: str, value: Any) -> bytes:
    """Bytes that are stored under a field or in a list."""
    if type(value) is not bytes:
        raise refusal(name, value, "bytes")
    if len(value) > PAYLOAD_LIMIT_BYTES:
        raise InvalidRequest(f"{name} has {len(value)} bytes, the limit is {PAYLOAD_LIMIT_BYTES}")
    return value


def items(check: Check) -> Check:
    """A list, possibly empty, of what the other check accepts."""
    return groups(check)


def groups(*checks: Check) -> Check:
    """A flat list of groups: one element for each of the checks, and again."""
    width = len(checks)

    def check_all(name: str, value: Any) -> list[Any]:
        if type(value) not in (list, tuple):
            raise refusal(name, value, "a list")
        if len(value) > ITEMS_LIMIT * width:
            raise InvalidRequest(f"{name} has {len(value) // width} entries, the limit is {ITEMS_LIMIT} per call")
        if len(value) % width:
            raise InvalidRequest(f"{name} has {len(value)} elements, expected a multiple of {width}")
        try:
            if width == 1:
                return [checks[0](name, element) for element in value]
            return [checks[index % width](name, element) for index, element in enumerate(value)]
        except InvalidRequest as error:
            raise InvalidRequest(f"an element of {error}") from None

    return check_all


def integer(minimum: int, maximum: int) -> Check:
    """An int between two bounds, both included."""

    def check(name: str, value: Any) -> int:
        if type(value) is not int or not minimum <= value <= maximum:
            raise refusal(name, value, f"an integer from {minimum} to {maximum}")
        return value

    return check


def flags(allowed: int) -> Check:
    """An int that has none but these bits."""

    def check(name: str, value: Any) -> int:
        if type(value) is not int or value & ~allowed:
            raise refusal(name, value, f"flags within the mask {allowed}")
        return value

    return check


def optional(check: Check) -> Check:
    """None, or what the other check accepts."""
    return lambda name, value: None if value is None else check(name, value)


def boolean(name: str, value: Any) -> bool:
    """True or False, also as 1 or 0."""
    if type(value) not in (bool, int) or value not in (0, 1):
        raise refusal(name, value, "true or false")
    return bool(value)


def number(name: str, value: Any) -> int | float:
    """An int of 64 signed bits or a finite float."""
    if type(value) is int and -(2**63) <= value < 2**63:
        return value
    if type(value) is float and math.isfinite(value):
        return value
    raise refusal(name, value, "a signed 64-bit integer or a finite float")


def score(name: str, value: Any) -> float:
    """A float, also infinite, but not NaN; an int becomes one, if it is one that can travel."""
    if type(value) not in (int, float) or value != value:
        raise refusal(name, value, "a number other than NaN")
    if type(value) is int and not -(2**63) <= value < 2**64:
        raise refusal(name, value, "a float or a 64-bit integer")
    return float(value) + 0.0  # Of the two zeros the positive one.
