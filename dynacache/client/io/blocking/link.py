"""One connection of the synchronous client, and how one thread drives several of them at once.

What: a `BlockingLink` belongs to one thread at a time. `connect` begins the hello, `greet` waits until it is done,
`exchange` sends what was submitted on a set of links and reads until every call on them has ended.

Invariant: after `exchange` every call submitted has a reply or an error. A link is fit for another use only if nothing
is outstanding on it (`reusable`): one whose call ran into its deadline, or that was left by an exception, is closed, so
an answer can never be taken for that of a later request.

Why: sockets never block; one poll waits for all links of a pipeline in both directions, so that a node which answers
while it is still being written to cannot lock up with the client. Hellos are finished there as well: waited for one
after the other, a node that hangs would use up the time of calls to those that are well.
"""

import math
import os
import select
import socket
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.client.io.closing import close_now
from dynacache.client.protocol import ClientProtocol
from dynacache.client.routing import Endpoint
from dynacache.errors import ConnectionLost, DynacacheError, ProtocolError, TimedOut, UnavailableError
from dynacache.types import Role
from dynacache.wire.handshake import NONCE_BYTES, Initiator

__all__ = ["BlockingLink", "exchange"]

_RECEIVE_BYTES: Final = 256 * 1024
_WAIT_LIMIT_MS: Final = 60_000


@attrs.define(eq=False)
class BlockingLink:
    """A connection to one endpoint."""

    endpoint: Endpoint
    on_progress: Callable[["BlockingLink"], None]
    """Called when the hello is done and whenever a topology came."""
    protocol: ClientProtocol
    used_s: float = 0.0
    """When it was last given back (monotonic seconds)."""
    failure: DynacacheError | None = None
    """Why it ended; None while it is open."""
    greet_by_s: float = 0.0
    """When the hello must be done (monotonic seconds)."""
    _socket: socket.socket | None = None
    _unanswered: bool = False
    _poller: Any = None
    _backlog: bytes | memoryview = b""
    _writing: bool = False

    @classmethod
    def connect(
        cls,
        endpoint: Endpoint,
        cluster_id: bytes,
        secret: str | None,
        deadline_s: float,
        on_progress: Callable[["BlockingLink"], None],
    ) -> "BlockingLink":
        """Connect and begin the hello, which must be done by the deadline as well (monotonic seconds).

        Raises UnavailableError.
        """
        initiator = Initiator(Role.CLIENT, cluster_id, "", secret, os.urandom(NONCE_BYTES))
        link = cls(endpoint, on_progress, ClientProtocol(initiator), greet_by_s=deadline_s)
        try:
            left_s = max(deadline_s - time.monotonic(), 0.001)
            link._take_socket(socket.create_connection(endpoint.address, left_s))
            link.send()
        except OSError as error:
            link.end(UnavailableError(f"{endpoint}: {error}"))
        except BaseException:
            link.end(UnavailableError(f"{endpoint}: interrupted"))
            raise
        if link.failure is not None:
            raise link.failure
        return link

    def greet(self) -> None:
        """Wait until the hello is done. Raises UnavailableError, or what the node refused the hello with."""
        try:
            while not self.protocol.ready and self.failure is None:
                self.wait(max(0, math.ceil((self.greet_by_s - time.monotonic()) * 1000)))
                self.take()
                self.expire(time.monotonic())
        except BaseException:
            self.end(UnavailableError(f"{self.endpoint}: interrupted"))
            raise
        if self.failure is not None:
            refused = isinstance(self.failure, ProtocolError)
            raise self.failure if refused else UnavailableError(str(self.failure))

    @property
    def reusable(self) -> bool:
        """Whether it is open, its hello done, and nothing is outstanding on it."""
        return self.failure is None and self.protocol.ready and not self.protocol.in_flight and not self._backlog

    def fileno(self) -> int:
        """The descriptor of its socket."""
        assert self._socket is not None
        return self._socket.fileno()

    def send(self) -> None:
        """Send what is queued as far as the socket takes it now."""
        assert self._socket is not None
        while True:
            data = self._backlog or self.protocol.data_to_send(time.monotonic())
            if not data:
                break
            try:
                sent = self._socket.send(data)
            except (BlockingIOError, InterruptedError):
                sent = 0
            if sent < len(data):
                self._backlog = memoryview(data)[sent:]
                break
            self._backlog = b""
        if self._writing is not bool(self._backlog):
            self._writing = bool(self._backlog)
            self._poller.modify(self._socket, self.interest)

    @property
    def interest(self) -> int:
        """What to poll for."""
        return select.POLLIN | (select.POLLOUT if self._backlog else 0)

    def wait(self, timeout_ms: int) -> list[tuple[int, int]]:
        """Poll this link alone."""
        ready: list[tuple[int, int]] = self._poller.poll(timeout_ms)
        return ready

    def receive(self) -> None:
        """Take what has arrived and give the calls their replies.

        Raises OSError, ConnectionLost at the end of the stream, and errors of the protocol.
        """
        assert self._socket is not None
        try:
            data = self._socket.recv(_RECEIVE_BYTES)
        except (BlockingIOError, InterruptedError):
            return
        if not data:
            raise self.protocol.refusal or ConnectionLost(f"{self.endpoint} closed the connection")
        was_ready = self.protocol.ready
        answered = self.protocol.receive(data, time.monotonic())
        if answered and self.endpoint.failures:
            self.endpoint.answered()
        for call, reply in answered:
            call.reply = reply
        if not was_ready:
            self.send()
        if self.protocol.topology is not None or self.protocol.ready is not was_ready:
            self.on_progress(self)
        if self.protocol.refusal is not None:
            raise self.protocol.refusal

    def push(self) -> None:
        """Send what is queued as far as the socket takes it; whatever breaks the connection ends it and its calls."""
        _guarded(self, self.send)

    def take(self) -> None:
        """Take what has arrived; whatever breaks the connection ends it and its calls."""
        _guarded(self, self.receive)

    def next_deadline(self) -> float:
        """When `expire` has something to do (monotonic seconds); infinity for never."""
        deadline_s = self.protocol.next_deadline()
        return deadline_s if self.protocol.ready else min(deadline_s, self.greet_by_s)

    def expire(self, now_s: float) -> None:
        """End the calls whose deadline has passed, and the link if its hello is late."""
        if not self.protocol.ready:
            if now_s >= min(self.greet_by_s, self.protocol.next_deadline()):
                self.end(UnavailableError(f"no answer to the hello from {self.endpoint} in time"))
            return
        for call in self.protocol.expire(now_s):
            self._unanswered = True
            call.error = TimedOut(f"no answer from {self.endpoint} within the time given")
            self.failure = self.failure or call.error

    def end(self, failure: DynacacheError) -> None:
        """Close it and tell every call that is still out."""
        self.failure = self.failure or failure
        if self._socket is not None:
            close_now(self._socket, discard=self._unanswered or self.protocol.in_flight > 0)
            self._socket = None
        unknown, unsent = self.protocol.end()
        for call in unknown:
            call.error = ConnectionLost(str(failure))
        for call in unsent:
            definite = type(failure) if isinstance(failure, ProtocolError) else UnavailableError
            call.error = definite(str(failure))

    def _take_socket(self, connected: socket.socket) -> None:
        self._socket = connected
        connected.setblocking(False)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._poller = select.poll()
        self._poller.register(connected, select.POLLIN)


def exchange(links: Sequence[BlockingLink]) -> None:
    """Send what was submitted and read until every call on the links has ended; never raises for their ends."""
    active = {link.fileno(): link for link in links}
    for link in links:
        _guarded(link, link.send)
    poller = None
    if len(links) > 1:
        poller = select.poll()
    while active := {number: link for number, link in active.items() if link.protocol.in_flight}:
        deadline_s = min(link.next_deadline() for link in active.values())
        timeout_ms = min(max(math.ceil((deadline_s - time.monotonic()) * 1000), 0), _WAIT_LIMIT_MS)
        for number, event in _poll(poller, active, timeout_ms):
            link = active[number]
            if event & ~select.POLLOUT:
                _guarded(link, link.receive)
            if event & select.POLLOUT and link.failure is None:
                _guarded(link, link.send)
        now_s = time.monotonic()
        if now_s >= deadline_s:
            for link in active.values():
                link.expire(now_s)


def _poll(poller: Any, active: dict[int, BlockingLink], timeout_ms: int) -> list[tuple[int, int]]:
    if poller is None:
        (link,) = active.values()
        return link.wait(timeout_ms)
    for number, link in active.items():
        poller.register(number, link.interest)
    try:
        ready: list[tuple[int, int]] = poller.poll(timeout_ms)
    finally:
        for number in active:
            poller.unregister(number)
    return ready


def _guarded(link: BlockingLink, step: Callable[[], None]) -> None:
    """Take a step; whatever breaks the connection ends the link and its calls."""
    try:
        step()
    except OSError as error:
        link.end(ConnectionLost(f"the connection to {link.endpoint} broke: {error}"))
    except DynacacheError as error:
        link.end(error)
