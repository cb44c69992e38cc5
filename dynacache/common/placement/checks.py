"""Strict validation of values from the wire.

Each function returns its value if that has exactly the expected type and is within bounds. Otherwise it raises
``WireValueError``. As in msgpack, a boolean is not an integer and bytes are not text.
"""

from collections.abc import Callable, Sequence
from functools import wraps
from typing import Any, TypeVar

import msgpack

from dynacache.errors import ProtocolError

U64_MAX = 2**64 - 1
_SHOWN_LIMIT = 80
_REMEMBERED_LIMIT = 4

T = TypeVar("T")


class WireValueError(ProtocolError, ValueError):
    """A value has the wrong type or is out of range: a protocol error from a peer, a bad argument from a caller."""


def shown(value: object) -> str:
    """Return ``repr(value)``, truncated for an error message."""
    if isinstance(value, bytes | str | list | tuple | dict) and len(value) > _SHOWN_LIMIT:
        return f"{type(value).__name__} of length {len(value)}"
    full = repr(value)
    return full if len(full) <= _SHOWN_LIMIT else f"{full[:_SHOWN_LIMIT]}..."


def integer(value: object, name: str, low: int, high: int) -> int:
    """Return ``value`` if it is an integer from ``low`` to ``high`` inclusive."""
    if type(value) is int and low <= value <= high:
        return value
    raise WireValueError(f"{name}: got {shown(value)}, expected an integer between {low} and {high}")


def text(value: object, name: str, low: int, high: int) -> str:
    """Return ``value`` if it is text of ``low`` to ``high`` printable characters."""
    if type(value) is str and low <= len(value) <= high and value.isprintable():
        return value
    raise WireValueError(f"{name}: got {shown(value)}, expected {low} to {high} printable characters")


def octets(value: object, name: str, size: int) -> bytes:
    """Return ``value`` if it is exactly ``size`` bytes."""
    if type(value) is bytes and len(value) == size:
        return value
    raise WireValueError(f"{name}: got {shown(value)}, expected {size} bytes")


def sequence(value: object, name: str, low: int, high: int) -> Sequence[Any]:
    """Return ``value`` if it is a list or tuple of ``low`` to ``high`` items. The items are not checked."""
    if isinstance(value, list | tuple) and low <= len(value) <= high:
        return value
    raise WireValueError(f"{name}: got {shown(value)}, expected a list of {low} to {high} items")


def parsed_once(parse: Callable[[object], T]) -> Callable[[object], T]:
    """Make a parser remember its last few results, which must be immutable.

    Every node sends the same list of all nodes, and packing it is far cheaper than checking it again.
    """
    remembered: dict[bytes, T] = {}

    @wraps(parse)
    def parse_or_recall(wire: object) -> T:
        try:
            packed = msgpack.packb(wire)
        except (TypeError, ValueError, OverflowError):
            return parse(wire)
        result = remembered.get(packed)
        if result is None:
            result = parse(wire)
            if len(remembered) >= _REMEMBERED_LIMIT:
                remembered.clear()
            remembered[packed] = result
        return result

    return parse_or_recall
