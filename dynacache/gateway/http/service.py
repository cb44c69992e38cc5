"""Accepts HTTP connections in the node's event loop and hands each to Hypercorn.

Hypercorn's own accept loop has no connection limit, and it shields its writes from cancellation, so one client that
stops reading would keep the node from stopping. Owning the sockets solves both.
"""

import contextlib
import sys
import traceback
from collections.abc import Callable
from typing import Any, Final, cast

import attrs
import h11
import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.config import Config as HypercornConfig
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.trio.worker_context import WorkerContext
from hypercorn.typing import ConnectionState

from dynacache.config import HttpConfig
from dynacache.errors import TlsFailed
from dynacache.events import Note
from dynacache.gateway.http.access import TLS_SESSION
from dynacache.gateway.http.api.values import CODEC
from dynacache.gateway.http.app import AUTHENTICATED, App
from dynacache.gateway.http.endpoints import Gateway
from dynacache.gateway.http.problems import Problem
from dynacache.gateway.security import accept_stream, local_client
from dynacache.parsing import format_address
from dynacache.server.listener import bind_stream
from dynacache.server.server import Server
from dynacache.server.tls_stream import TlsStream

DRAIN_S: Final = 1.0
"""Time for requests in flight to finish when the node stops."""
HEADERS_LIMIT_BYTES: Final = 64 * 1024
_REFUSAL_S: Final = 0.25


def _last_response(problem: Problem) -> bytes:
    response = problem.response()
    headers = b"".join(b"%b: %b\r\n" % header for header in response.raw_headers)
    return b"HTTP/1.1 %d \r\n%bconnection: close\r\n\r\n%b" % (problem.status, headers, bytes(response.body))


_NEEDS_TLS: Final = _last_response(Problem(400, "TlsFailed", "this node requires TLS; use https://"))


def _hypercorn_config(settings: HttpConfig) -> HypercornConfig:
    config = HypercornConfig()
    config.include_server_header = False
    config.keep_alive_timeout = settings.client_timeout_s
    config.keep_alive_max_requests = sys.maxsize
    config.h11_max_incomplete_size = HEADERS_LIMIT_BYTES
    # A full queue deadlocks a connection whose body was refused. The application always reads or closes at once.
    config.max_app_queue_size = sys.maxsize
    return config


class HttpService:
    """The HTTP server of one node."""

    def __init__(self, server: Server) -> None:
        """Listen. Raises AddressInUse."""
        config = server.config
        self._settings = config.http
        self._socket = bind_stream(config.http.host or config.network.host, config.http.port or 0)
        self.address: tuple[str, int] = self._socket.getsockname()[:2]
        self._client = client = local_client(server)
        client.requests.codec = CODEC
        self.gateway = Gateway(server, client)
        self._app = ASGIWrapper(cast(Any, App(self.gateway)))
        self._config = _hypercorn_config(config.http)
        self._context = WorkerContext(None)
        self._streams: set[trio.SocketStream] = set()
        self._strangers: dict[trio.SocketStream, trio.CancelScope] = {}
        self._accepting = trio.CancelScope()
        self._drained = trio.Event()
        scheme = "http" if server.access.tls is None else "https"
        server.log.write(Note("http.listening", {"url": f"{scheme}://{format_address(*self.address)}/"}))

    async def run(self) -> None:
        """Serve until drained or cancelled."""
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(self._socket))
        async with listener, self._client, trio.open_nursery() as connections:
            try:
                with self._accepting:
                    await trio.serve_listeners(self._serve, [listener], handler_nursery=connections)
            except BaseException:
                self._abort()
                raise
            await self._context.terminated.set()
            try:
                with trio.move_on_after(DRAIN_S):
                    while self._streams:  # noqa: ASYNC110
                        await trio.sleep(0.01)
            finally:
                self._abort()
                connections.cancel_scope.cancel()
        self._drained.set()

    async def drain(self) -> None:
        """Stop accepting, and wait until the requests in flight have finished or run out of time."""
        self.gateway.stopping.set()
        self._accepting.cancel()
        await self._drained.wait()

    def _abort(self) -> None:
        for stream in self._streams:
            stream.socket.close()

    async def _serve(self, stream: trio.SocketStream) -> None:
        counts = self.gateway.counts
        if len(self._streams) >= self._settings.connection_limit and not self._close_stranger():
            counts.refused += 1
            await self._refuse(stream)
            return
        self._streams.add(stream)
        counts.accepted += 1
        counts.connections += 1
        try:
            with trio.CancelScope() as scope:
                if self.gateway.secrets:
                    self._strangers[stream] = scope
                state = ConnectionState({AUTHENTICATED: lambda: self._strangers.pop(stream, None)})
                secured = await accept_stream(self.gateway.server, stream, _NEEDS_TLS)
                state[TLS_SESSION] = secured.session if isinstance(secured, TlsStream) else None
                watched = cast(Any, _Stream(secured, self.gateway, scope, lambda: stream in self._strangers))
                await _Http1Server(self._app, self._config, self._context, state, watched).run()
        except* TlsFailed:
            pass
        except* Exception:
            self.gateway.server.log.write(Note("http.failed", {"traceback": traceback.format_exc()}, "error"))
        finally:
            self._streams.remove(stream)
            self._strangers.pop(stream, None)
            counts.connections -= 1

    def _close_stranger(self) -> bool:
        """Close the oldest connection that has not authenticated, so that such connections cannot lock others out."""
        stream = next(iter(self._strangers), None)
        if stream is not None:
            stream.socket.close()
            self._strangers.pop(stream).cancel()
            self.gateway.counts.refused += 1
        return stream is not None

    async def _refuse(self, stream: trio.SocketStream) -> None:
        detail = f"this node has reached its limit of {self._settings.connection_limit} HTTP connections"
        with trio.move_on_after(_REFUSAL_S), contextlib.suppress(trio.BrokenResourceError, TlsFailed):
            secured = await accept_stream(self.gateway.server, stream, _NEEDS_TLS)
            await secured.send_all(_last_response(Problem(503, "Overloaded", detail)))
            await secured.send_eof()
            async for _ in stream:  # closing on unread data would reset the connection
                pass


class _Http1Server(TCPServer):
    """Hypercorn's connection, with two changes that it has no options for.

    Upgrades to HTTP/2 and WebSocket are ignored, because they would escape the limits. The keep-alive timer ends with
    the input, or a closed connection would count toward the connection limit until the timer ran out.
    """

    _input_ended = False

    async def _idle_timeout(self) -> None:
        if not self._input_ended:
            await super()._idle_timeout()

    async def _read_data(self) -> None:
        protocol = cast(Any, self.protocol.protocol)
        create_stream = protocol._create_stream

        async def keep_protocol(_: h11.Request) -> None:
            pass

        async def create_http_stream(request: h11.Request) -> None:
            headers = [header for header in request.headers if header[0] != b"upgrade"]
            if len(headers) < len(request.headers):
                method, target, version = request.method, request.target, request.http_version
                request = h11.Request(method=method, target=target, http_version=version, headers=headers)
            await create_stream(request)

        protocol._check_protocol, protocol._create_stream = keep_protocol, create_http_stream
        await super()._read_data()
        self._input_ended = True
        await self.idle_task.stop()


@attrs.define(eq=False)
class _Stream:
    """A connection as Hypercorn uses it, with byte counts and a deadline for writes."""

    _stream: trio.SocketStream | TlsStream
    _gateway: Gateway
    _scope: trio.CancelScope
    _is_stranger: Callable[[], bool]
    _received_bytes: int = 0

    @property
    def socket(self) -> trio.socket.SocketType:
        return self._stream.socket

    async def receive_some(self, limit_bytes: int) -> bytes:
        data = await self._stream.receive_some(limit_bytes)
        self._gateway.server.loop.share()
        self._gateway.counts.received_bytes += len(data)
        self._received_bytes += len(data)
        if (
            self._received_bytes > self._gateway.server.config.http.body_limit_bytes + 2 * HEADERS_LIMIT_BYTES
            and self._is_stranger()
        ):
            return b""
        return data

    async def send_all(self, data: bytes) -> None:
        if not data:
            return
        self._gateway.server.loop.share()
        with trio.move_on_after(self._gateway.server.config.http.client_timeout_s):
            await self._stream.send_all(data)
            self._gateway.counts.sent_bytes += len(data)
            return
        self._stream.socket.close()
        self._scope.cancel()
        raise trio.BrokenResourceError

    async def send_eof(self) -> None:
        await self._stream.send_eof()

    async def aclose(self) -> None:
        await self._stream.aclose()
