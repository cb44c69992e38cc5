"""Reads request bodies within limits on their size, their time, and the memory of all requests together."""

from typing import Final

import attrs
import trio
from starlette.requests import ClientDisconnect, Request
from starlette.types import Receive, Scope

from dynacache.errors import InvalidRequest, Overloaded
from dynacache.gateway.http.problems import Problem

BUFFERED_BODIES: Final = 8
"""All requests together may hold this many times the limit of one body."""
FREE_BYTES: Final = 64 * 1024
"""A body up to this size is never refused for lack of memory."""
_DISCARD_S: Final = 1.0


@attrs.define
class Buffers:
    """The memory that request and response bodies hold."""

    limit_bytes: int
    held_bytes: int = 0


class BoundedRequest(Request):
    """A request whose body is read before its handler runs."""

    def __init__(self, scope: Scope, receive: Receive, buffers: Buffers) -> None:
        super().__init__(scope, receive)
        self._buffers = buffers
        self._held_bytes = 0
        self._is_read = False

    def hold(self, size_bytes: int, *, may_refuse: bool = True) -> None:
        """Set how much memory this request holds. Raises Overloaded if the others hold too much."""
        others_bytes = self._buffers.held_bytes - self._held_bytes
        if may_refuse and size_bytes > FREE_BYTES and others_bytes >= self._buffers.limit_bytes:
            raise Overloaded("too many large HTTP requests are in progress on this node")
        self._held_bytes, self._buffers.held_bytes = size_bytes, others_bytes + size_bytes

    async def read_body(self, limit_bytes: int, timeout_s: float) -> None:
        """Make the body available to `body`. Raises a Problem if it is too large or too slow."""
        body, declared_bytes = bytearray(), int(self.headers.get("content-length", 0))
        with trio.move_on_after(timeout_s):
            while (size_bytes := max(len(body), declared_bytes)) <= limit_bytes:
                if size_bytes > self._held_bytes:
                    self.hold(size_bytes)
                if self._is_read:
                    self._body = bytes(body)
                    return
                body += await self._next_chunk()
            raise Problem(413, "BodyTooLarge", f"the request body is larger than the limit of {limit_bytes} bytes")
        raise Problem(408, "RequestTimeout", f"the request body did not arrive within {timeout_s:g} s")

    def check_body(self) -> None:
        """Refuse a body that would be ignored, or mistaken for the whole, plain content. Call after `read_body`."""
        if not self._body:
            return
        if self.method not in ("POST", "PUT"):
            raise InvalidRequest(f"a {self.method} request takes no body; put its arguments in the query")
        if "content-range" in self.headers:
            raise InvalidRequest("Content-Range: not supported; send the whole body")
        for coding in self.headers.getlist("content-encoding"):
            if coding.lower() not in ("", "identity"):
                detail = f"Content-Encoding: got {coding!r:.80}, expected an uncompressed body"
                raise Problem(415, "UnsupportedEncoding", detail, headers={"accept-encoding": "identity"})

    async def skip_body(self) -> bool:
        """Try to skip what is unread, and return whether that worked.

        Closing on unread data resets the connection, which can lose the response.
        """
        if not self._is_read:
            with trio.move_on_after(_DISCARD_S):
                while not self._is_read:
                    await self._next_chunk()
        return self._is_read

    async def _next_chunk(self) -> bytes:
        message = await self.receive()
        if message["type"] == "http.disconnect":
            raise ClientDisconnect
        self._is_read = not message["more_body"]
        chunk: bytes = message["body"]
        return chunk
