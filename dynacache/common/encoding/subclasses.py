"""Refuses an instance of a subclass that holds more than the built-in type as which it would be stored."""

import enum
import pickle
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
_PICKLED_ITEMS: Final[dict[type, type]] = {dict: dict, list: list, set: list}
"""What a pickle holds the items of each container in."""


def check_subclass(value: Any) -> None:
    """Raise InvalidRequest if a value has attributes of its own, or differs from what would be stored of it.

    pandas' NaT differs, and so do a timestamp with nanoseconds and a multidict. An enum member is stored as its value.
    """
    kind = type(value)
    base = _base_of(kind)
    if base is kind or isinstance(value, enum.Enum):
        return
    copy = _COPIES[base](value)
    is_nan = copy != copy
    loses_attributes = _has_attributes(value, base) and not _pickles_only(value, copy)
    if loses_attributes or not (is_nan or value == copy):
        raise InvalidRequest(
            f"this {kind.__name__} holds more than a {base.__name__}, and would come back as another value; "
            "convert it first, or use a serializer"
        )


def as_base(value: Any) -> Any:
    """Return what is stored of an instance of a subclass of a built-in type."""
    return _COPIES[_base_of(type(value))](value)


def _base_of(kind: type) -> type:
    return next((each for each in _COPIES if issubclass(kind, each)), kind)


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


def _pickles_only(value: Any, copy: Any) -> bool:
    """Return whether its class says that the copy has all the data, by leaving everything else out of a pickle.

    Django REST framework's results are pickled as their base type. SQLAlchemy's mutable containers pickle only items.
    """
    base = type(copy)
    try:
        build, arguments, *rest = value.__reduce_ex__(pickle.HIGHEST_PROTOCOL)
        if build is base:
            return True
        state = [each for each in (*arguments, *rest[:1]) if each is not None and each is not type(value)]
        return base in _PICKLED_ITEMS and all(
            type(each) is _PICKLED_ITEMS[base] and base(each) == copy for each in state
        )
    except Exception:  # the class's own code runs here
        return False


def _is_field(base: type, name: str) -> bool:
    return type(vars(base).get(name)) is MemberDescriptorType


def _slots_of(kind: type) -> list[str]:
    if not vars(kind).get("__slots__"):
        return []
    return [name for name, each in vars(kind).items() if type(each) is MemberDescriptorType]
