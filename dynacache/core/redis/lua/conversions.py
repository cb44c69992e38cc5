"""Redis 7.0's conversions between replies and Lua values."""

from itertools import chain
from typing import Any

from dynacache.core.redis.lua.values import LuaValue, Tables, to_int64, type_of
from dynacache.core.redis.replies import NULL_ARRAY, CommandError, Pairs, Reply, Rows, Text, Unordered, score_text


def from_reply(reply: Any, protocol: int) -> Any:
    """Return a command's reply as a script sees it, with lists and dicts for tables, or a chain if it is long."""
    kind = type(reply)
    if kind is bytes:
        return reply
    if kind is int or kind is bool:
        return int(reply)
    if kind is str:
        return {b"ok": reply.encode()}
    if isinstance(reply, CommandError):
        return {b"err": reply.text.encode(errors="replace")}
    is_resp3 = protocol == 3
    if reply is None or reply is NULL_ARRAY:
        return None if is_resp3 else False
    if kind is float:
        return {b"double": reply} if is_resp3 else score_text(reply)
    if kind is Text:
        text = reply.text.encode()
        return {b"verbatim_string": {b"string": text, b"format": b"txt"}} if is_resp3 else text
    return _from_aggregate(reply, protocol)


def _from_aggregate(reply: Any, protocol: int) -> object:
    """Convert an array, map or set."""
    kind = type(reply)
    is_resp3 = protocol == 3
    if kind is Rows:
        is_map_or_set = is_resp3 and type(reply.convert([])) in (dict, Unordered)
        if is_map_or_set:
            return from_reply(reply.convert(list(reply.items)), protocol)
        return chain.from_iterable(from_reply(part, protocol) for part in reply.converted())
    if is_resp3 and kind is dict:
        return {b"map": {from_reply(key, protocol=2): from_reply(value, protocol=3) for key, value in reply.items()}}
    if is_resp3 and kind is Unordered:
        return {b"set": dict.fromkeys(reply, True)}
    if kind is dict:
        reply = chain.from_iterable(reply.items())
    elif kind is Pairs and not is_resp3:
        reply = chain.from_iterable(reply)
    return [from_reply(item, protocol) for item in reply]


def to_reply(tables: Tables, value: LuaValue, protocol: int, depth: int = 0) -> Reply:
    """Return the reply for a script's result. ``protocol`` is the one that the script chose."""
    kind = type_of(value)
    if kind == "string":
        return value
    if kind == "number":
        return to_int64(value)
    if value is True:
        return 1
    if value is False:
        return 0 if protocol == 3 else None
    if kind != "table":
        return None
    # In a dict, the key True would be the same as the index 1.
    fields = {key: item for key, item in tables.items(value, depth) if type(key) is not bool}
    scalar = _scalar_reply(tables, fields, depth)
    if scalar is not None:
        return scalar
    return _aggregate_reply(tables, fields, protocol, depth)


def _scalar_reply(tables: Tables, fields: dict[LuaValue, LuaValue], depth: int) -> Reply:
    """Return the reply for a table such as ``{ok = "done"}``, or None if it has no such field."""
    if type(fields.get(b"err")) is bytes:
        return CommandError(single_line(fields[b"err"]))
    if type(fields.get(b"ok")) is bytes:
        return single_line(fields[b"ok"])
    if type_of(fields.get(b"double")) == "number":
        return float(fields[b"double"])
    if type(fields.get(b"big_number")) is bytes:
        return single_line(fields[b"big_number"]).encode(errors="surrogateescape")
    if type_of(fields.get(b"verbatim_string")) == "table":
        text = dict(tables.items(fields[b"verbatim_string"], depth + 1)).get(b"string")
        if type(text) is bytes:
            return Text(text.decode(errors="surrogateescape"))
    return None


def _aggregate_reply(tables: Tables, fields: dict[LuaValue, LuaValue], protocol: int, depth: int) -> Reply:
    """Return a table as a map, a set, or an array that ends at the first nil."""

    def convert(item: LuaValue) -> Reply:
        return to_reply(tables, item, protocol, depth + 1)

    if type_of(fields.get(b"map")) == "table":
        pairs = [(convert(key), convert(item)) for key, item in tables.items(fields[b"map"], depth + 1)]
        has_plain_keys = all(type(key) in (bytes, int) for key, _ in pairs)
        is_map = has_plain_keys and len(dict(pairs)) == len(pairs)
        return dict(pairs) if is_map else Pairs(pairs)
    if type_of(fields.get(b"set")) == "table":
        return Unordered(convert(key) for key, _ in tables.items(fields[b"set"], depth + 1))
    elements = []
    index = 1
    while index in fields:
        elements.append(convert(fields[index]))
        index += 1
    return elements


def single_line(text: bytes) -> str:
    """Make a script's text fit a status or error reply. It ends at a NUL, and line breaks become spaces."""
    line, _, _ = text.partition(b"\0")
    line = line.replace(b"\r", b" ").replace(b"\n", b" ")
    return line.decode(errors="surrogateescape")
