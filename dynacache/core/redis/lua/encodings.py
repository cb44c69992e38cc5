"""The libraries ``cjson`` and ``cmsgpack``."""

import json
import math
import re
import struct
from collections.abc import Sized
from itertools import chain
from typing import Final

import msgpack

from dynacache.core.redis.lua.budget import VALUE_BYTES
from dynacache.core.redis.lua.values import (
    Arguments,
    LuaError,
    LuaValue,
    Results,
    Tables,
    number_text,
    to_int64,
    too_deep,
    type_of,
)

_ESCAPED: Final = re.compile(rb'[\x00-\x1f"/\\\x7f]')
_ESCAPES: Final = {
    **{bytes([code]): b"\\u%04x" % code for code in (*range(32), 127)},
    b"\b": rb"\b",
    b"\t": rb"\t",
    b"\n": rb"\n",
    b"\f": rb"\f",
    b"\r": rb"\r",
    b'"': rb"\"",
    b"/": rb"\/",
    b"\\": rb"\\",
}
_ESCAPED_BYTES: Final = b"".join(_ESCAPES)
_JSON_EXPECTATIONS: Final = {
    "Expecting property": "object key string",
    "Expecting ':'": "colon",
    "Expecting ','": "comma or end",
    "Extra data": "the end",
}
"""The token that cjson reports as expected, by the prefix of Python's error message."""
_SPARSE_LENGTH: Final = 10
"""An array up to this long may have any number of holes. In a longer one, half of the elements must be present."""
_MSGPACK_DEPTH: Final = 16
"""Deeper tables are packed as nil."""
_FLOAT32_MAX: Final = 3.4028234663852886e38


def json_encode(tables: Tables, arguments: Arguments) -> bytes:
    """Implement ``cjson.encode``."""
    if len(arguments.values) != 1:
        raise arguments.error(0, "expected 1 argument")
    (value,) = arguments.values
    return _to_json(tables, value, depth=0)


def _to_json(tables: Tables, value: LuaValue, depth: int) -> bytes:
    kind = type_of(value)
    if kind == "string":
        escape_count = len(value) - len(value.translate(None, delete=_ESCAPED_BYTES))
        tables.budget.allocate(values=escape_count)
        return b'"%b"' % _ESCAPED.sub(lambda match: _ESCAPES[match.group()], value)
    if kind == "number":
        if not math.isfinite(value):
            raise LuaError("Cannot serialise number: must not be NaN or Inf")
        return number_text(value)
    if kind == "boolean":
        return b"true" if value else b"false"
    if kind in ("nil", "userdata"):
        return b"null"
    if kind != "table":
        raise LuaError(f"Cannot serialise {kind}: type not supported")
    items = tables.items(value, depth)
    has_only_indexes = all(type(key) is int and key > 0 for key, _ in items)
    if items and has_only_indexes:
        return _json_array(tables, dict(items), depth)
    return _json_object(tables, items, depth)


def _json_array(tables: Tables, elements: dict[int, LuaValue], depth: int) -> bytes:
    length = max(elements)
    if length > max(_SPARSE_LENGTH, 2 * len(elements)):
        raise LuaError("Cannot serialise table: excessively sparse array")
    body = b",".join([_to_json(tables, elements.get(index), depth + 1) for index in range(1, length + 1)])
    return b"[%b]" % body


def _json_object(tables: Tables, items: list[tuple[LuaValue, LuaValue]], depth: int) -> bytes:
    members = []
    for key, value in items:
        if type_of(key) not in ("string", "number"):
            raise LuaError(f"Cannot serialise {type_of(key)}: table key must be a number or string")
        name = _to_json(tables, key, depth)
        if type(key) is not bytes:
            name = b'"%b"' % name
        members.append(b"%b:%b" % (name, _to_json(tables, value, depth + 1)))
    return b"{%b}" % b",".join(members)


def json_decode(tables: Tables, arguments: Arguments) -> LuaValue:
    """Implement ``cjson.decode``."""
    if len(arguments.values) != 1:
        raise arguments.error(0, "expected 1 argument")
    data = arguments.string(0)
    estimated_values = sum(map(data.count, b",:[{"))
    tables.budget.allocate(values=estimated_values, size_bytes=len(data))
    try:
        decoded = json.loads(data.decode(errors="surrogateescape"), parse_int=float, strict=False)
        decoded = _encode_strings(decoded)
    except json.JSONDecodeError as error:
        raise _syntax_error(error) from None
    except UnicodeEncodeError:
        raise LuaError("Expected value but found invalid unicode escape code") from None
    except RecursionError:
        raise too_deep() from None
    return tables.to_lua(decoded, none=tables.null)


def _syntax_error(error: json.JSONDecodeError) -> LuaError:
    """Translate an error of Python's parser into cjson's words."""
    expected = "value"
    for prefix, token in _JSON_EXPECTATIONS.items():
        if error.msg.startswith(prefix):
            expected = token
    found = "T_END" if error.pos >= len(error.doc) else "invalid token"
    return LuaError(f"Expected {expected} but found {found} at character {error.pos + 1}")


def _encode_strings(value: object) -> object:
    """Return decoded JSON with bytes in place of every string."""
    if type(value) is str:
        return value.encode(errors="surrogateescape")
    if type(value) is dict:
        return {_encode_strings(key): _encode_strings(item) for key, item in value.items()}
    if type(value) is list:
        return [_encode_strings(item) for item in value]
    return value


def msgpack_pack(tables: Tables, arguments: Arguments) -> bytes:
    """Implement ``cmsgpack.pack``."""
    if not arguments.values:
        raise arguments.error(-1, "MessagePack pack needs input.")
    packer = msgpack.Packer(use_bin_type=False)
    return b"".join([_pack(tables, packer, value, depth=0) for value in arguments.values])


def _pack(tables: Tables, packer: msgpack.Packer, value: LuaValue, depth: int) -> bytes:
    kind = type_of(value)
    if kind == "table" and depth < _MSGPACK_DEPTH:
        return _pack_table(tables, packer, value, depth)
    if kind == "number":
        return _pack_number(packer, value)
    if kind == "string" and 32 <= len(value) < 256:  # the packer has "str 8" only for text
        return b"\xd9%c%b" % (len(value), value)
    if kind in ("string", "boolean"):
        return bytes(packer.pack(value))
    return bytes(packer.pack(None))


def _pack_table(tables: Tables, packer: msgpack.Packer, table: LuaValue, depth: int) -> bytes:
    items = tables.items(table, depth)
    is_array = all(type(key) is int and 0 < key <= len(items) for key, _ in items)
    if is_array:
        header = packer.pack_array_header(len(items))
        elements = [value for _, value in sorted(items)]
    else:
        header = packer.pack_map_header(len(items))
        elements = list(chain.from_iterable(items))
    packed = [_pack(tables, packer, element, depth + 1) for element in elements]
    return b"".join([header, *packed])


def _pack_number(packer: msgpack.Packer, number: float) -> bytes:
    """Pack a number as the first type that represents it exactly: an integer, a 32-bit float or a 64-bit float."""
    integer = to_int64(number)
    if integer == number:
        return bytes(packer.pack(integer))
    if math.isinf(number) or abs(number) <= _FLOAT32_MAX:
        float32 = struct.pack(">f", number)
        (rounded,) = struct.unpack(">f", float32)
        if rounded == number:
            return b"\xca" + float32
    return bytes(packer.pack(number))


def msgpack_unpack(tables: Tables, arguments: Arguments) -> Results:
    """Implement ``cmsgpack.unpack``."""
    data = arguments.string(0)
    results = Results()
    tables.budget.allocate(size_bytes=len(data))

    def charge(container: Sized) -> Sized:
        tables.budget.allocate(values=1 + len(container))
        return container

    length_limit = min(len(data), tables.budget.available_bytes // VALUE_BYTES)
    unpacker = msgpack.Unpacker(
        raw=True,
        strict_map_key=False,
        max_array_len=length_limit,
        max_map_len=length_limit,
        list_hook=charge,
        object_hook=charge,
    )
    unpacker.feed(data)
    try:
        while unpacker.tell() < len(data):
            value = unpacker.unpack()
            _check_unpacked(value)
            results.append(tables.to_lua(value))
    except msgpack.OutOfData:
        raise LuaError("Missing bytes in input.") from None
    except (RecursionError, msgpack.StackError):
        raise too_deep() from None
    except (ValueError, TypeError):
        raise LuaError("Bad data format in input.") from None
    return results


def _check_unpacked(value: object) -> None:
    """Refuse extension types, which would reach the script as Python objects, and keys that no table can have."""
    if type(value) is dict:
        if any(key is None or key != key for key in value):  # nil or NaN
            raise ValueError
        for item in chain(value.keys(), value.values()):
            _check_unpacked(item)
    elif type(value) is list:
        for item in value:
            _check_unpacked(item)
    elif value is not None and type(value) not in (bytes, int, float, bool):
        raise ValueError
