"""Converts between JSON and the values that the Python client sees.

A JSON value is stored and returned as it is. A value that JSON cannot express travels in the *extended* encoding, in
which an object with a single member such as ``{"$bytes": "AAE="}`` stands for another type. The request or response
then says so beside the value, so plain JSON is never reinterpreted.
"""

import base64
import json
import math
import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final, NoReturn
from uuid import UUID

import attrs
import msgpack

from dynacache.client.extensions import JSON
from dynacache.client.serializers import Codec
from dynacache.client.values import DEPTH_LIMIT, checked_size, decode_value, encode_element, encode_value
from dynacache.errors import InvalidRequest, ProtocolError
from dynacache.wire.messages import PAYLOAD_MSGPACK

ELEMENTS_LIMIT: Final = 100_000
"""Array items and object members in one body. Each costs the event loop far more time and memory than its text."""
EXTENDED: Final = "extended"
_PLAIN: Final = frozenset({str, int, bool, type(None)})
_CONTAINERS: Final = frozenset({list, dict})
_STRING: Final = re.compile(rb'"(?:[^"\\]++|\\.)*+"?')
_MICROSECOND: Final = timedelta(microseconds=1)
_SCALARS: Final[dict[str, tuple[type, Callable[[Any], str], Callable[[str], Any]]]] = {
    "$bytes": (bytes, lambda value: base64.b64encode(value).decode(), lambda text: base64.b64decode(text, None, True)),
    "$float": (float, repr, float),
    "$decimal": (Decimal, str, Decimal),
    "$uuid": (UUID, str, UUID),
    "$datetime": (datetime, datetime.isoformat, datetime.fromisoformat),
    "$date": (date, date.isoformat, date.fromisoformat),
    "$time": (time, time.isoformat, time.fromisoformat),
    "$timedelta": (
        timedelta,
        lambda value: str(Decimal(value // _MICROSECOND) / 10**6),
        lambda text: timedelta(seconds=float(text)),
    ),
}
"""Type, writer and reader by tag. A datetime is also a date, so it comes first."""
_TAGS: Final = frozenset({*_SCALARS, "$set", "$map", "$opaque"})


@attrs.frozen
class _Opaque:
    """A stored value that the node cannot decode, or must not, such as a pickle."""

    reason: str


def _as_json(value: Any, error: InvalidRequest) -> bytes:
    """MessagePack cannot hold integers beyond 64 bits or lone surrogates. Every client also reads JSON payloads."""
    if not isinstance(error.__cause__, OverflowError | UnicodeError) or not _is_plain(value):
        raise error
    return checked_size(msgpack.packb(msgpack.ExtType(JSON, json.dumps(value, separators=(",", ":")).encode())))


def _encode(value: Any) -> tuple[int, bytes]:
    try:
        return encode_value(value)
    except InvalidRequest as error:
        return PAYLOAD_MSGPACK, _as_json(value, error)


def _encode_element(value: Any) -> bytes:
    try:
        return encode_element(value)
    except InvalidRequest as error:
        return _as_json(value, error)


def _decode(flags: int, payload: bytes) -> Any:
    try:
        return decode_value(flags, payload)
    except ProtocolError as error:
        return _Opaque(str(error))


CODEC: Final = Codec(_encode, _encode_element, _decode)


def shown(value: object) -> str:
    """Quote the start of a JSON value for an error message."""
    return json.dumps(value, ensure_ascii=False, default=repr)[:80]


def parse_json(body: bytes, envelope_depth: int = 0) -> Any:
    """Parse a request body. Raises InvalidRequest."""
    if _elements(body) > ELEMENTS_LIMIT and _elements(_STRING.sub(b"", body)) > ELEMENTS_LIMIT:
        raise InvalidRequest(f"the body has more than {ELEMENTS_LIMIT} JSON elements; store it as bytes with PUT")
    too_deep = InvalidRequest(f"a value can be nested at most {DEPTH_LIMIT} deep")
    try:
        document = json.loads(body, parse_constant=_refuse_constant, parse_float=_finite)
    except json.JSONDecodeError as error:
        raise InvalidRequest(f"the body is not valid JSON: {error}") from error
    except UnicodeError as error:
        raise InvalidRequest("the body is not valid JSON: it is not UTF-8") from error
    except ValueError as error:
        raise InvalidRequest("an integer can have at most 4,300 digits") from error
    except RecursionError:
        raise too_deep from None
    level = [document]
    for _ in range(DEPTH_LIMIT + envelope_depth + 1):
        if _CONTAINERS.isdisjoint(map(type, level)):
            return document
        level = [
            inner
            for outer in level
            if type(outer) in _CONTAINERS
            for inner in (outer.values() if type(outer) is dict else outer)
        ]
    raise too_deep


def _elements(text: bytes) -> int:
    return sum(map(text.count, b",[{"))


def _refuse_constant(text: str) -> NoReturn:
    raise InvalidRequest(f"the body is not valid JSON: {text} is not a JSON number")


def _finite(text: str) -> float:
    if math.isinf(number := float(text)):
        raise InvalidRequest(f"{text:.40} is beyond the range of a 64-bit float")
    return number


def to_json(name: str, value: Any) -> dict[str, Any]:
    """Return the members of a response that carry a value: the value under ``name``, and its encoding if needed."""
    try:
        return {name: value} if _is_plain(value) else {name: _to_extended(value), "encoding": EXTENDED}
    except RecursionError:
        return to_json(name, _Opaque("the value is nested too deeply"))


def key_to_json(key: bytes) -> Any:
    """Return a key or tag as a string, or as ``$bytes`` if it is not UTF-8."""
    try:
        return key.decode()
    except UnicodeDecodeError:
        return _to_extended(key)


def _is_plain(value: Any) -> bool:
    if isinstance(value, dict):
        return {str}.issuperset(map(type, value)) and _is_plain(list(value.values()))
    if isinstance(value, list | tuple):
        return _PLAIN.issuperset(map(type, value)) or all(map(_is_plain, value))
    return type(value) in _PLAIN or (type(value) is float and math.isfinite(value))


def _to_extended(value: Any) -> Any:
    if isinstance(value, dict):
        if {str}.issuperset(map(type, value)) and _tag_of(value) is None:
            return {key: _to_extended(each) for key, each in value.items()}
        return {"$map": [_to_extended(pair) for pair in value.items()]}
    if isinstance(value, list | tuple):
        return [_to_extended(each) for each in value]
    if isinstance(value, set | frozenset):
        return {"$set": sorted(map(_to_extended, value), key=json.dumps)}
    if _is_plain(value):
        return value
    for tag, (kind, write, _) in _SCALARS.items():
        if isinstance(value, kind):
            return {tag: write(value)}
    return {"$opaque": value.reason if isinstance(value, _Opaque) else "an unknown type"}


def _tag_of(value: dict[str, Any]) -> str | None:
    return next(iter(value)) if len(value) == 1 and _TAGS.issuperset(value) else None


def from_extended(document: Any) -> Any:
    """Return the value that a document in the extended encoding stands for. Raises InvalidRequest."""
    if isinstance(document, list):
        return [from_extended(each) for each in document]
    if not isinstance(document, dict):
        return document
    tag = _tag_of(document)
    if tag is None:
        return {key: from_extended(each) for key, each in document.items()}
    content = document[tag]
    try:
        if tag in _SCALARS and isinstance(content, str):
            return _SCALARS[tag][2](content)
        if tag == "$set" and isinstance(content, list):
            return set(map(hashable, from_extended(content)))
        if tag == "$map" and isinstance(content, list) and {list}.issuperset(map(type, content)):
            return {hashable(key): each for key, each in from_extended(content)}
    except (ValueError, TypeError, ArithmeticError):
        pass
    raise InvalidRequest(f"{tag}: {shown(content)} is not a valid value of this type")


def hashable(value: Any) -> Any:
    """Return a value in the form that Python needs for a member of a set."""
    if isinstance(value, list):
        return tuple(map(hashable, value))
    return frozenset(value) if isinstance(value, set) else value
