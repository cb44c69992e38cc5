"""The ASGI application: routes a request, checks access, reads the body, and turns errors into problem documents."""

import traceback
from collections.abc import Mapping
from typing import Final

import attrs
import trio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Match, Route
from starlette.types import Receive, Scope, Send

from dynacache.errors import DynacacheError
from dynacache.events import Note
from dynacache.gateway.http.access import check_access
from dynacache.gateway.http.endpoints import Endpoint, Gateway
from dynacache.gateway.http.problems import Problem, problem_of
from dynacache.gateway.http.routes import ENDPOINTS

__all__ = ["App"]

_DISCARD_S: Final = 1.0
_HEADERS: Final = {
    "cache-control": "no-store",
    "content-security-policy": "default-src 'self'; frame-ancestors 'none'",
    "cross-origin-resource-policy": "same-origin",
    "x-content-type-options": "nosniff",
}
"""Sent unless the handler sets its own."""


def _routes() -> list[tuple[Route, Endpoint]]:
    """Fixed paths come before those with parameters, and `/cache` is short for `/api/v1/cache`."""
    return [
        (Route(path, endpoint.handler, methods=[endpoint.method]), endpoint)
        for endpoint in sorted(ENDPOINTS, key=lambda endpoint: "{" in endpoint.path)
        for path in dict.fromkeys((endpoint.path, endpoint.path.replace("/api/v1/cache", "/cache")))
    ]


@attrs.define(eq=False)
class App:
    """Serves `ENDPOINTS` for one node."""

    gateway: Gateway
    _routes: list[tuple[Route, Endpoint]] = attrs.field(factory=_routes, init=False)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["type"] != "http":
            await send({"type": "websocket.close"})
            return
        # Decoding would lose the bytes of a key that is not UTF-8.
        scope["path"] = scope["raw_path"].decode("latin-1")
        request = _Request(scope, receive)
        try:
            response = await self._respond(request)
            if not request.is_read:
                await request.discard_body(response)
        except ClientDisconnect:
            return
        present = {name for name, _ in response.raw_headers}
        response.raw_headers += [(n.encode(), v.encode()) for n, v in _HEADERS.items() if n.encode() not in present]
        responses = self.gateway.counts.responses
        responses[response.status_code] = responses.get(response.status_code, 0) + 1
        await response(scope, receive, send)

    async def _respond(self, request: "_Request") -> Response:
        config, is_write = self.gateway.server.config, request.method not in ("GET", "HEAD")
        try:
            endpoint = self._route(request.scope)
            is_write = is_write and not endpoint.is_read
            if not endpoint.public:
                check_access(request.headers, self.gateway.secret)
            await request.read_body(
                0 if endpoint.public else config.http.body_limit_bytes, config.http.client_timeout_s
            )
            return await endpoint.handler(self.gateway, request)
        except Problem as problem:
            return problem.response()
        except DynacacheError as error:
            return problem_of(error, is_write=is_write).response()
        except ClientDisconnect:
            raise
        except Exception:
            self.gateway.server.log.write(Note("http.failed", {"traceback": traceback.format_exc()}, "error"))
            return Problem(500, "InternalError", "see the node's log", may_have_applied=is_write).response()

    def _route(self, scope: Scope) -> Endpoint:
        allowed: set[str] = set()
        for route, endpoint in self._routes:
            match, found = route.matches(scope)
            if match is Match.FULL:
                scope["path_params"] = found["path_params"]
                return endpoint
            if match is Match.PARTIAL:
                allowed |= route.methods or set()
        if not allowed:
            raise Problem(404, "UnknownRoute", f"no route {scope['path']!r:.80}; /openapi.json lists the routes")
        methods = ", ".join(sorted(allowed))
        headers: Mapping[str, str] = {"allow": methods}
        raise Problem(405, "MethodNotAllowed", f"got {scope['method']:.20}, expected {methods}", headers=headers)


class _Request(Request):
    """A request whose body is read within limits before its handler runs."""

    is_read = False

    async def read_body(self, limit_bytes: int, timeout_s: float) -> None:
        """Make the body available to `body`. Raises a Problem if it is too large or too slow."""
        body, declared_bytes = bytearray(), int(self.headers.get("content-length", 0))
        with trio.move_on_after(timeout_s):
            while max(len(body), declared_bytes) <= limit_bytes:
                if self.is_read:
                    self._body = bytes(body)
                    return
                body += await self._next_chunk()
            raise Problem(413, "BodyTooLarge", f"the request body is larger than the limit of {limit_bytes} bytes")
        raise Problem(408, "RequestTimeout", f"the request body did not arrive within {timeout_s:g} s")

    async def discard_body(self, response: Response) -> None:
        """Skip the rest of a refused body. Closing on unread data resets the connection and can lose the response."""
        with trio.move_on_after(_DISCARD_S):
            while not self.is_read:
                await self._next_chunk()
            return
        response.headers["connection"] = "close"

    async def _next_chunk(self) -> bytes:
        message = await self.receive()
        if message["type"] == "http.disconnect":
            raise ClientDisconnect
        self.is_read = not message["more_body"]
        chunk: bytes = message["body"]
        return chunk
