"""Refuses an instance of a subclass that holds more than the built-in type as which it would be stored."""

import enum
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from types import MemberDescriptorType
from typing import Any, Final
from uuid import UUID

from dynacache.errors import InvalidRequest

_COPIES: Final[dict[type, Callable[[Any], Any]]] = {
    str: str.__str__,
    int: int.__int__,
    float: float.__float__,
    bytes: bytes.__bytes__,
    bytearray: bytearray,
    dict: lambda value: dict(value.items()),
    list: list,
    tuple: tuple,
    set: set,
    frozenset: frozenset,
    datetime: lambda value: datetime.combine(datetime.date(value), datetime.timetz(value)),
    date: lambda value: date.fromordinal(date.toordinal(value)),
    time: lambda value: time(value.hour, value.minute, value.second, value.microsecond, value.tzinfo, fold=value.fold),
    timedelta: lambda value: timedelta(value.days, value.seconds, value.microseconds),
    Decimal: Decimal,
    UUID: lambda value: UUID(bytes=value.bytes),
}
"""What is stored of a subclass of each type. A datetime is also a date, so it comes first."""


def check_subclass(value: Any) -> None:
    """Raise InvalidRequest if a value has attributes of its own, or differs from what would be stored of it.

    pandas' NaT differs, and so do a timestamp with nanoseconds and a multidict. An enum member is stored as its value.
    """
    kind = type(value)
    base = next((each for each in _COPIES if issubclass(kind, each)), kind)
    if base is kind or isinstance(value, enum.Enum):
        return
    copy = _COPIES[base](value)
    is_nan = copy != copy
    loses_attributes = _has_attributes(value, base) and not _is_pickled_as(value, base)
    if loses_attributes or not (is_nan or value == copy):
        raise InvalidRequest(
            f"this {kind.__name__} holds more than a {base.__name__}, and would come back as another value; "
            "convert it first, or use a serializer"
        )


def _has_attributes(value: Any, base: type) -> bool:
    kind = type(value)
    if getattr(kind, "n_fields", 0) > getattr(kind, "n_sequence_fields", 0):  # as a struct_time has its time zone
        return True
    own = getattr(value, "__dict__", {})
    # A dict may be its own attributes, and pandas' Timedelta repeats its base's fields as `_seconds` and so on.
    if own is not value and not all(_is_field(base, name.removeprefix("_")) for name in own):
        return True
    slots = [name for each in kind.__mro__ if each is not base for name in _slots_of(each)]
    return any(hasattr(value, name) for name in slots)


def _is_pickled_as(value: Any, base: type) -> bool:
    """Return whether its class says that only the base is data, as that of Django REST framework's results does."""
    try:
        return value.__reduce__()[0] is base
    except Exception:
        return False


def _is_field(base: type, name: str) -> bool:
    return type(vars(base).get(name)) is MemberDescriptorType


def _slots_of(kind: type) -> list[str]:
    if not vars(kind).get("__slots__"):
        return []
    return [name for name, each in vars(kind).items() if type(each) is MemberDescriptorType]
