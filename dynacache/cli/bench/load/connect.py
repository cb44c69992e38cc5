"""Open the load generator's connections and complete their handshakes before the measurement starts."""

import contextlib
import os
import socket
import ssl
from typing import Any

import attrs

from dynacache.cli.bench.load.job import Job
from dynacache.common.parsing import format_address
from dynacache.common.placement.placement import Placement
from dynacache.common.placement.table import MemberTable
from dynacache.common.tls.contexts import client_context
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.handshake import NONCE_BYTES, Initiator
from dynacache.common.wire.messages import TOPOLOGY
from dynacache.errors import UnavailableError
from dynacache.types import Role

_RECEIVE_BYTES = 65_536


class _TlsSocket(ssl.SSLSocket):
    """Reports that it would block in the way that a plain socket does."""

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


def connect(job: Job, target: int, stack: contextlib.ExitStack) -> socket.socket:
    """Open a blocking connection, which the stack closes. Raises OSError, or DynacacheError if the handshake fails."""
    return _open(job, target, stack)[0]


def member_table(job: Job) -> MemberTable:
    """Ask the job's first target for the topology. Raises UnavailableError."""
    with contextlib.ExitStack() as stack:
        try:
            return MemberTable.from_wire(_open(job, 0, stack)[1])
        except OSError as error:
            raise UnavailableError(f"cannot reach {format_address(*job.targets[0])}: {error}") from error


def routed(job: Job) -> Job:
    """Route each partition to its first replica, as clients do."""
    table = member_table(job)
    by_partition = Placement.from_table(table).owners_by_partition
    names = sorted({node_id for owners in by_partition for node_id in owners})
    targets = tuple((table.entries[node_id].host, table.entries[node_id].port) for node_id in names)
    return attrs.evolve(job, targets=targets, owners=tuple(names.index(owners[0]) for owners in by_partition))


def _open(job: Job, target: int, stack: contextlib.ExitStack) -> tuple[socket.socket, object]:
    """Return a connection, and the member table that a node sends after the handshake."""
    connected = stack.enter_context(socket.create_connection(job.targets[target], job.timeout_s))
    connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if job.dialect != "dynacache":
        return connected, None
    if job.tls_ca:
        context = client_context(job.tls_ca)
        context.sslsocket_class = _TlsSocket
        connected = stack.enter_context(context.wrap_socket(connected, server_hostname=job.targets[target][0]))
    hello = Initiator(Role.CLIENT, b"", "", job.secret or None, os.urandom(NONCE_BYTES))
    reader = FrameReader()
    connected.sendall(frame_of_messages([hello.first()]))
    while data := connected.recv(_RECEIVE_BYTES):
        for message in reader.feed(data):
            if hello.done and message[0] == TOPOLOGY:
                return connected, message[2]
            if not hello.done and (reply := hello.receive(message)):
                connected.sendall(frame_of_messages(reply))
    raise ConnectionError("the node closed the connection during the handshake")
