"""Open the load generator's connections and complete their handshakes before the measurement starts."""

import contextlib
import os
import socket
import ssl
from typing import Any

import attrs

from dynacache.bench.load.job import Job
from dynacache.security.tls.contexts import client_context
from dynacache.types import Role
from dynacache.wire.codec import Message, frame_of_messages
from dynacache.wire.framing import FrameReader
from dynacache.wire.handshake import NONCE_BYTES, Initiator
from dynacache.wire.messages import TOPOLOGY

__all__ = ["Connection", "greeted", "open_connections"]

_RECEIVE_BYTES = 65_536


@attrs.frozen(eq=False)
class Connection:
    """One open connection and the position of its server among the targets."""

    socket: socket.socket
    target: int


class _TlsSocket(ssl.SSLSocket):
    """Says that it would block as a plain socket does."""

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        try:
            return self.read(buflen)
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise BlockingIOError from None

    def send(self, data: Any, flags: int = 0) -> int:
        try:
            return self.write(data)
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            return 0


def open_connections(job: Job, stack: contextlib.ExitStack) -> list[Connection]:
    """Connect as the job says; the stack closes everything.

    Raises OSError if a server is unreachable, or DynacacheError if the handshake fails.
    """
    opened = []
    for position in range(job.connections):
        target = position % len(job.targets)
        if job.dialect == "dynacache":
            connected, _ = greeted(job.targets[target], job.secret, job.timeout_s, stack, job.tls_ca)
        else:
            connected = _connect(job.targets[target], job.timeout_s, stack)
        connected.setblocking(False)
        opened.append(Connection(connected, target))
    return opened


def greeted(
    address: tuple[str, int], secret: str, timeout_s: float, stack: contextlib.ExitStack, tls_ca: str = ""
) -> tuple[socket.socket, Message]:
    """Connect to a node and go through the hello; return the socket and the TOPOLOGY message that followed."""
    connected = _connect(address, timeout_s, stack)
    if tls_ca:
        context = client_context(tls_ca)
        context.sslsocket_class = _TlsSocket
        connected = stack.enter_context(context.wrap_socket(connected, server_hostname=address[0]))
    hello = Initiator(Role.CLIENT, b"", "", secret or None, os.urandom(NONCE_BYTES))
    connected.sendall(frame_of_messages([hello.first()]))
    reader = FrameReader()
    while True:
        data = connected.recv(_RECEIVE_BYTES)
        if not data:
            raise ConnectionError("the node closed the connection during the handshake")
        for message in reader.feed(data):
            if hello.done:
                if message[0] == TOPOLOGY:
                    return connected, message
                continue
            answer = hello.receive(message)
            if answer:
                connected.sendall(frame_of_messages(answer))


def _connect(address: tuple[str, int], timeout_s: float, stack: contextlib.ExitStack) -> socket.socket:
    connected = socket.create_connection(address, timeout=timeout_s)
    stack.callback(connected.close)
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connected
