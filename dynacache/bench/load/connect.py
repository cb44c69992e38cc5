"""Open the load generator's connections and complete their handshakes before the measurement starts."""

import contextlib
import os
import socket

import attrs

from dynacache.bench.load.job import Job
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


def open_connections(job: Job, stack: contextlib.ExitStack) -> list[Connection]:
    """Connect as the job says; the stack closes everything.

    Raises OSError if a server is unreachable, or DynacacheError if the handshake fails.
    """
    opened = []
    for position in range(job.connections):
        target = position % len(job.targets)
        if job.dialect == "dynacache":
            connected, _ = greeted(job.targets[target], job.secret, job.timeout_s, stack)
        else:
            connected = _connect(job.targets[target], job.timeout_s, stack)
        connected.setblocking(False)
        opened.append(Connection(connected, target))
    return opened


def greeted(
    address: tuple[str, int], secret: str, timeout_s: float, stack: contextlib.ExitStack
) -> tuple[socket.socket, Message]:
    """Connect to a node and go through the hello; return the socket and the TOPOLOGY message that followed."""
    connected = _connect(address, timeout_s, stack)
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
