"""The ASGI application: routes a request, checks access, reads the body, and turns errors into problem documents."""

import re
import traceback
from typing import Final

import attrs
from starlette.requests import ClientDisconnect
from starlette.responses import Response
from starlette.routing import Match, Route
from starlette.types import Receive, Scope, Send

from dynacache.errors import DynacacheError
from dynacache.events import Note
from dynacache.gateway.http.access import check_access, check_access_again
from dynacache.gateway.http.api.operations import PREFIX
from dynacache.gateway.http.bodies import BUFFERED_BODIES, BoundedRequest, Buffers
from dynacache.gateway.http.endpoints import Endpoint, Gateway
from dynacache.gateway.http.problems import Problem, problem_of
from dynacache.gateway.http.routes import ENDPOINTS

AUTHENTICATED: Final = "authenticated"
"""In a connection's state: the function to call when a request has passed the access check."""

_HEADERS: Final = {
    b"cache-control": b"no-store",
    b"content-security-policy": b"default-src 'self'; frame-ancestors 'none'",
    b"cross-origin-resource-policy": b"same-origin",
    b"x-content-type-options": b"nosniff",
}
"""Sent unless the handler sets its own."""


def _routes() -> dict[str, list[tuple[Route, Endpoint]]]:
    """Index the routes by path, those with parameters under "". `/cache` is short for `/api/v1/cache`."""
    routes: dict[str, list[tuple[Route, Endpoint]]] = {}
    for endpoint in ENDPOINTS:
        for path in dict.fromkeys((endpoint.path, endpoint.path.replace(PREFIX, "/cache"))):
            route = Route(path, endpoint.handler, methods=[endpoint.method])
            routes.setdefault("" if "{" in path else path, []).append((route, endpoint))
    return routes


def _unknown_operation(path: str) -> Problem:
    """Return the problem for a POST to a path under `PREFIX`, which other methods would take for a key."""
    posted = [each.path for each in ENDPOINTS if each.method == "POST" and each.path.startswith(PREFIX)]
    known = [each.removeprefix(PREFIX).strip("/") for each in posted]
    kind = path.partition("/")[0].lower().replace("_", "-")
    expected = ", ".join(each for each in known if each.startswith(f"{kind}/"))
    if not expected:
        groups = dict.fromkeys(re.sub("/.*", "/OPERATION", each) for each in known if each)
        expected = f"{', '.join(groups)}; to set a key with this name, use PUT"
    return Problem(404, "UnknownRoute", f"no operation {path!r:.80}; expected one of {expected}")


@attrs.define(eq=False)
class App:
    """Serves `ENDPOINTS` for one node."""

    gateway: Gateway
    _routes: dict[str, list[tuple[Route, Endpoint]]] = attrs.field(factory=_routes, init=False)
    _buffers: Buffers = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._buffers = Buffers(BUFFERED_BODIES * self.gateway.server.config.http.body_limit_bytes)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        # Decoding would lose the bytes of a key that is not UTF-8.
        scope["path"] = scope["raw_path"].decode("latin-1")
        request = BoundedRequest(scope, receive, self._buffers)
        try:
            response = await self._respond(request)
            if not await request.skip_body():
                response.headers["connection"] = "close"
            present = {name for name, _ in response.raw_headers}
            response.raw_headers += [header for header in _HEADERS.items() if header[0] not in present]
            responses = self.gateway.counts.responses
            responses[response.status_code] = responses.get(response.status_code, 0) + 1
            await response(scope, receive, send)
        except ClientDisconnect:
            pass
        finally:
            request.hold(0)

    async def _respond(self, request: BoundedRequest) -> Response:
        config, is_write = self.gateway.server.config, request.method not in ("GET", "HEAD")
        try:
            endpoint = self._route(request.scope)
            is_write = is_write and not endpoint.is_read
            gateway = self.gateway
            if not endpoint.public:
                gateway = check_access(gateway, endpoint, request)
                request.scope.get("state", {}).get(AUTHENTICATED, bool)()
            await request.read_body(
                0 if endpoint.public else config.http.body_limit_bytes, config.http.client_timeout_s
            )
            request.check_body()
            check_access_again(gateway)  # the body may have taken long
            response = await endpoint.handler(gateway, request)
            request.hold(len(getattr(response, "body", b"")), may_refuse=not is_write)
            return response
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
        for route, endpoint in self._routes.get(scope["path"], []) + self._routes[""]:
            match, found = route.matches(scope)
            if match is Match.FULL:
                scope["path_params"] = found["path_params"]
                return endpoint
            if match is Match.PARTIAL:
                allowed |= route.methods or set()
        if not allowed:
            raise Problem(404, "UnknownRoute", f"no route {scope['path']!r:.80}; /openapi.json lists the routes")
        if scope["method"] == "POST" and scope["path"] not in self._routes:
            raise _unknown_operation(scope["path"].partition("/cache/")[2])
        methods = ", ".join(sorted(allowed))
        raise Problem(
            405, "MethodNotAllowed", f"got {scope['method']:.20}, expected {methods}", headers={"allow": methods}
        )
