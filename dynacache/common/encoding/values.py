"""Encodes keys and values for the wire.

Bytes travel as they are. Everything else is MessagePack, with extension types for sets and for the types in
`dynacache.common.encoding.extensions`. An accepted value comes back equal, except that tuples become lists (outside
sets), bytearrays and memoryviews become bytes, and subclasses such as OrderedDict become their base type unless they
hold more than that. Anything else is refused with InvalidRequest before it is sent.

MessagePack alone accepts values that it cannot return, such as maps with tuple keys, and its depth limits differ
between packing and unpacking. So containers are checked first, by the set of their elements' types, which runs in C.

Each value gets a packer of its own, because packing can run Python code and so switch threads.
"""

import contextlib
import functools
from collections.abc import Callable, Iterable, Sequence
from operator import itemgetter
from typing import Any, Final, TypeVar

import msgpack

from dynacache.common.encoding.compression import decompress
from dynacache.common.encoding.extensions import EXTENDED_TYPES, decode_extension, encode_extension
from dynacache.common.encoding.subclasses import check_subclass
from dynacache.common.namespaces.names import DEFAULT, qualify
from dynacache.common.wire.messages import (
    PAYLOAD_COMPRESSED,
    PAYLOAD_MSGPACK,
    PAYLOAD_RAW,
    USER_KEY_LIMIT_BYTES,
    VALUE_LIMIT_BYTES,
)
from dynacache.errors import InvalidRequest, ProtocolError

T = TypeVar("T")

Key = str | bytes
"""A key: str or bytes, 1 to 1,024 bytes long. A string and its UTF-8 encoding are the same key."""

DEPTH_LIMIT: Final = 64
"""The maximum nesting of lists, dicts and sets."""
INTEGER_MIN: Final = -(2**63)
INTEGER_MAX: Final = 2**64 - 1
_TOO_LARGE: Final = f"a value can be at most {VALUE_LIMIT_BYTES} bytes"
_MALFORMED: Final = "cannot decode the stored value"
_AS_DATETIME: Final = 3
"""How msgpack decodes its standard timestamp, which clients in other languages write."""
_ESCAPED: Final = frozenset(b"\0{")
"""A key that begins with one of these looks like a namespace prefix or may have a hash tag, and is escaped."""
SET, FROZENSET = 7, 8
"""Extension types."""
TUPLE: Final = 9
"""The extension type of a tuple in a loaded value (`dynacache.caching.results.builtin_types`)."""

_SCALARS: Final = frozenset({str, int, float, bool, type(None), bytes})
_SCALAR_BASES: Final = (str, int, float, bytes, bytearray, memoryview, *EXTENDED_TYPES)
_EXACT_SCALARS: Final = frozenset(_SCALAR_BASES)
_CONTAINERS: Final = (dict, list, tuple, set, frozenset)
_BYTES_LIKE: Final = (bytes, bytearray, memoryview)


def encode_key(key: Key, prefix: bytes = b"") -> bytes:
    """Return a key as it travels, in the namespace with this prefix. Raises InvalidRequest."""
    if isinstance(key, str):
        try:
            encoded = key.encode()
        except UnicodeEncodeError as error:
            raise InvalidRequest(f"a key must be valid Unicode, got {_shortened(key)}") from error
    elif type(key) is bytes:
        encoded = key
    elif isinstance(key, bytes):
        encoded = bytes(key)
    else:
        raise InvalidRequest(f"a key must be str or bytes, got {type(key).__name__}")
    if not encoded or len(encoded) > USER_KEY_LIMIT_BYTES:
        raise InvalidRequest(f"a key must be 1 to {USER_KEY_LIMIT_BYTES} bytes long, got {len(encoded)}")
    if prefix:
        return prefix + encoded
    return qualify(DEFAULT, encoded) if encoded[0] in _ESCAPED else encoded


def encode_keys(keys: Sequence[Key], prefix: bytes = b"") -> list[bytes]:
    """Return `encode_key` of each key. Ordinary keys are encoded and checked together, which is much faster."""
    with contextlib.suppress(TypeError, ValueError, IndexError):
        encoded: list[Any] = list(keys)
        if set(map(type, keys)) != {bytes}:
            encoded = list(map(str.encode, encoded))
        firsts = set(map(itemgetter(0), encoded))
        if max(map(len, encoded)) <= USER_KEY_LIMIT_BYTES and (prefix or firsts.isdisjoint(_ESCAPED)):
            return list(map(prefix.__add__, encoded)) if prefix else encoded
    return [encode_key(key, prefix) for key in keys]


def listed(name: str, given: Iterable[T]) -> list[T]:
    """Return several keys, fields or tags as a list. Refuses a single string, which would iterate by character."""
    if type(given) is not list and (isinstance(given, str | bytes) or not isinstance(given, Iterable)):
        raise InvalidRequest(f"{name}: got {given!r:.80}, expected a list of {name}")
    return list(given)


def encode_value(value: object) -> tuple[int, bytes]:
    """Return (payload flags, payload). Raises InvalidRequest for a value that cannot be stored."""
    if type(value) is bytes:
        return PAYLOAD_RAW, value if len(value) <= VALUE_LIMIT_BYTES else checked_size(value)
    if type(value) not in _SCALARS and isinstance(value, _BYTES_LIKE):
        check_subclass(value)
        return encode_value(bytes(value))
    return PAYLOAD_MSGPACK, encode_item(value, 0)


def encode_item(value: object, depth: int, *, is_sorted: bool = False) -> bytes:
    """Return the MessagePack of something that lies ``depth`` containers deep in a value. Raises InvalidRequest."""
    if type(value) not in _SCALARS:
        _check(value, depth)
    try:
        return checked_size(_pack(_in_order(value) if is_sorted else value))
    except OverflowError as error:
        raise InvalidRequest(f"an integer must be between {INTEGER_MIN} and {INTEGER_MAX}") from error
    except (TypeError, ValueError) as error:
        raise InvalidRequest(f"cannot store this value: {_shortened(error)}") from error


def checked_size(payload: bytes) -> bytes:
    """Return the payload, or raise InvalidRequest if it is too large."""
    if len(payload) > VALUE_LIMIT_BYTES:
        raise InvalidRequest(f"{_TOO_LARGE}, got {len(payload)}")
    return payload


def check_least_size(size_bytes: int) -> None:
    """Raise as `checked_size` does, for a payload that would have at least this size."""
    if size_bytes > VALUE_LIMIT_BYTES:
        raise InvalidRequest(f"{_TOO_LARGE}, got at least {size_bytes}")


def is_too_large(error: InvalidRequest) -> bool:
    """Return whether `checked_size` raised this error."""
    return str(error).startswith(_TOO_LARGE)


def encode_element(value: object) -> bytes:
    """Return the MessagePack payload of a list element. Raises InvalidRequest.

    Nodes find elements by their bytes, so dict keys are sorted to make equal values encode alike.
    """
    if isinstance(value, _BYTES_LIKE):
        if type(value) is not bytes:
            check_subclass(value)
        return _pack(checked_size(bytes(value)))
    return encode_item(value, 0, is_sorted=type(value) not in _SCALARS)


def decode_value(payload_flags: int, payload: bytes, hook: Callable[[int, bytes], Any] | None = None) -> Any:
    """Return the value, or raise ProtocolError with the payload. A ``hook`` decodes all extension types."""
    try:
        if payload_flags & PAYLOAD_COMPRESSED:
            payload = decompress(payload)
        if payload_flags & PAYLOAD_RAW:
            return payload
        return msgpack.unpackb(payload, strict_map_key=False, ext_hook=hook or _extension, timestamp=_AS_DATETIME)
    except ProtocolError as error:
        error.payload = payload
        raise
    except (ValueError, TypeError, ArithmeticError, RecursionError, msgpack.UnpackException) as error:
        failure = ProtocolError(f"{_MALFORMED}: {_shortened(error)}")
        failure.payload = payload
        raise failure from error


def decoder_for(own_code: int, loads: Callable[[bytes], Any]) -> Callable[[int, bytes], Any]:
    """Return the `decode_value` of a client whose serializer has this extension code and this ``loads``."""

    def hook(code: int, data: bytes) -> Any:
        return loads(data) if code == own_code else _extension(code, data)

    return lambda payload_flags, payload: decode_value(payload_flags, payload, hook)


def is_malformed(error: ProtocolError) -> bool:
    """Return whether `decode_value` raised this error for a payload that no serializer could have read either."""
    return str(error).startswith(_MALFORMED)


def pack_checked(value: object) -> bytes:
    """Return the payload of a value that `encode_value` has accepted, and that may since contain extension values."""
    return checked_size(_pack(value))


def _pack(value: object) -> bytes:
    packed: bytes = msgpack.Packer(buf_size=256, default=_extended).pack(value)
    return packed


def _extended(value: object) -> msgpack.ExtType:
    if isinstance(value, set | frozenset):
        header = msgpack.Packer(buf_size=8).pack_array_header(len(value))
        return msgpack.ExtType(
            SET if isinstance(value, set) else FROZENSET, header + b"".join(sorted(map(_pack, value)))
        )
    if isinstance(value, int):
        raise OverflowError  # msgpack passes on the integers that it cannot pack
    return msgpack.ExtType(*encode_extension(value))


def _extension(code: int, data: bytes, depth: int = 0) -> Any:
    if code not in (SET, FROZENSET, TUPLE):
        return decode_extension(code, data)
    if depth >= DEPTH_LIMIT:
        raise ValueError("sets or tuples are nested too deeply")
    inner = functools.partial(_extension, depth=depth + 1)
    if code == TUPLE:
        return tuple(msgpack.unpackb(data, strict_map_key=False, ext_hook=inner, timestamp=_AS_DATETIME))
    members = msgpack.unpackb(data, use_list=False, strict_map_key=False, ext_hook=inner, timestamp=_AS_DATETIME)
    return set(members) if code == SET else frozenset(members)


def _in_order(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _in_order(value[key]) for key in sorted(value, key=_pack)}
    return [_in_order(element) for element in value] if isinstance(value, list | tuple) else value


def _check(value: object, depth: int) -> None:
    """Refuse what would not survive the round trip."""
    if type(value) not in _CONTAINERS:
        if type(value) in _EXACT_SCALARS:
            return
        if not isinstance(value, _SCALAR_BASES + _CONTAINERS) or isinstance(value, msgpack.ExtType):
            raise InvalidRequest(
                "a value must be bytes, str, int, float, bool, None, a datetime, date, time, timedelta, Decimal or "
                f"UUID, or a list, dict or set of these, got {type(value).__name__}; other types need a serializer"
            )
        check_subclass(value)
        if not isinstance(value, _CONTAINERS):
            return
    if depth >= DEPTH_LIMIT:
        raise InvalidRequest(f"a value can be nested at most {DEPTH_LIMIT} deep")
    if isinstance(value, dict):
        if not _SCALARS.issuperset(map(type, value)):
            _check_map_keys(value)
        inside: Any = value.values()
    else:
        inside = value
    if not _SCALARS.issuperset(map(type, inside)):
        for element in inside:
            if type(element) not in _SCALARS:
                _check(element, depth + 1)


def _check_map_keys(value: dict[Any, Any]) -> None:
    for key in value:
        if key is not None and not isinstance(key, _SCALAR_BASES):
            raise InvalidRequest(f"a dict key must be a single value such as str or int, got {type(key).__name__}")
        check_subclass(key)


def _shortened(what: object) -> str:
    return ascii(what if isinstance(what, str) else str(what))[:100]
