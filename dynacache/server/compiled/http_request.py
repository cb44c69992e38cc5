# cython: binding=False, auto_pickle=False, cdivision=True
"""Parses a strict subset of HTTP/1.1: the get of one key, without a body, on a connection that stays open.

For what it accepts, ``gateway.http.parser`` and ``gateway.http.shortcuts`` find the same key, shape and end. It accepts
nothing on which two parsers could disagree, such as a bare line feed, a folded line or a space before a colon.
"""

import string

import cython
from cython import Py_ssize_t, bint, p_uchar
from cython.cimports.dynacache.server.compiled.buffers import Input, Output, Span, bytes_of, constant
from cython.cimports.libc.stdint import uint8_t

_HEAD_LIMIT_BYTES = cython.declare(Py_ssize_t, 8 * 1024)
_METHOD = cython.declare(Span, constant(b"GET "))
_API = cython.declare(Span, constant(b"/api/v1"))
_CACHE = cython.declare(Span, constant(b"/cache/"))
_VERSION = cython.declare(Span, constant(b" HTTP/1.1\r\n"))
_PERCENT = cython.declare(Span, constant(b"%"))
_COLON = cython.declare(Span, constant(b":"))
_SPACE = cython.declare(Span, constant(b" "))
_LINE_END = cython.declare(Span, constant(b"\r\n"))

_FRAMING_NAMES = cython.declare(
    frozenset, frozenset((b"connection", b"content-length", b"proxy-connection", b"transfer-encoding"))
)
_STAYS_OPEN = cython.declare(frozenset, frozenset((b"keep-alive", b"upgrade, http2-settings")))
"""Values of ``Connection``. Java's client offers an upgrade with every request, which the node ignores."""

_WORD = string.ascii_letters + string.digits + "-_."
_PATH = _WORD + "~!$&'()*+,;=:@/[]{}|"
_IN_KEY = cython.declare(uint8_t[256], [chr(byte) in _PATH for byte in range(256)])
_IN_QUERY = cython.declare(uint8_t[256], [chr(byte) in _PATH + "%?" for byte in range(256)])
_IN_NAME = cython.declare(uint8_t[256], [chr(byte) in _WORD for byte in range(256)])
_IN_VALUE = cython.declare(uint8_t[256], [" " <= chr(byte) <= "~" for byte in range(256)])
_LOWER = cython.declare(uint8_t[256], list(bytes(range(256)).lower()))
_HEX_VALUE = cython.declare(cython.int[256], [b"0123456789abcdef".find(byte) for byte in bytes(range(256)).lower()])


@cython.cfunc
@cython.exceptval(check=False)
def _take_while(request: Input, is_allowed: p_uchar) -> Span:
    rest: Span = request.take(request.end - request.at)
    count: Py_ssize_t = 0
    while count < rest.size and is_allowed[rest.data[count]]:
        count += 1
    request.at -= rest.size - count
    return Span(rest.data, count)


class HttpGet:
    """The latest request: its decoded ``key``, its ``query`` or None, and its ``fields`` as in ``Request.fields``."""

    def __init__(self) -> None:
        self._text = Output(_HEAD_LIMIT_BYTES)

    def parse(self, request: Input, kept_names: frozenset) -> bint:
        """Read a request, and return whether it is complete and within the subset."""
        request.end = min(request.size, request.at + _HEAD_LIMIT_BYTES)
        if not request.accept(_METHOD):
            return False
        request.accept(_API)
        if not (request.accept(_CACHE) and self._read_key(request)):
            return False
        self.query = bytes_of(_take_while(request, _IN_QUERY)) or None
        if not request.accept(_VERSION):
            return False
        self._text.open(_HEAD_LIMIT_BYTES)
        self._has_length = False
        while not request.accept(_LINE_END):
            if not self._read_header(request, kept_names):
                return False
        self.fields = bytes_of(self._text.since(0))
        return True

    def _read_key(self, request: Input) -> bint:
        text: Output = self._text
        text.open(_HEAD_LIMIT_BYTES)
        text.put(_take_while(request, _IN_KEY))
        while request.accept(_PERCENT):
            high: cython.int = _HEX_VALUE[request.big_endian(1)]
            low: cython.int = _HEX_VALUE[request.big_endian(1)]
            if high < 0 or low < 0:
                return False
            text.big_endian(high << 4 | low, 1)
            text.put(_take_while(request, _IN_KEY))
        self.key = bytes_of(text.since(0))
        return text.size > 0 and self.key != b"stats"  # another route

    def _read_header(self, request: Input, kept_names: frozenset) -> bint:
        """Read a line, and add it to the text if its name is kept."""
        sent_name: Span = _take_while(request, _IN_NAME)
        if not sent_name.size or not request.accept(_COLON):
            return False
        request.accept(_SPACE)
        value: Span = _take_while(request, _IN_VALUE)
        if not value.size or value.data[0] == ord(" ") or not request.accept(_LINE_END):
            return False
        text: Output = self._text
        start: Py_ssize_t = text.size
        at: Py_ssize_t
        for at in range(sent_name.size):
            text.big_endian(_LOWER[sent_name.data[at]], 1)
        name: bytes = bytes_of(text.since(start))
        if name in kept_names:
            text.put(_COLON)
            text.put(value)
            text.big_endian(ord("\n"), 1)
        else:
            text.rewind(start)
        return name not in _FRAMING_NAMES or self._is_harmless(name, bytes_of(value))

    def _is_harmless(self, name: bytes, value: bytes) -> bint:
        """Return whether a framing header announces neither a body nor the end of the connection."""
        if name == b"content-length" and not self._has_length:
            self._has_length = True
            return value == b"0"
        return name == b"connection" and value.lower() in _STAYS_OPEN
