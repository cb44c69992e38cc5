"""The HTTP port of one node: accepts connections into the data loop, and runs the tasks of the slow routes."""

import math
from collections.abc import Coroutine
from email.utils import formatdate
from socket import socket as Socket
from typing import Any, Final

import trio

from dynacache.common.entropy import monotonic_now
from dynacache.common.parsing import format_address
from dynacache.config import Config
from dynacache.core.events import HTTP_ROUTING, Note, Received
from dynacache.errors import NotReady, Overloaded
from dynacache.server.capacity import Slots
from dynacache.server.gateway.http.api.values import CODEC
from dynacache.server.gateway.http.connection import HttpConnection
from dynacache.server.gateway.http.endpoints import Gateway
from dynacache.server.gateway.http.shortcuts import Shortcuts
from dynacache.server.gateway.security import local_client, reopen_after_bugs
from dynacache.server.listener import Listener, bind_stream
from dynacache.server.server import Server

QUIET_S: Final = 1.0
"""A stopping node closes its idle connections when no client has sent anything for this long."""
DRAIN_S: Final = 5.0
"""The longest that a stopping node waits for HTTP clients. It is the default timeout of a request."""
STRANGERS_LIMIT: Final = 256
"""Connections that have sent much without a credential. One more closes the oldest."""
_CREDENTIAL_CHECK_S: Final = 1.0
_TURN_S: Final = 0.002
"""After this time, the connections that still have work wait for the next turn."""


def _slots(config: Config) -> Slots:
    limit = config.http.connection_limit
    return Slots(
        limit,
        f"this node has reached its limit of {limit} HTTP connections; to allow more, raise http.connection_limit",
    )


class HttpService:
    """A `Service`, the `DialectListener` of HTTP clients, and the `Owner` of their connections."""

    def __init__(self, server: Server) -> None:
        """Listen. Raises AddressInUse."""
        config = server.config
        self._server = server
        self._transport = server.loop.transport
        self._capacity = self._transport.capacity
        self._capacity.http = _slots(config)
        socket = bind_stream(config.http.host or config.network.host, config.http.port or 0)
        self._listener = Listener(socket, self._capacity.batch_count)
        self.address = self._listener.address
        self.due_s = math.inf
        client = local_client(server)
        client.requests.codec = CODEC
        self.gateway = Gateway(server, client, Shortcuts(server))
        self._strangers: dict[HttpConnection, None] = {}
        self._connections: dict[int, HttpConnection] = {}
        self._ready: dict[HttpConnection, None] = {}
        self._date = b""
        self._date_until_s = 0.0
        self._nursery: trio.Nursery | None = None
        scheme = "http" if server.access.tls is None else "https"
        server.log.write(Note("http.listening", {"url": f"{scheme}://{format_address(*self.address)}/"}))

    async def run(self) -> None:
        """Serve until cancelled."""
        with self._listener.socket:
            async with self.gateway.root, trio.open_nursery() as self._nursery:
                self._server.loop.dialects.append(self)
                if not self.gateway.stopping.is_set():
                    self._server.loop.listeners.add(self._listener, self._adopt)
                self._nursery.start_soon(self._watch_credentials)
                await reopen_after_bugs(self.gateway.root, self._transport)

    async def _watch_credentials(self) -> None:
        """Check for all event streams at once, which costs far less than a timer for each."""
        while True:
            await trio.sleep(_CREDENTIAL_CHECK_S)
            self._wake_withdrawn_streams()
            if self._server.access.rotation.accepted:  # a shortcut skips the login, which shows who uses which secret
                self.gateway.shortcuts.by_shape.clear()

    def _wake_withdrawn_streams(self) -> None:
        for stream in self.gateway.streams:
            try:
                stream.check_credential()
            except Exception:  # the stream repeats the check, and reports the error
                stream.waiting.cancel()

    async def drain(self) -> None:
        """Stop accepting, and close each connection after a response that announces it."""
        loop = self._server.loop
        self.gateway.stopping.set()
        loop.listeners.accept(self._listener.descriptor)  # closing would reset the connections that wait there
        loop.listeners.close(self._listener)
        for each in self._connections.values():
            each.retire()
        loop.wake()
        with trio.move_on_after(min(DRAIN_S, self._server.config.network.stop_timeout_s)):
            await self._wait_until_quiet()
        for each in list(self._connections.values()):
            if each.is_idle:
                each.close()
            else:
                self._transport.refuse(each.connection, NotReady("this node is stopping"))

    async def _wait_until_quiet(self) -> None:
        """Wait while any connection is in use, because a proxy may send its next request on any other of its pool."""
        traffic = self.gateway.traffic
        heard_s = monotonic_now()
        while self._connections:
            received_bytes = traffic.received_bytes
            await trio.sleep(0.01)
            if traffic.received_bytes != received_bytes:
                heard_s = monotonic_now()
            elif monotonic_now() - heard_s > QUIET_S and all(each.is_idle for each in self._connections.values()):
                return

    def resume(self, now_s: float) -> list[Received]:
        """Let the connections that have work go on, in the order in which they asked."""
        received: list[Received] = []
        ready = self._ready
        until_s = monotonic_now() + _TURN_S
        for each in list(ready):
            del ready[each]
            if requests := self._transport.attempt(each.connection, each.resume, now_s):
                received.append((each.connection.number, requests))
            if monotonic_now() > until_s:
                break
        self.due_s = 0.0 if ready else math.inf
        return received

    def date(self, now_s: float) -> bytes:
        """Return the line of the ``Date`` header."""
        if now_s >= self._date_until_s:
            self._date = b"date: %b\r\n" % formatdate(usegmt=True).encode()
            self._date_until_s = now_s + 0.25
        return self._date

    def call_soon(self, connection: HttpConnection) -> None:
        """Resume a connection in a later turn."""
        self._ready[connection] = None
        self.due_s = 0.0

    def spawn(self, task: Coroutine[Any, Any, None]) -> None:
        """Start a task."""
        assert self._nursery is not None
        self._nursery.start_soon(lambda: task)
        self._server.loop.share()

    def add_stranger(self, connection: HttpConnection) -> None:
        """Count a connection that has sent much without a credential."""
        self._strangers[connection] = None
        if len(self._strangers) > STRANGERS_LIMIT:
            oldest = next(iter(self._strangers)).connection
            self._transport.refuse(oldest, Overloaded("too many connections are waiting to authenticate"))

    def take_slot(self, connection: HttpConnection) -> Overloaded | None:
        """Give an authenticated connection a slot, or return why there is none."""
        self._strangers.pop(connection, None)
        return self._capacity.take_slot(self._capacity.http, connection.connection)

    def forget(self, connection: HttpConnection) -> None:
        """Drop a connection that has ended."""
        self._connections.pop(connection.connection.number, None)
        self._strangers.pop(connection, None)

    def _adopt(self, socket: Socket) -> None:
        connection = self._transport.adopt(socket, None)
        connection.traffic = self.gateway.traffic
        connection.traffic.accepted += 1
        self._connections[connection.number] = HttpConnection(self, connection)
        self._transport.open_dialect(connection, HTTP_ROUTING, is_stranger=False)
