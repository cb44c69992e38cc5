"""What a module needs to contribute routes: it lists `Endpoint` objects, whose handlers receive the `Gateway`."""

import json
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import attrs
import trio
from starlette.requests import Request
from starlette.responses import Response

from dynacache.client.io.asynchronous.client import AsyncOperations
from dynacache.errors import NotReady
from dynacache.node import Node
from dynacache.security.rules import Rule
from dynacache.server.server import Server


@attrs.define
class HttpCounts:
    """The HTTP traffic of one node."""

    connections: int = 0
    """Open now. The other fields count from the start."""
    accepted: int = 0
    refused: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0
    responses: dict[int, int] = attrs.field(factory=dict)
    """By status code."""


@attrs.define(eq=False)
class Gateway:
    """The local node, and a client of its cluster."""

    server: Server
    client: AsyncOperations
    """For a request with a token, it sends only what the token allows."""
    counts: HttpCounts = attrs.field(factory=HttpCounts)
    stopping: trio.Event = attrs.field(factory=trio.Event)
    """Set when the node begins to stop. A streaming response should end then."""
    check_credential: Callable[[], None] = lambda: None
    """Raises AuthenticationFailed once the request's credential has been withdrawn. Call it after a long wait."""

    @property
    def secrets(self) -> tuple[str, ...]:
        """The secrets that give full access; empty if requests need no credential."""
        own = self.server.config.http.secret
        return (own,) if own else self.server.access.secrets

    @property
    def node(self) -> Node:
        """The local node. Raises NotReady until it has joined a cluster."""
        if self.server.node is None:
            raise NotReady("this node has not joined a cluster yet")
        return self.server.node


Handler = Callable[[Gateway, Request], Awaitable[Response]]


@attrs.frozen
class Endpoint:
    """One method on one path. Path parameters reach the handler still percent-encoded."""

    method: str
    path: str
    handler: Handler
    operation: Mapping[str, Any] | None = None
    """The OpenAPI operation object, without the error responses. None leaves the route out of the description."""
    public: bool = False
    """Served to anyone, so it must not reveal data."""
    is_read: bool = False
    """It changes nothing, although its method is not GET."""
    rule: Rule | None = None
    """What a token needs, besides the rules of the messages that the handler sends. Without it, tokens are denied."""


def json_response(document: object, status: int = 200, headers: Mapping[str, str] | None = None) -> Response:
    """Return a JSON response, which ends with a newline for the sake of terminals."""
    text = json.dumps(document, ensure_ascii=False, allow_nan=False) + "\n"
    # A lone surrogate has no UTF-8 form, and this error handler writes its JSON escape.
    return Response(text.encode(errors="backslashreplace"), status, headers, "application/json")
