"""With messages of the largest size and many subscribers, a full node stays within the headroom of the manual."""

import contextlib
import select
import socket
import sys

import pytest

from dynacache import Client
from dynacache.common.wire.messages import EVENTS, LISTEN, SUBSCRIBED
from tests.processes.nodes import HOST, PATIENT_NODE, free_ports, peak_bytes, until
from tests.server.gateway.resp.link import Link, error_of, port_of

pytestmark = [
    pytest.mark.processes,
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux", reason="reads /proc"),
]

LIMIT = 256 * 2**20
HEADROOM = 1.25
LARGEST = b"m" * (LIMIT // 32)
SUBSCRIBERS = 60


@pytest.fixture
def node(nodes):
    (process,) = nodes.found(free_ports(1), "--memory", str(LIMIT), "--resp-port", "0", *PATIENT_NODE)
    with Client(f"{HOST}:{process.port}", timeout=60) as cache:
        for batch in range(110):
            cache.set_many({f"k{batch}.{number}": bytes(200_000) for number in range(10)})
    assert peak_bytes(process.popen.pid) > 0.9 * LIMIT
    return process


@pytest.fixture
def subscribe(node):
    with contextlib.ExitStack() as links:

        def subscribe(channel):
            link = links.enter_context(Link(port_of(node)))
            assert link("SUBSCRIBE", channel)[0] == b"subscribe"
            return link

        yield subscribe


@pytest.mark.parametrize("read_bytes", [0, 4096], ids=["stalled", "slow"])
def test_subscribers_that_fall_behind_are_disconnected(node, subscribe, read_bytes):
    sockets = [subscribe("news").socket for _ in range(SUBSCRIBERS)]
    reached = set()

    def has_reached_all():
        readable, _, _ = select.select(sockets, [], [], 0)
        reached.update(readable)
        for each in readable:
            each.recv(read_bytes, socket.MSG_DONTWAIT)
        return len(reached) == SUBSCRIBERS

    with Link(port_of(node)) as publisher:
        assert publisher("PUBLISH", "news", LARGEST) == SUBSCRIBERS
        until(has_reached_all, 200, "the node has begun to send the message to all", 0.1)
        assert peak_bytes(node.popen.pid) < HEADROOM * LIMIT
        assert node.log("client.disconnected")
        reader = subscribe("other")
        assert publisher("PUBLISH", "other", LARGEST) == 1
        assert reader.read() == [b"message", b"other", LARGEST]


def test_native_subscribers_that_stall_after_a_poll_can_fetch_the_message_again(node):
    with contextlib.ExitStack() as stack, Link(port_of(node)) as publisher:
        callers = [stack.enter_context(node.call(timeout_s=60)) for _ in range(SUBSCRIBERS)]
        for number, caller in enumerate(callers):
            assert caller.ask(LISTEN, 1, number, b"", [b"news"], [])[0] == SUBSCRIBED
        assert publisher("PUBLISH", "news", LARGEST) == SUBSCRIBERS
        for number, caller in enumerate(callers):
            caller.send([EVENTS, 2, number, 0, 0])
            caller.socket.recv(1)
        assert peak_bytes(node.popen.pid) < HEADROOM * LIMIT
        assert node.log("client.disconnected")
    with node.call(timeout_s=60) as caller:
        assert caller.ask(EVENTS, 1, SUBSCRIBERS - 5, 0, 0)[-1][-1] == LARGEST


def test_a_subscriber_can_be_behind_by_the_largest_message(node, subscribe):
    link, witness = subscribe("news"), subscribe("news")
    with Link(port_of(node)) as publisher:
        for message in (LARGEST, b"next"):
            assert publisher("PUBLISH", "news", message) == 2
            assert witness.read()[2] == message
            select.select([link.socket], [], [], 60)
        assert [link.read()[2], link.read()[2]] == [LARGEST, b"next"]
        link.send("UNSUBSCRIBE", "PSUBSCRIBE * n* ne* new*")
        assert [link.read()[2] for _ in range(5)] == [0, 1, 2, 3, 4]
        assert publisher("PUBLISH", "news", LARGEST) == 2
        assert "for this connection's channels and patterns" in error_of(link.read())


def test_subscribers_do_not_keep_the_messages_that_they_have_read(node, subscribe):
    links = [subscribe(number) for number in range(SUBSCRIBERS)]
    with Link(port_of(node)) as publisher:
        for number, link in enumerate(links):
            assert publisher("PUBLISH", number, LARGEST) == 1
            assert link.read() == [b"message", b"%d" % number, LARGEST]
    assert peak_bytes(node.popen.pid) < HEADROOM * LIMIT
    assert not node.log("client.disconnected")
