"""MessagePack extension types for standard-library values and for the output of serializers.

The codes and formats are stored data, so they never change. Codes 7 to 9 are in `dynacache.common.encoding.values`.
Codes 20 to 22 occur only within `TYPED` (`dynacache.caching.results.object_encoding`).
"""

import json
import struct
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from dynacache.common.encoding.time_zones import Clock, name_of_zone, with_zone
from dynacache.errors import InvalidRequest, ProtocolError

JSON, PICKLE, CUSTOM = 16, 17, 18
TYPED: Final = 19
"""Objects that only an annotation can decode (`dynacache.caching.results.typed_values`)."""

_TIMEDELTA: Final = struct.Struct(">iii")


class TypeNeeded(InvalidRequest, ProtocolError):
    """A read of a model lacks ``type=``. That is the caller's mistake, and also a value that cannot be decoded."""


def unfrozen(kind: Any) -> Any:
    """Return the real class for freezegun's ``datetime`` or ``date``, and any other class as it is."""
    return kind.__base__ if kind.__module__ == "freezegun.api" else kind


def _clock_bytes(kind: type[Clock], value: Clock) -> bytes:
    """ISO 8601 with the UTC offset, then the fold and the name of the time zone."""
    return f"{kind.isoformat(value)} {value.fold} {name_of_zone(value)}".encode()


def _clock_of(kind: type[Clock], data: bytes) -> Clock:
    text, fold, zone = data.decode().split(" ", 2)
    value = kind.fromisoformat(text)
    if fold != "0":
        value = value.replace(fold=int(fold))
    return with_zone(value, zone) if zone else value


_TYPES: Final[dict[int, tuple[type, Callable[[Any], bytes], Callable[[bytes], Any]]]] = {
    1: (datetime, lambda value: _clock_bytes(datetime, value), lambda data: _clock_of(datetime, data)),
    2: (date, lambda value: date.isoformat(value).encode(), lambda data: date.fromisoformat(data.decode())),
    3: (time, lambda value: _clock_bytes(time, value), lambda data: _clock_of(time, data)),
    4: (
        timedelta,
        lambda value: _TIMEDELTA.pack(value.days, value.seconds, value.microseconds),
        lambda data: timedelta(*_TIMEDELTA.unpack(data)),
    ),
    5: (Decimal, lambda value: Decimal.__str__(value).encode(), lambda data: Decimal(data.decode())),
    6: (UUID, lambda value: value.bytes, lambda data: UUID(bytes=data)),
}
"""Type, encoder and decoder by code. A datetime is also a date, so it comes first."""

EXTENDED_TYPES: Final = tuple(unfrozen(kind) for kind, _, _ in _TYPES.values())


def encode_extension(value: object) -> tuple[int, bytes]:
    """Return (code, data), or raise TypeError or ValueError."""
    for code, (kind, encode, _) in _TYPES.items():
        if isinstance(value, kind):
            return code, encode(value)
    raise TypeError(f"unsupported type {type(value).__name__}")


def decode_extension(code: int, data: bytes) -> Any:
    """Return a value that the client's own serializer has not written. JSON is safe for any client."""
    if code == JSON:
        return json.loads(data)
    if code in (PICKLE, CUSTOM):
        needed = 'serializer="pickle"' if code == PICKLE else "a custom serializer"
        raise ProtocolError(f"the value was written with {needed}, which this client does not use")
    if code == TYPED:
        raise TypeNeeded("the value holds objects; name their class, as in get(key, type=User)")
    if code not in _TYPES:
        raise ValueError(f"unknown extension type {code}")
    try:
        return _TYPES[code][2](data)
    except struct.error as error:
        raise ValueError(str(error)) from error
