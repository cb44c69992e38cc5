"""What a module needs to contribute routes: it lists `Endpoint` objects, whose handlers receive the `Gateway`."""

from collections import defaultdict
from collections.abc import Callable, Coroutine, Mapping
from typing import Any

import attrs
import trio

from dynacache.client.io.asynchronous.client import AsyncClient, AsyncOperations
from dynacache.common.wire.limits import Limit
from dynacache.core.node import Node
from dynacache.core.security.grants import Grant
from dynacache.core.security.rules import Rule
from dynacache.errors import NotReady
from dynacache.server.connections import Traffic
from dynacache.server.gateway.http.messages import Request, Response
from dynacache.server.gateway.http.shortcuts import Shortcuts
from dynacache.server.gateway.http.steps import Steps
from dynacache.server.gateway.security import restricted
from dynacache.server.server import Server


@attrs.define(eq=False)
class Stream:
    """An open event stream."""

    check_credential: Callable[[], None]
    waiting: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    """Cancel it to end the stream's wait for an event."""


@attrs.define(eq=False)
class Gateway:
    """The local node and a client of its cluster. A request with a credential gets a copy that knows it."""

    server: Server
    root: AsyncClient
    """It has the node's own rights."""
    shortcuts: Shortcuts
    traffic: Traffic = attrs.field(factory=Traffic)
    responses: dict[int, int] = attrs.field(factory=lambda: defaultdict(int))
    """Counts by status."""
    streams: set[Stream] = attrs.field(factory=set)
    stopping: trio.Event = attrs.field(factory=trio.Event)
    """Set when the node begins to stop. A streaming response should end then."""
    token: Grant | None = None
    """None for all rights."""
    address: str = ""
    check_credential: Callable[[], None] = attrs.field(default=lambda: None)
    """Raises AuthenticationFailed once the request's credential has been withdrawn. Call it after a long wait."""

    @property
    def client(self) -> AsyncOperations:
        """A client that sends only what the request's credential allows."""
        return self.root if self.token is None else restricted(self.root, self.server.access, self.token, self.address)

    @property
    def secrets(self) -> tuple[str, ...]:
        """The secrets that give full access; empty if requests need no credential."""
        own = self.server.config.http.secret
        return (own,) if own else self.server.access.secrets

    @property
    def node(self) -> Node:
        """The local node. Raises NotReady until it has joined a cluster."""
        if self.server.node is None:
            raise NotReady(self.server.why_starting())
        return self.server.node

    def count_refusal(self, limit: Limit, key: bytes) -> None:
        """Report a refusal for size to operators. Name the qualified key only if the request's token covers it."""
        if self.server.node is not None:
            is_covered = self.token is None or self.token.covers(key)
            self.server.node.turn.count_limit(limit, key if is_covered else b"")


Handler = Callable[[Gateway, Request], Response | Steps[Response] | Coroutine[Any, Any, Response]]


@attrs.frozen
class Endpoint:
    """One method on one path, which may end in ``{key:path}``."""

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
    evict: "Callable[[Gateway, Request], Steps[None]] | None" = None
    """Evicts what a request was to replace, after its body has turned out to be too large to read."""
