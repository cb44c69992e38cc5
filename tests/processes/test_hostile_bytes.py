"""Whatever arrives on the TCP and UDP port of a real node, it answers an error or closes, and serves on."""

import random
import socket
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.messages import DONE, ERROR, GET, SET, VALUE
from dynacache.errors import FrameTooLarge
from dynacache.types import Role
from tests.messages import PEER_MESSAGES
from tests.processes.nodes import HOST, Caller, Process, free_ports, nodes_in, until

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("hostile bytes")]  # they share a node

DEADLINES = ("hello_timeout_s=3", "frame_timeout_s=0.5", "idle_timeout_s=3")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Process]:
    """One serving node with short deadlines, the same for all tests: it has to bear one after the other."""
    options = [word for deadline in DEADLINES for word in ("--set", f"network.{deadline}")]
    with nodes_in(tmp_path_factory.mktemp("hostile")) as nodes:
        process = nodes.start(free_ports(1)[0], "--founders", "1", *options)
        until(process.report, 30, "the node serves")
        yield process


def serves(node: Process) -> bool:
    with node.call() as caller:
        assert caller.ask(SET, 1, b"key", 1, b"value")[:3] == [DONE, 1, True]
        return bool(caller.ask(GET, 2, b"key")[:4] == [VALUE, 2, 1, b"value"])


def closes(stream: socket.socket, timeout_s: float = 30) -> bytes:
    """Read until the node closes the connection. Raises TimeoutError if it does not."""
    stream.settimeout(timeout_s)
    said = b""
    try:
        while data := stream.recv(65_536):
            said += data
    except ConnectionResetError:
        pass
    return said


def test_garbage_over_tcp(node: Process) -> None:
    source = random.Random(7)
    pieces = [
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"\x00" * 100,
        b"*1\r\n$4\r\nPING\r\n",
        b"\x00\x00\x00\x00",
        b"\xff" * 9,
    ]
    pieces += [source.randbytes(source.randrange(1, 3000)) for _ in range(60)]
    for piece in pieces:
        with socket.create_connection((HOST, node.port), 5) as stream:
            stream.sendall(piece)
            stream.shutdown(socket.SHUT_WR)
            closes(stream)
    assert serves(node)


@pytest.mark.parametrize("role", [Role.CLIENT, Role.PEER, Role.BULK])
def test_garbage_behind_the_hello(node: Process, role: Role) -> None:
    source = random.Random(int(role))
    for _ in range(40):
        with Caller(node.port, role=role) as caller:
            body = source.randbytes(source.randrange(1, 200))
            framed = len(body).to_bytes(4, "big") + body
            caller.socket.sendall(source.choice([body, framed]))
            caller.socket.shutdown(socket.SHUT_WR)
            closes(caller.socket)
    assert serves(node)


def test_well_framed_nonsense_of_a_peer(node: Process) -> None:
    source = random.Random(3)
    values: list[object] = [None, True, -1, 2**64 - 1, b"", b"key", "text", [], [[]], {}, {"a": 1}, 1.5]
    for kind in sorted(PEER_MESSAGES) * 3:
        with Caller(node.port, role=Role.PEER) as caller:
            caller.send([kind, *source.choices(values, k=source.randrange(8))])
            caller.socket.shutdown(socket.SHUT_WR)
            closes(caller.socket)
    assert serves(node)


def test_garbage_over_udp(node: Process) -> None:
    source = random.Random(5)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for size in [0, 1, 27, 28, 1400, 1401, 9000, 65_000, *(source.randrange(1400) for _ in range(300))]:
            sender.sendto(source.randbytes(size), (HOST, node.port))
            sender.sendto(b"dg\x01\x01" + source.randbytes(size % 1300), (HOST, node.port))
    assert serves(node)


def test_an_oversized_frame_is_refused_from_its_header(node: Process) -> None:
    with node.call() as caller:
        caller.socket.sendall(b"\x7f\xff\xff\xff")
        message = caller.reply()
        assert message[:3] == [ERROR, 0, FrameTooLarge.code]
        assert closes(caller.socket) == b""
    assert serves(node)


def test_stalled_connections_are_closed_at_their_deadlines(node: Process) -> None:
    with ExitStack() as stack:
        client, peer = stack.enter_context(node.call()), stack.enter_context(Caller(node.port, role=Role.PEER))
        peer.socket.sendall(frame_of_messages([[GET, 1, b"key"]])[:-1])
        held = []
        for number in range(300):
            held.append(stack.enter_context(socket.create_connection((HOST, node.port), 30)))
            if number % 2:
                held[-1].sendall(frame_of_messages([[20, "dynacache"]])[: 3 if number > 1 else 6])
        assert serves(node)
        silent, half_a_hello, *_ = (closes(stream) for stream in held)
        assert FrameReader().feed(silent)[0][:2] == [ERROR, 0]
        assert b"no handshake" in half_a_hello
        assert b"incomplete frame" in closes(peer.socket)
        assert b"idle" in closes(client.socket)
    assert serves(node)
