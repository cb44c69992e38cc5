"""Routes a request, checks it and its credential, and runs its handler."""

import inspect
import re
from collections.abc import Callable
from typing import Final

import trio

from dynacache.common.wire.limits import Limit
from dynacache.errors import InvalidRequest, Overloaded
from dynacache.server.connections import Connection
from dynacache.server.gateway.http import monitoring
from dynacache.server.gateway.http.access import check_access, check_access_again
from dynacache.server.gateway.http.api.arguments import key_in_url
from dynacache.server.gateway.http.api.operations import PREFIX
from dynacache.server.gateway.http.endpoints import Endpoint, Gateway
from dynacache.server.gateway.http.messages import Request, Response, bare_response
from dynacache.server.gateway.http.problems import BodyTooLarge, Problem
from dynacache.server.gateway.http.routes import ENDPOINTS
from dynacache.server.gateway.http.steps import Steps

_KEY: Final = "{key:path}"
_START_WAIT_S: Final = 2.0
_START_POLL_S: Final = 0.02
_MONITORING: Final = frozenset(endpoint.path for endpoint in monitoring.ENDPOINTS)
_ABSOLUTE: Final = re.compile(rb"https?://([^/?#@]+)(?=$|[/?])/?", re.IGNORECASE)


def _routes() -> dict[str, dict[str, Endpoint]]:
    """Index the routes by path and method. `/cache` is short for `/api/v1/cache`."""
    routes: dict[str, dict[str, Endpoint]] = {}
    for endpoint in ENDPOINTS:
        for path in (endpoint.path, endpoint.path.replace(PREFIX, "/cache")):
            for method in ("GET", "HEAD") if endpoint.method == "GET" else (endpoint.method,):
                routes.setdefault(path, {})[method] = endpoint
    return routes


_EXACT: Final = {path: methods for path, methods in _routes().items() if not path.endswith(_KEY)}
_KEYED: Final = {path.removesuffix(_KEY): methods for path, methods in _routes().items() if path.endswith(_KEY)}


def respond(
    gateway: Gateway, request: Request, connection: Connection, take_slot: Callable[[], Overloaded | None]
) -> Steps[Response]:
    """Answer one request, or raise a Problem or a DynacacheError.

    Only a request that passes the access check takes a slot, so clients without a credential cannot lock others out.
    """
    if status := _malformed(request):
        return bare_response(status)
    hosts = [request.headers.get("host", "localhost")]
    if absolute := _ABSOLUTE.match(request.target):
        hosts.append(absolute[1].decode("latin-1"))
        request.target = b"/" + request.target[absolute.end() :]
    endpoint = _route(request)
    request.is_write = request.is_write and not endpoint.is_read
    if not endpoint.public:
        gateway = check_access(gateway, endpoint, request.headers, hosts, connection)
        if refusal := take_slot():
            request.keeps_alive = False
            if endpoint.path not in _MONITORING:
                gateway.traffic.refused += 1
                raise refusal
    if request.body or not request.is_complete:
        try:
            yield 0 if endpoint.public else gateway.server.config.http.body_limit_bytes
        except BodyTooLarge:
            if not endpoint.public:
                gateway.count_refusal(Limit.BODY_TOO_LARGE, key_in_url(request))
            if endpoint.evict is not None:
                yield from endpoint.evict(gateway, request)
            raise
        _check_body(request)
        check_access_again(gateway)  # the body may have taken long
    if gateway.server.node is None and not endpoint.public and endpoint.path not in _MONITORING:
        yield _await_start(gateway)
    result = endpoint.handler(gateway, request)
    if isinstance(result, Response):
        return result
    response: Response = (yield result) if inspect.iscoroutine(result) else (yield from result)  # type: ignore[misc]
    return response


async def _await_start(gateway: Gateway) -> None:
    """Wait briefly for a starting node, because a proxy without health checks uses it as soon as its port is open."""
    with trio.move_on_after(_START_WAIT_S):
        while gateway.server.node is None:  # noqa: ASYNC110 - happens only during the start
            await trio.sleep(_START_POLL_S)


def _malformed(request: Request) -> int:
    """Return the status for what RFC 9112 forbids and llhttp lets pass, or 0."""
    host = request.headers.get("host")
    coding = request.headers.get("transfer-encoding")
    if request.version not in ("1.0", "1.1") or not request.target.isascii():
        return 400
    if (host is None and request.version == "1.1") or (host is not None and ", " in host):
        return 400
    if coding is None:  # an HTTP/1.0 client may mean the rest of its input as the value
        return 411 if request.version == "1.0" and request.method == b"PUT" and request.length < 0 else 0
    return 501 if coding.lower() != "chunked" else 400 if request.version == "1.0" else 0


def _route(request: Request) -> Endpoint:
    method = request.method.decode()
    path = request.target.partition(b"?")[0].decode()
    methods = _EXACT.get(path, {})
    if method in methods:
        return methods[method]
    if method == "PUT" and "GET" in methods and path.startswith(tuple(_KEYED)):
        raise InvalidRequest(f"{path} is a route, so a GET could not read that key; put the key in the query")
    for start, keyed in _KEYED.items():
        if path.startswith(start):
            if method in keyed:
                request.path_key = path[len(start) :].encode()
                return keyed[method]
            methods = methods | keyed
    if not methods:
        raise Problem(404, "UnknownRoute", f"no route {path!r:.80}; /openapi.json lists the routes")
    if method == "POST" and path not in _EXACT:
        raise _unknown_operation(path.partition("/cache/")[2])
    allowed = ", ".join(sorted(methods))
    raise Problem(405, "MethodNotAllowed", f"got {method}, expected {allowed}", headers={"allow": allowed})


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


def _check_body(request: Request) -> None:
    """Refuse a body that would be ignored, or mistaken for the whole, plain content."""
    if not request.body:
        return
    if request.method not in (b"POST", b"PUT"):
        raise InvalidRequest(f"a {request.method.decode()} request takes no body; put its arguments in the query")
    if "content-range" in request.headers:
        raise InvalidRequest("Content-Range: not supported; send the whole body")
    coding = request.headers.get("content-encoding", "")
    if not {"", "identity"}.issuperset(coding.lower().split(", ")):
        detail = f"Content-Encoding: got {coding!r:.80}, expected an uncompressed body"
        raise Problem(415, "UnsupportedEncoding", detail, headers={"accept-encoding": "identity"})
