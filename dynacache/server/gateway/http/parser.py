"""Turns a connection's bytes into requests, with llhttp.

A request that is not valid HTTP gets 400, 431 or 501 with no body, and its connection is closed. Examples are an
unknown method, a folded header, and ``Content-Length`` beside ``Transfer-Encoding``. An HTTP/1.0 ``PUT`` without
``Content-Length`` gets 411 in the same way. ``Upgrade`` is ignored.
"""

from collections import deque
from typing import Final

from httptools import (
    HttpParserCallbackError,
    HttpParserError,
    HttpParserInvalidURLError,
    HttpParserUpgrade,
    HttpRequestParser,
)

from dynacache.server.gateway.http.messages import Request

HEAD_LIMIT_BYTES: Final = 64 * 1024
"""Also the limit of trailers and of a chunk's extensions."""
SLICE_BYTES: Final = 16 * 1024
"""The most to feed at once. llhttp cannot be stopped between requests, and limits are checked between feeds."""

KEPT_HEADERS: Final = frozenset(
    b"accept authorization content-encoding content-range content-type expect host if-match if-none-match"
    b" if-unmodified-since origin sec-fetch-site transfer-encoding".split()
)
"""The headers that the routes read."""


class Parser:
    """Appends each request to `requests` as soon as its head is complete. The ``on_`` methods are for llhttp."""

    def __init__(self) -> None:
        self.requests: deque[Request] = deque()
        self.failure = 0
        """The status for input that is not HTTP. The requests before it are good."""
        self.has_bad_url = False
        self.is_between_requests = False
        self._target = b""
        self._fields = b""
        self._length = -1
        self._is_first_head = True
        self._follows_cr = False
        self.unproductive_bytes = 0
        """The input since the latest complete head or part of a body."""
        self._request = Request(b"", b"", "", b"", 0, False)
        self._is_resuming = False
        self._llhttp = HttpRequestParser(self)

    def feed(self, data: bytes | memoryview) -> None:
        """Parse at most `SLICE_BYTES`. Do not call it after a failure."""
        self.unproductive_bytes += len(data)
        if self.unproductive_bytes > HEAD_LIMIT_BYTES:
            self._feed_across_limit(data)
            return
        if self._is_first_head:
            data = self._feed_first_head(bytes(data))
        while data:
            try:
                self._llhttp.feed_data(data)
                break
            except HttpParserUpgrade as upgrade:
                data = data[upgrade.args[0] :]
                self._ignore_upgrade()
            except HttpParserError as error:
                self._fail(error)
                return

    def close(self) -> None:
        """Drop the requests, and llhttp, which refers to this object. Do not `feed` it afterwards."""
        self.requests.clear()
        del self._llhttp

    def _feed_across_limit(self, data: bytes | memoryview) -> None:
        """Parse up to the limit, and go on only if the head has ended by then."""
        self.unproductive_bytes -= len(data)
        room = HEAD_LIMIT_BYTES - self.unproductive_bytes
        if not room:
            self.failure = 431
            return
        self.feed(data[:room])
        if not self.failure:
            self.feed(data[room:])

    def _feed_first_head(self, data: bytes) -> bytes:
        """Let its lines end in a bare LF, as from a script or a terminal, and return what follows it.

        llhttp's own leniency would also cover chunks and a bare CR, where a proxy could see other requests.
        """
        lines = data.split(b"\n")
        at = 0
        try:
            for line in lines[:-1]:
                has_cr = line.endswith(b"\r") if line or at else self._follows_cr
                at += len(line) + 1
                self._llhttp.feed_data(line + (b"\n" if has_cr else b"\r\n"))
                if not self._is_first_head:
                    break
        except HttpParserUpgrade:
            self._ignore_upgrade()
        except HttpParserError as error:
            self._fail(error)
            return b""
        self._follows_cr = data.endswith(b"\r") if data else self._follows_cr
        return data[at:]

    def _fail(self, error: HttpParserError) -> None:
        """Note malformed input. The one error that it can cause in a callback is a length that is no number."""
        if isinstance(error, HttpParserCallbackError) and not isinstance(error.__context__, ValueError):
            raise error.__context__ or error
        self.failure, self.has_bad_url = 400, isinstance(error, HttpParserInvalidURLError)

    def _ignore_upgrade(self) -> None:
        """llhttp has ended the request at its head. Give a new parser a head that announces the same body."""
        request = self._request
        request.is_complete, self._is_resuming, self._llhttp = False, True, HttpRequestParser(self)
        is_chunked = b"\ntransfer-encoding:" in b"\n" + request.fields
        framing = b"transfer-encoding: chunked" if is_chunked else b"content-length: %d" % max(request.length, 0)
        self._llhttp.feed_data(b"PUT / HTTP/1.1\r\n%b\r\n\r\n" % framing)

    def on_message_begin(self) -> None:
        """Take the first byte of a request."""
        self.is_between_requests = False

    def on_url(self, part: bytes) -> None:
        """Take a part of the target."""
        self._target += part

    def on_header(self, name: bytes, value: bytes) -> None:
        """Take a header. A trailer comes here too, and is dropped at the end of its request."""
        name = name.lower()
        if name in KEPT_HEADERS:
            self._fields += b"%b:%b\n" % (name, value)
        elif name == b"content-length":
            self._length = int(value)

    def on_headers_complete(self) -> None:
        """Begin a request."""
        self.unproductive_bytes = 0
        self._is_first_head = False
        if self._is_resuming:
            self._is_resuming = False
            return
        llhttp = self._llhttp
        version = llhttp.get_http_version()
        keeps_alive = version == "1.1" and llhttp.should_keep_alive()
        self._request = Request(llhttp.get_method(), self._target, version, self._fields, self._length, keeps_alive)
        self.requests.append(self._request)

    def on_body(self, part: bytes) -> None:
        """Take a part of the body."""
        self._request.body += part
        self.unproductive_bytes = 0

    def on_message_complete(self) -> None:
        """End a request."""
        self._request.is_complete = True
        self.is_between_requests = True
        self._target = self._fields = b""
        self._length = -1
        self.unproductive_bytes = 0
