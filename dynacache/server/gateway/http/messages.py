"""Requests and responses, as the routes see them."""

import json
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final, Protocol

JSON: Final = "application/json"
BINARY: Final = "application/octet-stream"

_STATUS_LINES: Final = {each.value: f"HTTP/1.1 {each.value} {each.phrase}\r\n" for each in HTTPStatus}
_DEFAULT_HEADERS: Final = {
    "cache-control": "no-store",
    "content-security-policy": "default-src 'self'; frame-ancestors 'none'",
    "cross-origin-resource-policy": "same-origin",
    "x-content-type-options": "nosniff",
}
_ENCODE: Final = json.JSONEncoder(ensure_ascii=False, allow_nan=False, check_circular=False).encode


class Request:
    """A request whose head has arrived. Its body grows until it `is_complete`."""

    __slots__ = (
        "body", "fields", "headers", "is_complete", "is_write", "keeps_alive", "length", "method", "path_key", "shape",
        "target", "version",
    )  # fmt: skip

    def __init__(self, method: bytes, target: bytes, version: str, fields: bytes, length: int, keeps: bool) -> None:
        self.method = method
        self.target = target
        self.version = version
        self.fields = fields
        """The headers that matter, each as ``name:value`` and a newline."""
        self.length = length
        """The ``Content-Length``, or -1."""
        self.keeps_alive = keeps
        self.body = bytearray()
        self.is_complete = False
        self.shape: object = None
        """The key under which this request's shortcut is cached."""

    def read_head(self) -> None:
        """Set the attributes that only the routes need. The values of a repeated header are joined with commas."""
        self.headers: dict[str, str] = {}
        self.path_key: bytes | None = None
        """The key in the path, still percent-encoded."""
        self.is_write = self.method not in (b"GET", b"HEAD")
        for line in self.fields.decode("latin-1").split("\n")[:-1]:
            name, _, value = line.partition(":")
            value = value.strip(" \t")
            self.headers[name] = f"{self.headers[name]}, {value}" if name in self.headers else value


class Rendered(Protocol):
    """A part of a body that is produced while it is sent."""

    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[bytes]: ...


Part = bytes | Rendered
Write = Callable[[bytes], Awaitable[None]]


class Response:
    """A status, headers and a body, or in place of the body a function that writes a stream.

    The first write of a stream sends the head. Until then it can still fail with a problem.
    """

    __slots__ = ("headers", "parts", "size_bytes", "status", "stream")

    def __init__(
        self,
        parts: Sequence[Part],
        media_type: str | None,
        status: int = 200,
        headers: Mapping[str, str] | None = None,
        stream: Callable[[Write], Coroutine[Any, Any, None]] | None = None,
    ) -> None:
        self.parts = parts
        self.status = status
        self.stream = stream
        self.size_bytes = sum(map(len, parts))
        self.headers = dict(_DEFAULT_HEADERS)
        if media_type is not None:
            self.headers["content-type"] = media_type + ("; charset=utf-8" if media_type.startswith("text/") else "")
            if stream is None:
                self.headers["content-length"] = str(self.size_bytes)
        self.headers.update(headers or {})

    def head(self) -> bytes:
        """Return the status line and the headers, without the empty line."""
        lines = [f"{name}: {value}\r\n" for name, value in self.headers.items()]
        return (_STATUS_LINES[self.status] + "".join(lines)).encode("latin-1")


def bare_response(status: int) -> Response:
    """Return the response to what is not valid HTTP, after which the connection is closed."""
    response = Response([], None, status)
    response.headers = {"content-length": "0", "connection": "close"}
    return response


def pieces_of(parts: Sequence[Part]) -> Iterator[bytes]:
    """Return the pieces of a body."""
    for part in parts:
        if isinstance(part, bytes):
            yield part
        else:
            yield from part


def json_bytes(document: object) -> bytes:
    """Return JSON text. A lone surrogate has no UTF-8 form, and this error handler writes its JSON escape."""
    return _ENCODE(document).encode("utf-8", "backslashreplace")


def json_response(document: object, status: int = 200, headers: Mapping[str, str] | None = None) -> Response:
    """Return a JSON response, which ends with a newline for the sake of terminals."""
    return Response([json_bytes(document) + b"\n"], JSON, status, headers)
