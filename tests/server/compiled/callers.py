"""A native or Redis connection to a compiled loop that the test runs by hand."""

import socket
from unittest.mock import patch

import pytest

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.handshake import NONCE_BYTES, Initiator
from dynacache.common.wire.messages import GET, PING, SET, VALUE
from dynacache.server import data_loop
from dynacache.server.poller import READABLE, UNREAD
from dynacache.types import Role
from tests.builds import compiled
from tests.server import lockstep
from tests.server.gateway.services import serve_all_protocols

ReadLoop = compiled("dynacache.server.compiled.loop").ReadLoop


class Caller:
    """A connection to the first node, whose loop has the cluster's frozen clocks."""

    def __init__(self, cluster, stream, is_redis):
        self.cluster, self.stream, self.is_redis = cluster, stream, is_redis
        self.loop = cluster.servers[0].loop
        self.now_s = cluster.now.monotonic_s
        self.compiled = ReadLoop(self.loop, READABLE, UNREAD, lambda: self.now_s, lambda: cluster.now.wall_ms * 10**6)
        if is_redis:
            self.ask(encode_command(b"PING"))
        else:
            hello = Initiator(Role.CLIENT, b"", "", None, bytes(NONCE_BYTES))
            welcome, *_ = FrameReader().feed(self.ask(frame_of_messages([hello.first()])))
            self.ask(frame_of_messages(hello.receive(welcome)) + frame_of_messages([[PING, 1]]))
        connections = self.loop.transport.by_number.values()
        (self.connection,) = (each for each in connections if each.address == stream.getsockname())
        self.ask(self.set(b"k", b"v"))
        assert self.is_answered()

    def get(self, key=b"k"):
        return encode_command(b"GET", key) if self.is_redis else frame_of_messages([[GET, 1, key]])

    def set(self, key, value):
        return encode_command(b"SET", key, value) if self.is_redis else frame_of_messages([[SET, 2, key, 1, value]])

    def hit(self, value=b"v"):
        return b"$%d\r\n%b\r\n" % (len(value), value) if self.is_redis else frame_of_messages([[VALUE, 1, 1, value]])

    def poll(self, data=b""):
        self.stream.sendall(data)
        return self.compiled.poll(data_loop.EVENT_LIMIT)

    def finish(self, events=()):
        """Let Python serve everything, and return the output."""
        self.loop.turn(events)
        for _ in range(3):
            self.cluster.settle()
            self.loop.turn([])
        return self.stream.recv(1 << 20)

    def ask(self, data):
        self.stream.sendall(data)
        return self.finish()

    def is_answered(self, key=b"k"):
        """Return whether the loop answers a get by itself."""
        events = self.poll(self.get(key))
        self.output = self.finish(events)
        return not events


@pytest.fixture(scope="module")
def nodes():
    with patch.object(lockstep, "serve", serve_all_protocols), lockstep.lockstep() as (cluster, cache):
        lockstep.prepare(cluster)
        yield cluster, cache


@pytest.fixture(params=["native", "redis"])
def caller(nodes, request):
    cluster, _ = nodes
    server, is_redis = cluster.servers[0], request.param == "redis"
    with socket.create_connection(
        server.services[1].address if is_redis else server.loop.listener.address, 30
    ) as stream:
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        yield Caller(cluster, stream, is_redis)
