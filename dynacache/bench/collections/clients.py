"""Minimal blocking clients for dynacache and Redis that time a batch and count its bytes.

For Redis, a batch of writes ends with ``WAIT 1``, which matches a quorum of two out of three.
"""

import contextlib
import socket
import time
from typing import Protocol

import attrs

from dynacache.bench.collections.requests import Asked
from dynacache.bench.load.connect import greeted
from dynacache.bench.load.resp import encode_command
from dynacache.bench.load.topology import Topology
from dynacache.bench.redis_servers import RedisLink
from dynacache.cluster.placement.partitions import key_hash, partition_of
from dynacache.harness.processes import StartFailed
from dynacache.types import Level
from dynacache.wire.codec import Message, frame_of_messages
from dynacache.wire.framing import FrameReader
from dynacache.wire.messages import CALL, REPORT, REPORTED, RESULT, TOPOLOGY

__all__ = ["NodesClient", "RedisClient", "TypeClient"]

_RECEIVE_BYTES = 262_144
_TIMEOUT_S = 60.0
_REQUEST_TIMEOUT_MS = 30_000
_WAIT = encode_command(b"WAIT", b"1", b"0")


class TypeClient(Protocol):
    """A client of one system."""

    sent_bytes: int
    received_bytes: int

    def ask(self, key: bytes, requests: list[Asked], writes: bool) -> float:
        """Send a batch and wait for its answers; return the seconds that took. Raises StartFailed."""
        ...

    def replicated_bytes(self, key: bytes) -> int:
        """Return what the server that is asked for a key has sent to other servers since its start."""
        ...


@attrs.define(eq=False)
class _Link:
    socket: socket.socket
    reader: FrameReader = attrs.field(factory=FrameReader)
    received_bytes: int = 0


@attrs.define(eq=False)
class NodesClient:
    """A client of a cluster, with a connection to each node."""

    topology: Topology
    secret: str = attrs.field(repr=False)
    stack: contextlib.ExitStack
    read_level: Level = Level.QUORUM
    write_level: Level = Level.QUORUM
    sent_bytes: int = 0
    received_bytes: int = 0
    _links: dict[int, _Link] = attrs.field(factory=dict)

    def ask(self, key: bytes, requests: list[Asked], writes: bool) -> float:
        """See `TypeClient`."""
        level = self.write_level if writes else self.read_level
        messages = [
            (CALL, rid, key, asked.call, asked.arguments, level, _REQUEST_TIMEOUT_MS)
            for rid, asked in enumerate(requests, 1)
        ]
        data, link = frame_of_messages(messages), self._link(key)
        began_s = time.perf_counter()
        for answer in self._exchange(link, data, len(messages)):
            if answer[0] != RESULT:
                raise StartFailed(f"a node refused a request: {answer[1:]}")
        return time.perf_counter() - began_s

    def replicated_bytes(self, key: bytes) -> int:
        """See `TypeClient`; exact where nobody else uses the node."""
        link = self._link(key)
        client_bytes = link.received_bytes
        (answer,) = self._exchange(link, frame_of_messages([(REPORT, 1, "statistics")]), 1)
        if answer[0] != REPORTED:
            raise StartFailed(f"a node refused a report: {answer[1:]}")
        return int(answer[2]["network_sent_bytes"]) - client_bytes

    def _exchange(self, link: _Link, data: bytes, count: int) -> list[Message]:
        answers: list[Message] = []
        link.socket.sendall(data)
        self.sent_bytes += len(data)
        while len(answers) < count:
            received = link.socket.recv(_RECEIVE_BYTES)
            if not received:
                raise StartFailed("a node closed the connection")
            link.received_bytes += len(received)
            self.received_bytes += len(received)
            answers += [message for message in link.reader.feed(received) if message[0] != TOPOLOGY]
        return answers

    def _link(self, key: bytes) -> _Link:
        owners = self.topology.owners
        (target,) = owners[partition_of(key_hash(key), len(owners))]
        if target not in self._links:
            connected, _ = greeted(self.topology.targets[target], self.secret, _TIMEOUT_S, self.stack)
            self._links[target] = _Link(connected)
        return self._links[target]


@attrs.define(eq=False)
class RedisClient:
    """A client of a master."""

    port: int
    stack: contextlib.ExitStack
    sent_bytes: int = 0
    received_bytes: int = 0
    _socket: socket.socket = attrs.field(init=False)
    _link: RedisLink = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        """Connect, once for requests and once for questions about the server."""
        self._socket = self.stack.enter_context(socket.create_connection(("127.0.0.1", self.port), _TIMEOUT_S))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._link = RedisLink(self.port)
        self.stack.callback(self._link.close)

    def ask(self, key: bytes, requests: list[Asked], writes: bool) -> float:
        """See `TypeClient`."""
        data = b"".join([encode_command(*asked.command) for asked in requests]) + (_WAIT if writes else b"")
        left = sum(asked.lines for asked in requests) + writes
        self.sent_bytes += len(data)
        last = b""
        began_s = time.perf_counter()
        self._socket.sendall(data)
        while left > 0:
            last = self._socket.recv(_RECEIVE_BYTES)
            if not last or b"-" in last:  # No member, score or count has a minus.
                raise StartFailed(f"redis-server refused a request: {last[:200]!r}")
            self.received_bytes += len(last)
            left -= last.count(b"\n")
        took_s = time.perf_counter() - began_s
        if writes and last.endswith(b":0\r\n"):
            raise StartFailed("no replica of redis-server has confirmed a write")
        return took_s

    def replicated_bytes(self, key: bytes) -> int:
        """See `TypeClient`."""
        return self.info("stats", "total_net_repl_output_bytes")

    def info(self, section: str, name: str) -> int:
        """Return a number from the server's INFO output."""
        lines = self._link.ask("INFO", section).splitlines()
        return next(int(line.partition(":")[2]) for line in lines if line.startswith(f"{name}:"))

    def size_bytes(self, key: bytes) -> int:
        """Return what a key takes in the server's memory."""
        return int(self._link.ask("MEMORY", "USAGE", key.decode(), "SAMPLES", "0").removeprefix(":"))
