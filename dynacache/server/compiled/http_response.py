# cython: binding=False, auto_pickle=False, cdivision=True
"""Writes the HTTP response to a hit, with the bytes of ``gateway.http.shortcuts.usual_response``.

It writes bytes and plain JSON values. Anything else fails its buffer, and is left to Python.
"""

from binascii import b2a_base64, hexlify
from json.encoder import encode_basestring

import cython
from cython import Py_ssize_t, bint, longlong
from cython.cimports.dynacache.server.compiled.buffers import Output, Span, part_of, span_of
from cython.cimports.libc.math import isfinite
from cython.cimports.libc.stdint import uint8_t, uint64_t
from cython.cimports.libc.time import gmtime_r, time_t, tm
from msgpack import unpackb

from dynacache.common.wire import messages
from dynacache.common.wire.metadata import (
    META_COLLECTION,
    META_CONTEXT,
    META_CREATED_MS,
    META_EXPIRE_MS,
    META_NODE_TIME_MS,
    META_TAGS,
    META_UPDATED_MS,
)
from dynacache.core.node.direct.reads import ROOM_BYTES

_RAW = cython.declare(cython.int, messages.PAYLOAD_RAW)
_MSGPACK = cython.declare(cython.int, messages.PAYLOAD_MSGPACK)
_PAYLOAD_LIMIT_BYTES = cython.declare(Py_ssize_t, 16 * 1024)
"""A larger value is decoded a little at a time."""
_BODY_LIMIT_BYTES = cython.declare(Py_ssize_t, ROOM_BYTES)
_DEPTH_LIMIT = cython.declare(cython.int, 32)
_ESCAPES = cython.declare(list, [encode_basestring(chr(byte))[1:-1].encode() for byte in range(128)])
_IS_ESCAPED = cython.declare(uint8_t[256], [len(each) > 1 for each in _ESCAPES] + [False] * 128)


class HttpHit:
    """Writes responses. It holds the body until its length is known."""

    def __init__(self) -> None:
        self._body = Output(_BODY_LIMIT_BYTES)

    def write(self, response: Output, shortcut: object, key: bytes, reply: list, date: bytes) -> bint:
        """Write the response for a ``VALUE`` with metadata. Return False, with nothing written, if it is unusual."""
        flags: cython.int
        payload: bytes
        metadata: dict
        body: Output = self._body
        body.open(_BODY_LIMIT_BYTES)
        try:
            _, _, flags, payload, metadata = reply
            if META_COLLECTION in metadata or len(payload) > _PAYLOAD_LIMIT_BYTES:
                return False
            version: bytes = hexlify(metadata[META_CONTEXT])
            if shortcut.wants_bytes:
                _put(body, payload)
                body.failed |= flags != _RAW
            else:
                self._write_entry(key, flags, payload, metadata, version)
        except (LookupError, OverflowError, TypeError, ValueError):
            return False
        if body.failed:
            return False
        before_length, before_version, before_date = shortcut.head_parts
        _put(response, before_length)
        _write_decimal(response, body.size, 1)
        _put(response, before_version)
        _put(response, version)
        _put(response, before_date)
        _put(response, date)
        _put(response, b"\r\n")
        response.put(body.since(0))
        return True

    def _write_entry(self, key: bytes, flags: cython.int, payload: bytes, metadata: dict, version: bytes) -> cython.int:
        body: Output = self._body
        _put(body, b'{"key": ')
        _write_string(body, key.decode())
        _put(body, b', "value": ')
        if flags == _RAW:
            _put(body, b'{"$bytes": "')
            _put(body, b2a_base64(payload, newline=False))
            _put(body, b'"}, "encoding": "extended"')
        elif flags == _MSGPACK:
            _write_json(body, unpackb(payload), 0)
        else:
            body.failed = True
        _put(body, b', "ttl": ')
        if metadata[META_EXPIRE_MS]:
            remaining_ms: longlong = metadata[META_EXPIRE_MS] - metadata[META_NODE_TIME_MS]
            _write_decimal(body, max(1, (remaining_ms + 999) // 1000), 1)
        else:
            _put(body, b"null")
        _put(body, b', "last_updated": ')
        _write_timestamp(body, metadata[META_UPDATED_MS])
        _put(body, b', "created_at": ')
        _write_timestamp(body, metadata[META_CREATED_MS])
        _put(body, b', "version": "')
        _put(body, version)
        _put(body, b'"')
        if META_TAGS in metadata:
            _put(body, b', "tags": ')
            _write_json(body, [tag.decode() for tag in metadata[META_TAGS] if tag], 0)
        _put(body, b"}\n")


@cython.cfunc
def _put(output: Output, text: bytes) -> cython.int:
    output.put(span_of(text))


@cython.cfunc
@cython.exceptval(check=False)
def _write_decimal(output: Output, number: uint64_t, width: cython.int) -> cython.void:
    """Write at least ``width`` digits."""
    if number > 9 or width > 1:
        _write_decimal(output, number // 10, width - 1)
    output.big_endian(ord("0") + number % 10, 1)


@cython.cfunc
def _write_timestamp(output: Output, time_ms: uint64_t) -> cython.int:
    seconds: time_t = time_ms // 1000
    parts = cython.declare(tm)
    if not gmtime_r(cython.address(seconds), cython.address(parts)):
        raise OverflowError
    numbers = cython.declare(
        cython.int[6],
        [parts.tm_year + 1900, parts.tm_mon + 1, parts.tm_mday, parts.tm_hour, parts.tm_min, parts.tm_sec],
    )
    separators: Span = span_of(b'"--T::')
    at: Py_ssize_t
    for at in range(separators.size):
        output.big_endian(separators.data[at], 1)
        _write_decimal(output, numbers[at], 2)
    _put(output, b'Z"')


@cython.cfunc
def _write_json(output: Output, value: object, depth: cython.int) -> cython.int:
    if type(value) is str:
        _write_string(output, value)
    elif value is None:
        _put(output, b"null")
    elif value is True or value is False:
        _put(output, b"true" if value else b"false")
    elif type(value) is int or (type(value) is float and isfinite(value)):
        _put(output, repr(value).encode())
    elif type(value) is list and depth < _DEPTH_LIMIT:
        _write_array(output, value, depth + 1)
    elif type(value) is dict and depth < _DEPTH_LIMIT:
        _write_object(output, value, depth + 1)
    else:
        output.failed = True


@cython.cfunc
def _write_array(output: Output, items: list, depth: cython.int) -> cython.int:
    _put(output, b"[")
    separator: bytes = b""
    for item in items:
        _put(output, separator)
        _write_json(output, item, depth)
        separator = b", "
    _put(output, b"]")


@cython.cfunc
def _write_object(output: Output, members: dict, depth: cython.int) -> cython.int:
    """Raises TypeError for a name that is not a string."""
    _put(output, b"{")
    separator: bytes = b""
    for name, value in members.items():
        _put(output, separator)
        _write_string(output, name)
        _put(output, b": ")
        _write_json(output, value, depth)
        separator = b", "
    _put(output, b"}")


@cython.cfunc
def _write_string(output: Output, string: str) -> cython.int:
    encoded: bytes = string.encode()
    text: Span = span_of(encoded)
    _put(output, b'"')
    start: Py_ssize_t = 0
    at: Py_ssize_t
    for at in range(text.size):
        if _IS_ESCAPED[text.data[at]]:
            output.put(part_of(text, start, at))
            _put(output, _ESCAPES[text.data[at]])
            start = at + 1
    output.put(part_of(text, start, text.size))
    _put(output, b'"')
