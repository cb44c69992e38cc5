"""Which subscribers are disconnected when their messages pile up."""

import contextlib
import math
import socket

import pytest

from dynacache.common.entropy import monotonic_now
from dynacache.common.wire.messages import HAPPENED, SET, VALUE
from dynacache.config import NetworkConfig
from dynacache.core.admission.core import Admission
from dynacache.core.admission.reply_sizes import ReplySizes
from dynacache.core.events import NATIVE_ROUTING
from dynacache.server.transport import Transport
from tests.fake_cluster import FakeCluster
from tests.server.pairs import never

LARGEST = 4 << 20


class Clients:
    """Connections whose other ends read only when they are told to."""

    def __init__(self, stack):
        self.stack = stack
        self.notes = []
        self.transport = Transport(NetworkConfig(port=0), never, self.notes.append)
        self.admission = Admission(self.transport, LARGEST)
        self.admission.subscribers.value_limit_bytes = LARGEST
        self.other_ends = {}
        stack.callback(self.transport.close_everything)

    def connect(self):
        ours, theirs = socket.socketpair()
        ours.setblocking(False)
        connection = self.transport.adopt(ours, None)
        self.transport.open_dialect(connection, NATIVE_ROUTING, is_stranger=False)
        self.other_ends[connection] = self.stack.enter_context(theirs)
        return connection

    def attach(self, store_bytes, stored_count=0):
        """Give admission control a node whose store may take this much, and return its workspace."""
        cluster = FakeCluster(1)
        for number in range(stored_count):
            cluster.ask("n1", [SET, b"%d" % number, 1, bytes(LARGEST)])
        node = cluster.nodes["n1"]
        node.workspace.limit_bytes = store_bytes
        node.workspace.margin_bytes = 0
        self.admission.attach(ReplySizes(node.cluster, node.engine, node.namespaces, LARGEST), node.workspace)
        return node.workspace

    def stall(self, count):
        connections = [self.connect() for _ in range(count)]
        for connection in connections:
            self.send(connection, LARGEST)
        return connections

    def send(self, connection, size_bytes, kind=HAPPENED):
        self.transport.send(connection, bytes(size_bytes))
        self.admission.sent(connection, [(kind, 1)], size_bytes)

    def catch_up(self, connection):
        while connection.output_bytes:
            self.other_ends[connection].recv(1 << 20)
            self.transport.flush(connection)
            self.admission.writable(connection, monotonic_now())


@pytest.fixture
def clients():
    with contextlib.ExitStack() as stack:
        yield Clients(stack)


def test_room_comes_from_the_subscriber_that_has_been_behind_for_longest(clients):
    reader, first, second, third = connections = [clients.connect() for _ in range(4)]
    for connection in (reader, first, second):
        clients.send(connection, LARGEST)
    clients.catch_up(reader)
    clients.send(reader, LARGEST)
    assert not clients.notes
    clients.send(third, LARGEST)
    assert [connection.open for connection in connections] == [True, False, True, True]
    assert [(note.event, note.fields["clients"]) for note in clients.notes] == [("client.disconnected", 1)]


def test_a_subscriber_that_has_caught_up_can_download_a_value_in_peace(clients):
    reader = clients.connect()
    clients.send(reader, LARGEST)
    clients.catch_up(reader)
    clients.send(reader, LARGEST, VALUE)
    stalled = [clients.connect() for _ in range(5)]
    for connection in stalled:
        clients.send(connection, LARGEST)
    assert reader.open
    assert [connection.open for connection in stalled] == [False, False, True, True, True]


def test_smaller_messages_count_too(clients):
    connections = [clients.connect() for _ in range(20)]
    for _ in range(20):
        for connection in connections:
            if connection.open:
                clients.send(connection, 100_000)
            assert clients.transport.buffered_bytes() < 3.2 * LARGEST
    assert 5 <= sum(connection.open for connection in connections) < 10


def test_a_node_with_more_memory_keeps_more_subscribers(clients):
    clients.admission.subscribers.memory_limit_bytes = 72 * LARGEST
    connections = [clients.connect() for _ in range(8)]
    for connection in connections:
        clients.send(connection, LARGEST)
    assert [connection.open for connection in connections] == 2 * [False] + 6 * [True]


@pytest.mark.parametrize(("store_bytes", "kept_count"), [(0, 3), (13 * LARGEST, 6), (math.inf, 8)])
def test_subscribers_may_use_half_of_the_free_memory(clients, store_bytes, kept_count):
    clients.attach(store_bytes)
    connections = clients.stall(8)
    assert [connection.open for connection in connections] == (8 - kept_count) * [False] + kept_count * [True]


def test_a_node_that_fills_takes_its_memory_back_without_a_further_message(clients):
    workspace = clients.attach(20 * LARGEST)
    connections = clients.stall(8)
    clients.admission.resume(1.0)
    assert all(connection.open for connection in connections)
    workspace.engine.budget.used_bytes = 20 * LARGEST
    clients.admission.resume(2.0)
    assert [connection.open for connection in connections] == 5 * [False] + 3 * [True]


def test_a_full_store_shrinks_at_once_for_their_output(clients):
    workspace = clients.attach(5 * LARGEST, stored_count=5)
    clients.stall(8)
    assert round(workspace.goal_bytes / LARGEST) == 2
