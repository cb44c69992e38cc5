"""A connection's life cycle: handshake, refusal, deadlines, limits, and reports to the core."""

import os
import socket

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from dynacache.common.entropy import draw_nonce, monotonic_now
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.framing import FrameReader
from dynacache.common.wire.handshake import Acceptor, Initiator
from dynacache.common.wire.messages import DONE, ERROR, GET, PROOF
from dynacache.config import NetworkConfig
from dynacache.core.events import Connected, Disconnected, Message, Note
from dynacache.errors import (
    AuthenticationFailed,
    ClusterMismatch,
    DynacacheError,
    FrameTooLarge,
    ProtocolError,
    error_from_code,
)
from dynacache.server.transport import PEER_LIMIT_FACTOR, Transport
from dynacache.types import Role
from tests.server.harness import CLUSTER, Bench, Caller, calling, running_loop
from tests.server.pairs import never, pair, quiet

NETWORK = NetworkConfig(port=0, hello_timeout_s=100, frame_timeout_s=200, idle_timeout_s=400)
"""Timeouts that only `sweep` reaches."""
QUICK_HELLO = NetworkConfig(port=0, hello_timeout_s=0.05)


def sweep(bench: Bench, *later_s: float) -> None:
    """Check the connections' deadlines as if these many seconds had passed."""
    for seconds in later_s:
        bench.loop.transport.sweep(monotonic_now() + seconds)


async def deliver(bench: Bench, caller: Caller, data: bytes) -> None:
    """Send bytes and wait until the loop has read them."""
    total = bench.loop.statistics().received_bytes + len(data)
    await caller.stream.send_all(data)
    await bench.until(lambda: bench.loop.statistics().received_bytes == total)


async def refusal(caller: Caller) -> DynacacheError:
    """The error that the other end gives before it closes."""
    (message,) = await caller.receive()
    assert message[:2] == [ERROR, 0]
    assert await caller.closed()
    return error_from_code(message[2], message[3])


async def works(bench: Bench) -> bool:
    """Whether the loop still serves a well-behaved client."""
    async with calling(bench) as caller:
        await caller.send([GET, 1, b"k"])
        return await caller.receive() == [[DONE, 1, True]]


async def test_a_silent_unauthenticated_connection_is_closed() -> None:
    async with running_loop(QUICK_HELLO) as bench, calling(bench, greet=False) as caller:
        assert "no handshake" in str(await refusal(caller))
        assert bench.core.inputs == []


async def test_half_a_handshake_times_out() -> None:
    async with running_loop(NETWORK) as bench, calling(bench, greet=False) as caller:
        await deliver(bench, caller, frame_of_messages([caller.hello.first()])[:20])
        sweep(bench, 101)
        assert "no handshake" in str(await refusal(caller))


async def test_a_handshake_without_proof_times_out() -> None:
    async with running_loop(NETWORK) as bench, calling(bench, greet=False) as caller:
        await caller.send(caller.hello.first())
        await caller.receive()
        sweep(bench, 101)
        assert "no handshake" in str(await refusal(caller))


async def test_a_silent_client_is_closed() -> None:
    async with running_loop(NETWORK) as bench, calling(bench) as caller:
        await bench.until(lambda: bench.core.inputs_of(Connected))
        sweep(bench, 0, 401)
        assert "idle" in str(await refusal(caller))
        await bench.until(lambda: bench.core.inputs_of(Disconnected) == [Disconnected(1, None)])


async def test_a_silent_peer_is_kept() -> None:
    async with running_loop(NETWORK) as bench, calling(bench, Role.PEER) as caller:
        await bench.until(lambda: bench.core.inputs_of(Connected))
        sweep(bench, 0, 800)
        await caller.send([GET, 1, b"k"])
        assert await caller.receive() == [[DONE, 1, True]]


@pytest.mark.parametrize("role", [Role.CLIENT, Role.PEER])
async def test_half_a_frame_times_out(role: Role) -> None:
    async with running_loop(NETWORK) as bench, calling(bench, role) as caller:
        await bench.until(lambda: bench.core.inputs_of(Connected))
        await deliver(bench, caller, frame_of_messages([[GET, 1, b"k"]])[:-1])
        sweep(bench, 0, 201)
        assert "frame" in str(await refusal(caller))


async def test_frames_that_arrive_slowly_but_surely_are_served() -> None:
    async with running_loop(NETWORK) as bench, calling(bench, Role.PEER) as caller:
        stream = frame_of_messages([[GET, 1, b"k"]]) * 8
        await bench.until(lambda: bench.core.inputs_of(Connected))
        for step, start in enumerate(range(0, len(stream), 10)):
            await deliver(bench, caller, stream[start : start + 10])
            sweep(bench, 60 * step)
        assert await caller.receive(8) == [[DONE, 1, True]] * 8


async def test_a_client_that_half_closes_is_let_go() -> None:
    async with running_loop() as bench, calling(bench) as caller:
        await caller.stream.send_eof()
        assert await caller.closed()
        await bench.until(lambda: bench.core.inputs_of(Disconnected) == [Disconnected(1, None)])


async def test_an_oversized_frame_is_refused_from_its_header() -> None:
    async with running_loop() as bench, calling(bench) as caller:
        await caller.stream.send_all(b"\xff\xff\xff\xff")
        assert isinstance(await refusal(caller), FrameTooLarge)
        assert await works(bench)


async def test_a_large_frame_before_the_handshake_is_refused() -> None:
    async with running_loop() as bench, calling(bench, greet=False) as caller:
        await caller.stream.send_all((5000).to_bytes(4, "big"))
        assert isinstance(await refusal(caller), FrameTooLarge)


async def test_a_request_before_the_proof_is_refused() -> None:
    async with running_loop() as bench, calling(bench, greet=False) as caller:
        await caller.send(caller.hello.first())
        await caller.receive()
        await caller.send([GET, 1, b"k"])
        assert isinstance(await refusal(caller), ProtocolError)
        assert bench.core.received == []


@pytest.mark.parametrize("secret", ["wrong", None])
async def test_a_wrong_secret_is_refused(secret: str | None) -> None:
    async with running_loop(secret="right") as bench:
        async with calling(bench, greet=False, secret=secret) as caller:
            await caller.send(caller.hello.first())
            await caller.receive()
            await caller.send([PROOF, b"" if secret is None else bytes(32)])
            assert isinstance(await refusal(caller), AuthenticationFailed)
        async with calling(bench, secret="right") as caller:
            await caller.send([GET, 1, b"k"])
            assert await caller.receive() == [[DONE, 1, True]]


async def test_another_cluster_is_refused() -> None:
    async with running_loop() as bench, calling(bench, greet=False) as caller:
        caller.hello = Initiator(Role.PEER, b"d" * 16, "x", None, draw_nonce())
        await caller.send(caller.hello.first())
        assert isinstance(await refusal(caller), ClusterMismatch)


async def test_a_refusal_is_logged() -> None:
    async with running_loop() as bench, calling(bench) as caller:
        await caller.stream.send_all(b"\xff\xff\xff\xff")
        await caller.closed()
        notes = [note for note in bench.performed if isinstance(note, Note)]
        assert [note.event for note in notes] == ["connection.refused"]
        assert notes[0].fields["error"] == "FrameTooLarge"


async def test_unread_input_does_not_destroy_the_error_message() -> None:
    """A close with unread input would reset the connection and lose the error message."""
    async with running_loop() as bench, calling(bench) as caller:
        await caller.stream.send_all(b"\xff\xff\xff\xff" + bytes(500_000))
        assert isinstance(await refusal(caller), FrameTooLarge)


@settings(max_examples=40)
@given(st.lists(st.binary(min_size=1, max_size=400), min_size=1, max_size=3), st.booleans())
def test_arbitrary_bytes_are_answered_or_closed_and_the_loop_continues(pieces: list[bytes], greet: bool) -> None:
    async def main() -> None:
        async with running_loop(NETWORK) as bench:
            async with calling(bench, greet=greet) as caller:
                try:
                    for piece in pieces:
                        await caller.stream.send_all(piece)
                except trio.BrokenResourceError:
                    pass
                await caller.stream.send_eof()
                assert await caller.closed()
            assert await works(bench)

    trio.run(main)


def test_an_outbound_peer_is_reported_and_then_dropped() -> None:
    transport = Transport(NetworkConfig(port=0, peer_high_water_bytes=1_000_000), never, quiet)
    connection, theirs = pair(transport)
    assert transport.inputs == [Connected(1, Role.PEER, "b", outbound=True)]
    for _ in range(2 * PEER_LIMIT_FACTOR):
        transport.send(connection, bytes(1_000_000))
    assert [type(item).__name__ for item in transport.inputs] == ["Connected", "Blocked", "Disconnected"]
    assert transport.by_number == {}
    theirs.close()
    transport.close_everything()


def test_output_is_sent_whole_and_in_order() -> None:
    transport = Transport(NetworkConfig(port=0), never, quiet)
    connection, theirs = pair(transport)
    sent = [os.urandom(300_000) for _ in range(5)]
    for piece in sent:
        transport.send(connection, piece)
    received = bytearray()
    while len(received) < 1_500_000:
        try:
            received += theirs.recv(100_000)
        except BlockingIOError:
            assert connection.output_bytes == sum(map(len, connection.output)) > 0
            transport.flush(connection)
    assert bytes(received) == b"".join(sent)
    assert connection.output_bytes == 0
    theirs.close()
    transport.close_everything()


def test_a_close_is_reported_once() -> None:
    ends: list[DynacacheError | None] = []
    transport = Transport(NetworkConfig(port=0), never, quiet)
    connection, theirs = pair(transport)
    connection.ended = ends.append
    transport.close(connection, ProtocolError("enough"))
    transport.close(connection)
    transport.lose(connection)
    transport.lose(connection)
    assert [str(end) for end in ends] == ["enough"]
    assert transport.inputs[1:] == [Disconnected(1, "b")]
    theirs.close()
    transport.close_everything()


def test_the_wrong_node_at_an_address_is_refused() -> None:
    ends: list[DynacacheError | None] = []
    transport = Transport(NetworkConfig(port=0), never, quiet)
    ours, theirs = socket.socketpair()
    connection = transport.adopt(ours, Initiator(Role.PEER, CLUSTER, "a", None, b"1" * 32), "b", ends.append)
    (hello,) = FrameReader().feed(theirs.recv(4096))
    welcome: list[Message] = Acceptor(CLUSTER, "c", None, b"2" * 32).receive(hello)
    with pytest.raises(ProtocolError, match=r"expected node 'b'.*'c'") as caught:
        transport.greet(connection, frame_of_messages(welcome))
    transport.refuse(connection, caught.value)
    assert ends == [caught.value]
    assert transport.inputs == []
    theirs.close()
    transport.close_everything()
