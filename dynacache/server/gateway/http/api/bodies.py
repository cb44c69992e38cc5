"""Parses and encodes a large JSON body a little at a time, with the result that doing it at once would give.

An array or object that fits a window is converted whole. A larger one is marked by its type and converted item by item.
The private generators yield after every item, and `_paced` passes on one pause for each share of a turn.
"""

import json
import re
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any, Final, TypeVar

import msgpack

from dynacache.common.encoding.extensions import JSON
from dynacache.common.encoding.values import DEPTH_LIMIT, SET, checked_size, encode_item
from dynacache.common.entropy import monotonic_now
from dynacache.common.wire.messages import PAYLOAD_MSGPACK
from dynacache.core.runtime.sorting import sorted_in_slices
from dynacache.errors import InvalidRequest
from dynacache.server.gateway.http.api.values import (
    DECODER,
    TOO_DEEP,
    Stored,
    from_extended,
    is_plain,
    is_within,
    needs_json,
    not_json,
    parse_json,
    tag_of,
    text_of,
)
from dynacache.server.gateway.http.steps import Steps

ELEMENTS_LIMIT: Final = 100_000
"""Array items and object members in one body. Parsed, each takes far more memory than its text."""
AT_ONCE_BYTES = 16 * 1024
WINDOW_BYTES = 4 * 1024
_SLICE_BYTES = 64 * 1024
_SORTED_AT_ONCE: Final = 2048
_RUN_COUNT = 256
_SCALARS: Final = frozenset({str, int, float, bool, type(None)})
_TURN_S: Final = 0.002
_SPACE: Final = re.compile(r"[ \t\n\r]*").match
_AS_TEXT: Final = json.JSONEncoder(separators=(",", ":")).encode
T = TypeVar("T")


class _List(list[Any]):
    __slots__ = ()


class _Dict(dict[Any, Any]):
    __slots__ = ()


class _Set(set[Any]):
    __slots__ = ()


_LARGE: Final = (_List, _Dict, _Set)


def parsed(body: bytearray, envelope_depth: int = 0) -> Steps[Any]:
    """Return the document of a body. Raises InvalidRequest."""
    if len(body) <= AT_ONCE_BYTES:
        return parse_json(body, envelope_depth)
    try:
        text = text_of(body)
        yield from _paced(_count_elements(text))
        document, end = yield from _paced(_item(text, _skip(text, 0), DEPTH_LIMIT + envelope_depth))
        if (end := _skip(text, end)) < len(text):
            raise json.JSONDecodeError("Extra data", text, end)
    except ValueError as error:
        raise not_json(error) from None
    return document


def extended(document: Any) -> Steps[Any]:
    """Return what `from_extended` does."""
    return _paced(_extended(document))


def prepared(value: Any) -> Steps[Any]:
    """Return a large value already encoded, as `Stored`, and any other as it is."""
    return (yield from _paced(_stored(value, False))) if isinstance(value, _LARGE) else value


def each_prepared(values: list[Any] | dict[Any, Any]) -> Steps[Any]:
    """Like `prepared`, for each of a list's new elements or a hash's new values."""
    return _paced(_each_stored(values))


def _paced(steps: Steps[T]) -> Steps[T]:
    until_s = monotonic_now() + _TURN_S
    try:
        while True:
            next(steps)
            if monotonic_now() > until_s:
                yield None
                until_s = monotonic_now() + _TURN_S
    except StopIteration as stop:
        result: T = stop.value
        return result


def _count_elements(text: str) -> Steps[None]:
    count = 0
    in_string = 0
    at = 0
    while at < len(text):
        part = text[at : at + _SLICE_BYTES].replace("\\\\", "").replace('\\"', "")
        at += _SLICE_BYTES + part.endswith("\\")  # an escaped character does not count
        pieces = part.split('"')
        count += sum(map("".join(pieces[in_string::2]).count, ",[{"))
        in_string = (in_string + len(pieces) - 1) % 2
        if count > ELEMENTS_LIMIT:
            raise InvalidRequest(f"the body has more than {ELEMENTS_LIMIT} JSON elements; store it as bytes with PUT")
        yield None


def _skip(text: str, at: int) -> int:
    found = _SPACE(text, at)
    return found.end() if found else at


def _item(text: str, at: int, depth: int) -> Steps[tuple[Any, int]]:
    """Parse a value that may be nested ``depth`` deep. Also return where it ends."""
    yield None
    if not text.startswith(("[", "{"), at):
        return DECODER.raw_decode(text, at)
    if not depth:
        raise InvalidRequest(TOO_DEEP)
    try:
        value, size = DECODER.raw_decode(text[at : at + WINDOW_BYTES])
    except (InvalidRequest, RecursionError, ValueError):  # it is cut short, or its items will raise the error again
        return (yield from _items(text, at, depth))
    if text.count("[", at, at + size) + text.count("{", at, at + size) > depth and not is_within(value, depth):
        raise InvalidRequest(TOO_DEEP)
    return value, at + size


def _items(text: str, at: int, depth: int) -> Steps[tuple[Any, int]]:
    is_list = text[at] == "["
    items: Any = _List() if is_list else _Dict()
    opening, closing = "[]" if is_list else "{}"
    at = cut = _skip(text, at + 1)
    is_done = text.startswith(closing, at)
    while not is_done:
        run = None
        if at >= cut and (cut := text.rfind(",", at, at + WINDOW_BYTES)) > at:
            run = _scalars(opening + text[at:cut] + closing)
        if run:
            (items.extend if is_list else items.update)(run)
            at = cut
            yield None
        elif is_list:
            item, at = yield from _item(text, at, depth - 1)
            items.append(item)
        else:
            _expect(text, at, '"', "property name enclosed in double quotes")
            key, at = DECODER.raw_decode(text, at)
            at = _expect(text, _skip(text, at), ":", "':' delimiter")
            items[key], at = yield from _item(text, at, depth - 1)
        if not (is_done := text.startswith(closing, at := _skip(text, at))):
            at = _expect(text, at, ",", "',' delimiter")
    return items, at + 1


def _scalars(text: str) -> Any:
    """Parse a run of items in one call. Return None if it has containers, or was cut inside a string."""
    try:
        return DECODER.decode(text) if text.count("[") + text.count("{") == 1 else None
    except (InvalidRequest, ValueError):
        return None


def _expect(text: str, at: int, character: str, description: str) -> int:
    if not text.startswith(character, at):
        raise json.JSONDecodeError(f"Expecting {description}", text, at)
    return _skip(text, at + 1)


def _extended(document: Any) -> Steps[Any]:
    yield None
    if type(document) is _List:
        return _List((yield from _each(_extended, document)))
    if type(document) is not _Dict:
        return from_extended(document)
    if (tag := tag_of(document)) is None:
        for key, each in document.items():
            document[key] = yield from _extended(each)
        return document
    content = document[tag]
    if type(content) is not _List or tag not in ("$set", "$map"):
        return from_extended(document)
    result: Any = _Set() if tag == "$set" else _Dict()
    for each in content:
        if tag == "$map" and type(each) is _List and len(each) == 2:
            [key] = from_extended({tag: [[each[0], None]]})
            result[key] = yield from _extended(each[1])
        else:
            result.update(from_extended({tag: [each]}))
            yield None
    return result


def _each(convert: Callable[[Any], Steps[T]], items: Iterable[Any]) -> Steps[list[T]]:
    results = []
    for item in items:
        results.append((yield from convert(item)))  # noqa: PERF401
    return results


def _each_stored(values: list[Any] | dict[Any, Any]) -> Steps[Any]:
    if isinstance(values, list):
        return (yield from _each(lambda each: _stored(each, True), values))
    return dict(zip(values, (yield from _each(lambda each: _stored(each, False), values.values())), strict=True))


def _stored(value: Any, is_element: bool) -> Steps[Any]:
    yield None
    if not isinstance(value, list | dict | set):
        return value
    try:
        payload = yield from _packed(value, 0, is_element)
    except InvalidRequest as error:
        if not needs_json(error):
            raise
        payload = msgpack.packb(msgpack.ExtType(JSON, (yield from _dumped(value, error)).encode()))
    return Stored(PAYLOAD_MSGPACK, checked_size(payload))


def _packed(value: Any, depth: int, is_sorted: bool) -> Steps[bytes]:
    yield None
    if not isinstance(value, _LARGE):
        return encode_item(value, depth, is_sorted=is_sorted)
    if depth >= DEPTH_LIMIT:
        raise InvalidRequest(TOO_DEEP)
    is_map = isinstance(value, dict)
    is_set = isinstance(value, set)
    packer = msgpack.Packer(buf_size=16)
    header = packer.pack_map_header if is_map else packer.pack_array_header
    needs_order = is_set or (is_map and is_sorted)
    parts = []
    items = iter(value.items() if isinstance(value, dict) else value)
    while run := (dict if is_map else list)(islice(items, _RUN_COUNT)):
        inside = run.values() if isinstance(run, dict) else run
        if not needs_order and _SCALARS.issuperset(map(type, inside)):
            parts.append(encode_item(run, depth)[len(header(len(run))) :])
            yield None
        else:  # a map of one member checks its key as such
            keys = [encode_item({key: None}, depth)[1:-1] for key in run] if is_map else [b""] * len(run)
            for key, each in zip(keys, inside, strict=True):
                parts.append(key + (yield from _packed(each, depth + 1, is_sorted)))
    payload: bytes = header(len(value)) + (yield from _joined(parts, needs_order))
    return msgpack.packb(msgpack.ExtType(SET, payload)) if is_set else payload


def _joined(parts: list[bytes], is_sorted: bool) -> Steps[bytes]:
    if not is_sorted:
        return b"".join(parts)
    ordered = yield from sorted_in_slices(parts, slice_count=_SORTED_AT_ONCE, pause=lambda _: None)
    joined = bytearray()
    for part in ordered:
        joined += part
        yield None
    return bytes(joined)


def _dumped(value: Any, error: InvalidRequest) -> Steps[str]:
    """Return the JSON text of a value that MessagePack cannot hold, or raise the error if it is not plain either."""
    yield None
    if type(value) is _List:
        return f"[{','.join((yield from _each(lambda each: _dumped(each, error), value)))}]"
    if type(value) is _Dict and {str}.issuperset(map(type, value)):
        parts = []
        for key, each in value.items():
            parts.append(_AS_TEXT(key) + ":" + (yield from _dumped(each, error)))
        return f"{{{','.join(parts)}}}"
    if not is_plain(value):
        raise error
    return _AS_TEXT(value)
