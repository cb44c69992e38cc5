"""Converts between JSON and the values that the Python client sees.

A JSON value is stored and returned as it is. A value that JSON cannot express travels in the *extended* encoding, in
which an object with a single member such as ``{"$bytes": "AAE="}`` stands for another type. The request or response
then says so beside the value, so plain JSON is never reinterpreted.
"""

import base64
import codecs
import contextlib
import json
import math
from collections.abc import Callable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from email.message import Message
from functools import lru_cache
from itertools import islice
from typing import Any, Final, NoReturn
from uuid import UUID

import attrs
import msgpack

from dynacache.client.serializers import Codec
from dynacache.common.encoding.compression import decompress
from dynacache.common.encoding.extensions import JSON
from dynacache.common.encoding.values import DEPTH_LIMIT, checked_size, decode_value, encode_element, encode_value
from dynacache.common.wire.messages import PAYLOAD_COMPRESSED, PAYLOAD_MSGPACK
from dynacache.errors import InvalidRequest, ProtocolError
from dynacache.server.gateway.http.messages import BINARY
from dynacache.server.gateway.http.problems import Problem

ENVELOPE_DEPTH: Final = 2
"""How deep a value can lie in the body of a POST."""
EXTENDED: Final = "extended"
_PLAIN: Final = frozenset({str, int, bool, type(None)})
_CONTAINERS: Final = frozenset({list, dict})
_NO_CHARSETS: Final = frozenset({"charmap", "idna", "punycode", "raw-unicode-escape", "undefined", "unicode-escape"})
"""Python's text codecs that are not character sets."""
TOO_DEEP: Final = f"a value can be nested at most {DEPTH_LIMIT} deep"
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
TAGS: Final = frozenset({*_SCALARS, "$set", "$map", "$opaque"})


@attrs.define
class Opaque:
    """A stored value that the node cannot decode, or must not, such as a pickle."""

    reason: str


def needs_json(error: InvalidRequest) -> bool:
    """MessagePack cannot hold integers beyond 64 bits or lone surrogates. Every client also reads JSON payloads."""
    return isinstance(error.__cause__, OverflowError | UnicodeError)


def _as_json(value: Any, error: InvalidRequest) -> bytes:
    if not needs_json(error) or not is_plain(value):
        raise error
    return checked_size(msgpack.packb(msgpack.ExtType(JSON, json.dumps(value, separators=(",", ":")).encode())))


def _encode(value: Any) -> tuple[int, bytes]:
    if type(value) is Stored:
        return value.flags, value.payload
    if type(value) in _CONTAINERS and is_within(value, DEPTH_LIMIT):
        # Strict packing refuses whatever needs the client's check of each element, which takes far longer.
        with contextlib.suppress(OverflowError, TypeError, ValueError):
            return PAYLOAD_MSGPACK, checked_size(msgpack.Packer(buf_size=1024, strict_types=True).pack(value))
    try:
        return encode_value(value)
    except InvalidRequest as error:
        return PAYLOAD_MSGPACK, _as_json(value, error)


def _encode_element(value: Any) -> bytes:
    if type(value) is Stored:
        return value.payload
    try:
        return encode_element(value)
    except InvalidRequest as error:
        return _as_json(value, error)


@attrs.define(eq=False)
class Stored:
    """An encoded value, which may be large; see `rendering` and `bodies`."""

    flags: int
    payload: bytes

    def is_within(self, size_bytes: int) -> bool:
        """Return whether it is known to be at most this large."""
        return len(self.payload) <= size_bytes and not self.flags & PAYLOAD_COMPRESSED

    def inflated(self) -> "Stored":
        """Return it uncompressed, if that is possible."""
        if self.flags & PAYLOAD_COMPRESSED:
            with contextlib.suppress(ProtocolError):
                return Stored(self.flags & ~PAYLOAD_COMPRESSED, decompress(self.payload))
        return self

    def decoded(self) -> Any:
        """Return the whole value."""
        try:
            return decode_value(self.flags, self.payload)
        except ProtocolError as error:
            return Opaque(str(error))


CODEC: Final = Codec(_encode, _encode_element, Stored)


def shown(value: object) -> str:
    """Quote the start of a JSON value for an error message."""
    return "".join(islice(_json_pieces(value), 80))[:80]


def _json_pieces(value: object) -> Iterator[str]:
    """Like ``JSONEncoder.iterencode``, whose closures would keep the value alive in a cycle."""
    if isinstance(value, dict):
        yield "{"
        for at, (key, each) in enumerate(value.items()):
            yield from [", "] if at else ()
            yield from _json_pieces(key)
            yield ": "
            yield from _json_pieces(each)
        yield "}"
    elif isinstance(value, list | tuple):
        yield "["
        for at, each in enumerate(value):
            yield from [", "] if at else ()
            yield from _json_pieces(each)
        yield "]"
    else:
        yield json.dumps(value, ensure_ascii=False, default=repr)


@lru_cache(64)
def media_type_of(content_type: str) -> tuple[str, str]:
    """Return the type and the charset of a ``Content-Type``."""
    header = Message()
    header["content-type"] = content_type
    return content_type.partition(";")[0].strip().lower(), header.get_content_charset() or "utf-8"


def value_of_body(body: bytearray, content_type: str) -> Any:
    """Return the value that a PUT stores. Raises InvalidRequest or a Problem."""
    media_type, charset = media_type_of(content_type)
    if media_type != "text/plain":
        return parse_json(body) if media_type == "application/json" else bytes(body)
    try:
        if codecs.lookup(charset).name not in _NO_CHARSETS:
            return body.decode(charset)
    except UnicodeError:
        raise InvalidRequest(f"the body is not {charset.upper()}; send other data as {BINARY}") from None
    except (LookupError, ValueError):
        pass
    raise Problem(415, "UnsupportedEncoding", f"charset: got {charset!r:.80}, expected one such as utf-8")


def parse_json(body: bytes | bytearray, envelope_depth: int = 0) -> Any:
    """Parse a small body; `bodies` parses any. Raises InvalidRequest."""
    try:
        text = text_of(body)
        document = DECODER.decode(text)
    except (RecursionError, ValueError) as error:
        raise not_json(error) from None
    if text.count("[") + text.count("{") > DEPTH_LIMIT and not is_within(document, DEPTH_LIMIT + envelope_depth):
        raise InvalidRequest(TOO_DEEP)
    return document


def text_of(body: bytes | bytearray) -> str:
    """Decode a JSON body. Raises UnicodeError."""
    return body.decode("utf-8" if body.startswith(b'{"') else json.detect_encoding(body), "surrogatepass")


def not_json(error: RecursionError | ValueError) -> InvalidRequest:
    """Explain an error of `text_of` or `DECODER`."""
    if isinstance(error, InvalidRequest):
        return error
    if isinstance(error, json.JSONDecodeError | UnicodeError):
        reason = "it is not UTF-8" if isinstance(error, UnicodeError) else error
        return InvalidRequest(f"the body is not valid JSON: {reason}")
    return InvalidRequest(TOO_DEEP if isinstance(error, RecursionError) else "an integer can have at most 4,300 digits")


def is_within(document: Any, depth: int) -> bool:
    """Return whether lists and dicts are nested at most this deep."""
    level = [document]
    for _ in range(depth + 1):
        if _CONTAINERS.isdisjoint(map(type, level)):
            return True
        level = [
            inner
            for outer in level
            if type(outer) in _CONTAINERS
            for inner in (outer.values() if type(outer) is dict else outer)
        ]
    return False


def _refuse_constant(text: str) -> NoReturn:
    raise InvalidRequest(f"the body is not valid JSON: {text} is not a JSON number")


def _finite(text: str) -> float:
    if math.isinf(number := float(text)):
        raise InvalidRequest(f"{text:.40} is beyond the range of a 64-bit float")
    return number


DECODER: Final = json.JSONDecoder(parse_constant=_refuse_constant, parse_float=_finite)


def to_json(name: str, value: Any) -> dict[str, Any]:
    """Return the members of a response that carry a value: the value under ``name``, and its encoding if needed."""
    try:
        return {name: value} if is_plain(value) else {name: to_extended(value), "encoding": EXTENDED}
    except RecursionError:
        return to_json(name, Opaque("the value is nested too deeply"))


def key_to_json(key: bytes) -> Any:
    """Return a key or tag as a string, or as ``$bytes`` if it is not UTF-8."""
    try:
        return key.decode()
    except UnicodeDecodeError:
        return to_extended(key)


def is_plain(value: Any) -> bool:
    """Return whether JSON can express a value."""
    if isinstance(value, dict):
        return {str}.issuperset(map(type, value)) and is_plain(list(value.values()))
    if isinstance(value, list | tuple):
        return _PLAIN.issuperset(map(type, value)) or all(map(is_plain, value))
    return type(value) in _PLAIN or (type(value) is float and math.isfinite(value))


def to_extended(value: Any) -> Any:
    """Return a value's document in the extended encoding."""
    if isinstance(value, dict):
        if {str}.issuperset(map(type, value)) and tag_of(value) is None:
            return {key: to_extended(each) for key, each in value.items()}
        return {"$map": [to_extended(pair) for pair in value.items()]}
    if isinstance(value, list | tuple):
        return [to_extended(each) for each in value]
    if isinstance(value, set | frozenset):
        return {"$set": sorted(map(to_extended, value), key=json.dumps)}
    if is_plain(value):
        return value
    for tag, (kind, write, _) in _SCALARS.items():
        if isinstance(value, kind):
            return {tag: write(value)}
    return {"$opaque": value.reason if isinstance(value, Opaque) else "an unknown type"}


def tag_of(value: dict[str, Any]) -> str | None:
    """Return the tag of an object that stands for another type in the extended encoding."""
    return next(iter(value)) if len(value) == 1 and TAGS.issuperset(value) else None


def from_extended(document: Any) -> Any:
    """Return the value that a document in the extended encoding stands for. Raises InvalidRequest."""
    if isinstance(document, list):
        return [from_extended(each) for each in document]
    if not isinstance(document, dict):
        return document
    tag = tag_of(document)
    if tag is None:
        return {key: from_extended(each) for key, each in document.items()}
    content = document[tag]
    try:
        if tag in _SCALARS and isinstance(content, str):
            return _SCALARS[tag][2](content)
        if tag == "$set" and isinstance(content, list):
            return set(map(hashable, from_extended(content)))
        if tag == "$map" and isinstance(content, list) and all(isinstance(each, list) for each in content):
            return {hashable(key): each for key, each in from_extended(content)}
    except (ValueError, TypeError, ArithmeticError):
        pass
    raise InvalidRequest(f"{tag}: {shown(content)} is not a valid value of this type")


def hashable(value: Any) -> Any:
    """Return a value in the form that Python needs for a member of a set."""
    if isinstance(value, list):
        return tuple(map(hashable, value))
    return frozenset(value) if isinstance(value, set) else value
