"""Requests wait for buffer memory, in order, and stalled connections cannot keep it."""

import socket
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.messages import (
    CALL,
    DONE,
    ERROR,
    FLAG_APPEND,
    FLAG_METADATA,
    GET,
    RESULT,
    SET,
    STAMP,
    TOUCH,
    VALUE,
)
from dynacache.common.wire.requests import build
from dynacache.config import NetworkConfig
from dynacache.core.admission.core import Admission
from dynacache.core.admission.ports import STALL_S
from dynacache.core.admission.reply_sizes import ReplySizes
from dynacache.core.node import Node
from dynacache.core.storage.memory.workspace import Workspace
from dynacache.server.transport import Transport
from dynacache.types import Level
from tests.fake_cluster import FakeCluster
from tests.server.harness import ScriptedCore, calling, running_loop
from tests.server.pairs import never, pair, quiet

BUDGET, SIZE = 1_000_000, 100_000


@asynccontextmanager
async def limited(nodes=1):
    """A loop with the estimates of a real node. With two nodes, that one is warming and knows no sizes."""
    cluster = FakeCluster(nodes)
    if nodes == 1:
        cluster.ask("n1", [SET, b"k", 1, bytes(SIZE)])
    else:
        cluster.nodes["n1"].begin_warming("test")
        cluster.nodes["n1"].cluster.routes.refresh()
    replies = {GET: lambda rid: [[VALUE, rid, 1, bytes(SIZE)]], SET: lambda rid: [[DONE, rid]], STAMP: lambda _: []}
    async with running_loop(core=ScriptedCore(lambda message: replies[message[0]](message[1]))) as bench:
        bench.loop.admission = Admission(bench.loop.transport, BUDGET)
        bench.loop.admission.attach(_sizes(cluster.nodes["n1"]), cluster.nodes["n1"].workspace)
        yield bench


def gets(count):
    return [[GET, rid, b"k"] for rid in range(1, count + 1)]


@pytest.mark.parametrize("nodes", [1, 2])
async def test_large_reads_are_served_in_slices_and_in_order(nodes):
    async with limited(nodes) as bench, calling(bench) as caller:
        await caller.send(*gets(60))
        await caller.send([SET, 61, b"k", 1, b""])
        assert [reply[1] for reply in await caller.receive(61, 20)] == list(range(1, 62))
        assert max(len(messages) for _, messages in bench.core.received) <= 2
        assert not bench.loop.admission.flows


async def test_unanswered_requests_keep_their_reservations():
    async with limited() as bench, calling(bench) as caller:
        bench.core.answer = lambda _: []
        await caller.send(*gets(60))
        await bench.until(lambda: bench.core.received)
        await trio.sleep(0.1)
        assert sum(len(messages) for _, messages in bench.core.received) <= 2


async def test_a_large_read_waits_for_its_working_memory_and_a_small_one_does_not(monkeypatch):
    async with limited() as bench, calling(bench) as caller, calling(bench) as other:
        claims = []
        monkeypatch.setattr(Workspace, "reserve", lambda _, use, size_bytes, connection: claims.append(size_bytes))
        await caller.send(*gets(1))
        await bench.until(lambda: claims)
        await other.send([SET, 1, b"other", 1, b""])
        assert await other.receive(1) == [[DONE, 1]]
        assert (claims[0] // SIZE, len(bench.core.received)) == (4, 1)
        monkeypatch.undo()
        assert (await caller.receive(1))[0][0] == VALUE


async def test_room_is_made_for_unsent_replies_that_were_guessed_too_small(monkeypatch):
    async with limited(nodes=2) as bench, calling(bench) as caller:
        claims = []
        monkeypatch.setattr(Workspace, "reserve", lambda _, use, size_bytes, connection: not claims.append(size_bytes))
        bench.core.answer = lambda message: [[VALUE, message[1], 1, bytes(12 * BUDGET)]]
        await caller.send(*gets(1))
        await bench.until(lambda: bench.core.received)
        assert max(claims) > 4 * BUDGET


async def test_one_forwarded_get_at_a_time_passes_on_a_small_guess():
    cluster = FakeCluster(4)
    (outsider,) = (node for name, node in cluster.nodes.items() if name not in cluster.owners(b"k"))
    outsider.cluster.routes.route(cluster.partition(b"k"))
    async with limited() as bench, calling(bench) as caller:
        admission = bench.loop.admission
        admission.attach(_sizes(outsider), outsider.workspace)
        await bench.until(lambda: bench.loop.transport.clients)
        (connection,) = bench.loop.transport.by_number.values()
        connection.guess_bytes = 20_000
        bench.core.answer = lambda message: [[VALUE, message[1], 1, b"small"]]
        await caller.send([GET, 1, b"k"])
        await caller.receive(1)
        assert (connection.guess_bytes, admission.unreserved) == (10_000, {})

        bench.core.answer = lambda _: []
        await caller.send([GET, 2, b"k"])
        await bench.until(lambda: len(bench.core.received) == 2)
        assert not admission.flows
        await caller.send([GET, 3, b"k"])
        await bench.until(lambda: len(bench.core.received) == 3)
        assert admission.flows[connection.number].reserved.keys() == {3}

        bench.core.answer = lambda _: [[VALUE, 2, 1, bytes(SIZE)], [ERROR, 3, 0, ""], [DONE, 4]]
        await caller.send([SET, 4, b"k", 1, b""])
        await caller.receive(3)
        await bench.until(lambda: not admission.flows)
        assert connection.guess_bytes > SIZE * 0.9
        assert not admission.unreserved


async def test_a_delayed_write_keeps_its_stamp():
    async with limited() as bench, calling(bench) as caller:
        await caller.send([STAMP, 0, 77, True], *gets(5), [SET, 6, b"k", 1, b""])
        await caller.receive(6)
        assert bench.core.received[-1][1][0] == [STAMP, 0, 77]


async def test_clients_that_never_read_make_way_for_one_that_does():
    async with limited() as bench, AsyncExitStack() as stack:
        stuck = [await stack.enter_async_context(calling(bench)) for _ in range(5)]
        for connection in bench.loop.transport.by_number.values():
            connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        for caller in stuck:
            caller.stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            await caller.send(*gets(100))
        async with calling(bench) as caller:
            await caller.send(*gets(30))
            assert len(await caller.receive(30, 20)) == 30
        connections = bench.loop.transport.by_number.values()
        assert sum(each.output_bytes + each.reader.pending_bytes for each in connections) < BUDGET // 2


async def test_large_uploads_take_turns_and_an_abandoned_one_is_dropped():
    request, buffered = [SET, 1, b"k", 1, bytes(BUDGET)], []

    async def upload():
        async with calling(bench) as caller:
            await caller.send(request)
            assert await caller.receive(1, 20) == [[DONE, 1]]
            buffered.append(bench.loop.transport.buffered_bytes())

    async with limited() as bench, calling(bench) as stuck:
        await stuck.stream.send_all(frame_of_messages([request])[:-1])
        await bench.until(lambda: bench.loop.admission.is_input_full)
        async with trio.open_nursery() as nursery:
            for _ in range(8):
                nursery.start_soon(upload)
        assert await stuck.closed()
        assert max(buffered) < 2 * BUDGET


def test_a_slow_peer_holds_writes_back_and_a_stalled_one_is_disconnected():
    transport = Transport(NetworkConfig(port=0), never, quiet)
    Admission(transport, BUDGET)
    connection, theirs = pair(transport)
    transport.send(connection, bytes(2 * BUDGET))
    assert transport.is_replication_behind()
    connection.progress_s -= 2 * STALL_S
    assert not transport.is_replication_behind()
    transport.send(connection, b"more")
    assert not transport.by_number
    theirs.close()
    transport.close_everything()


def test_estimates():
    cluster, numbers = FakeCluster(3), {each.name: number for number, each in OPERATIONS.items()}
    cluster.ask("n1", [SET, b"k", 1, bytes(SIZE)])
    members = [b"%01000d" % number for number in range(100)]
    assert cluster.ask("n1", [CALL, b"s", numbers["set.add"], [members]])[0] == RESULT
    expected = [
        ([GET, 1, b"k", Level.QUORUM], 1),
        ([GET, 1, b"k", Level.ALL, 0, FLAG_METADATA], 1),
        ([CALL, 1, b"s", numbers["set.members"], []], 1),
        ([CALL, 1, b"s", numbers["set.pop"], [100]], 1),
        ([CALL, 1, b"s", numbers["set.random"], [50]], 0),
        ([CALL, 1, b"s", numbers["set.size"], []], 0),
        ([GET, 1, b"new"], 0),
        *[(malformed, 0) for malformed in ([GET], [GET, 1, b""], [GET, 1, "text"], [GET, 1, b"\0"], [SET, 1], [CALL])],
        ([SET, 1, b"new", 1, bytes(SIZE)], 1),
        ([GET, 1, b"new"], 1),
    ]
    sizes, _, _ = _sizes(cluster.nodes["n1"]).estimate([each for each, _ in expected], BUDGET, 4096, 0)
    assert [size // SIZE for size in sizes] == [count for _, count in expected]


def _sizes(node: Node) -> ReplySizes:
    return ReplySizes(node.cluster, node.engine, node.namespaces)


def test_a_write_that_copies_the_value_is_estimated_by_that_value():
    cluster = FakeCluster(1, copies=1)
    cluster.ask("n1", [SET, b"key", 1, bytes(20_000)])
    writes = [
        build(TOUCH, key=b"key", ttl_ms=1_000),
        build(SET, key=b"key", payload=b"", flags=FLAG_APPEND),
        build(SET, key=b"key", payload=b"", condition=1),
        build(SET, key=b"key", payload=b""),
    ]
    sizes, _, _ = _sizes(cluster.nodes["n1"]).estimate(writes, 10**6, 4096, 0)
    assert [size > 20_000 for size in sizes] == [True, True, True, False]


async def test_a_built_reply_waits_until_the_one_before_it_has_been_sent():
    async with limited() as bench, calling(bench), calling(bench):
        admission = bench.loop.admission
        await bench.until(lambda: bench.loop.transport.clients == 2)
        first, second = bench.loop.transport.by_number.values()
        woken = []

        def is_admitted(connection):
            return admission.admit_reply(connection, BUDGET, lambda: woken.append(connection))

        for connection in (first, second):
            assert not is_admitted(connection)
            admission.offer(connection, [], 0, 0.0)
        for connection in (first, second):
            woken.clear()
            admission.resume(0.0)
            assert woken == [connection]
            assert is_admitted(connection)
            admission.sent(connection, [], BUDGET)
        assert not admission.flows
