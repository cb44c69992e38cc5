"""How Redis data maps to the native data model.

Values are stored as bytes. Names (members, fields and HyperLogLog items) are stored as text if they are valid UTF-8, so
that ``HSET cart tea 2`` and ``cache.hash("cart").get("tea")`` mean the same field. Reading never fails on a type: a pop
must be able to return whatever a native client has pushed.

Lookups do not convert: ``SISMEMBER key 5`` finds the member ``"5"`` but not ``5``, and ``LREM`` and ``LPOS`` find only
bytes.
"""

import datetime
import decimal
import json
from typing import Final
from uuid import UUID

import msgpack

from dynacache.common.encoding.compression import decompress, original_size
from dynacache.common.encoding.extensions import CUSTOM, JSON, PICKLE
from dynacache.common.encoding.members import decode_member
from dynacache.common.encoding.values import decode_value
from dynacache.common.namespaces.names import DEFAULT
from dynacache.common.wire.messages import PAYLOAD_COMPRESSED, PAYLOAD_MSGPACK, PAYLOAD_RAW
from dynacache.errors import ProtocolError

DATABASES: Final = 16
_TEXT: Final = b"\x03"
_BYTES: Final = b"\x04"
NAME_TYPES: Final = (_TEXT, _BYTES)
"""The first bytes of text and of binary members in `dynacache.common.encoding.members`."""
_EXTENSIONS: Final = frozenset((*range(0xC7, 0xCA), *range(0xD4, 0xD9)))
"""The first bytes of MessagePack extension types."""
_BIN_8: Final = b"\xc4"
"""The first byte of a short MessagePack binary. The second byte is its length."""


def namespace_of_database(number: int, database_zero: str = DEFAULT) -> str:
    """Return the namespace that a database number selects, given that of database 0."""
    return str(number) if number else database_zero


def member_of(name: bytes) -> str | bytes:
    """Return a member, field or item as a native client sees it."""
    try:
        return name.decode()
    except UnicodeDecodeError:
        return name


def stored_member(name: bytes) -> bytes:
    """Return a member, field or item as it is stored."""
    if name.isascii() or type(member_of(name)) is str:
        return _TEXT + name
    return _BYTES + name


def member_bytes(stored: bytes) -> bytes:
    """Return a stored member as a Redis client sees it."""
    if stored[:1] in NAME_TYPES:
        return stored[1:]
    try:
        return _render(decode_member(stored))
    except (TypeError, ValueError):
        return stored


def stored_element(value: bytes) -> bytes:
    """Return a list element as it is stored."""
    packed: bytes = msgpack.packb(value)
    return packed


def element_bytes(stored: bytes) -> bytes:
    """Return a stored list element as a Redis client sees it."""
    if stored[:1] == _BIN_8 and len(stored) > 1 and stored[1] == len(stored) - 2:
        return stored[2:]
    return value_bytes(PAYLOAD_MSGPACK, stored)


def value_bytes(flags: int, payload: bytes) -> bytes:
    """Return a stored value as a Redis client sees it. Raises ProtocolError if it cannot be decompressed."""
    if flags & PAYLOAD_COMPRESSED:
        payload = decompress(payload)
    if flags & PAYLOAD_RAW:
        return payload
    try:
        if payload and payload[0] in _EXTENSIONS:
            extension = msgpack.unpackb(payload)
            if isinstance(extension, msgpack.ExtType) and extension.code in (JSON, PICKLE, CUSTOM):
                return bytes(extension.data)
        return _render(decode_value(PAYLOAD_MSGPACK, payload))
    except (ProtocolError, TypeError, ValueError, RecursionError):
        return payload


def added_bytes(flags: int, payload: bytes) -> int:
    """Return by how much a stored value grows when it is decompressed."""
    if not flags & PAYLOAD_COMPRESSED:
        return 0
    return max(original_size(payload) - len(payload), 0)


def number_text(number: float) -> bytes:
    """Format a number without an exponent or trailing zeros, as ``INCRBYFLOAT`` does."""
    number += 0  # turns -0.0 into 0.0
    text = format(decimal.Decimal(repr(number)), "f")
    if "." in text:
        text = text.rstrip("0").rstrip(".")
    return text.encode()


def _render(value: object) -> bytes:
    """Return a native client's value as bytes, text or JSON. Raises TypeError if JSON cannot express it."""
    if isinstance(value, bytes):
        return bytes(value)
    if type(value) is int or type(value) is float:
        return number_text(value)
    if isinstance(value, datetime.date | datetime.time | decimal.Decimal | UUID):
        value = _json_compatible(value)
    if not isinstance(value, str):
        value = json.dumps(value, separators=(",", ":"), ensure_ascii=False, default=_json_compatible)
    return str(value).encode()


def _json_compatible(value: object) -> object:
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, decimal.Decimal | UUID):
        return str(value)
    if isinstance(value, set | frozenset):
        return sorted(value, key=repr)
    raise TypeError(type(value).__name__)
