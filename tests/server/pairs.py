"""Transports on socket pairs."""

import socket

from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.handshake import Acceptor, Initiator
from dynacache.core.events import Note
from dynacache.server.connections import Connection
from dynacache.server.transport import Transport
from dynacache.types import Role
from tests.server.harness import CLUSTER


def pair(transport: Transport, **network: int) -> tuple[Connection, socket.socket]:
    """An outbound connection after its handshake, and its other end."""
    ours, theirs = socket.socketpair()
    ours.setblocking(False)
    theirs.setblocking(False)
    connection = transport.adopt(ours, Initiator(Role.PEER, CLUSTER, "a", None, b"1" * 32), "b")
    reader, acceptor = FrameReader(), Acceptor(CLUSTER, "b", None, b"2" * 32)
    (hello,) = reader.feed(theirs.recv(4096))
    transport.greet(connection, frame_of_messages(acceptor.receive(hello)))
    acceptor.receive(reader.feed(theirs.recv(4096))[0])
    assert acceptor.done
    return connection, theirs


def quiet(_: Note) -> None:
    """Discards notes."""


def never() -> Acceptor:
    raise AssertionError("nothing is accepted here")
