"""The compiled loop on real sockets: what it answers, and what it hands to a turn."""

import socket
from contextlib import suppress
from unittest.mock import Mock, patch

import pytest

from dynacache.cli.bench.load.resp import encode_command
from dynacache.core.security.grants import Grant, TokenRole
from dynacache.server import data_loop
from dynacache.server.poller import READABLE, UNREAD
from tests.processes.nodes import until
from tests.server.compiled import callers
from tests.server.compiled.callers import Caller, ReadLoop

pytestmark = pytest.mark.xdist_group("compiled loop")


caller, nodes = callers.caller, callers.nodes
only_redis = pytest.mark.parametrize("caller", ["redis"], indirect=True)


def test_a_read_is_counted_and_keeps_its_connection_from_idling(caller):
    before, gets = caller.loop.statistics(), caller.loop.meter.requests()["get"]
    caller.connection.heard_s = 0.0
    assert caller.poll(caller.get()) == []
    assert caller.stream.recv(100) == caller.hit()
    after = caller.loop.statistics()
    assert after.received_bytes - before.received_bytes == len(caller.get())
    assert after.sent_bytes - before.sent_bytes == len(caller.hit())
    gets_after, heard_s = caller.loop.meter.requests()["get"], caller.connection.heard_s
    assert (gets_after, heard_s) == (gets + 1, caller.now_s)


def test_the_counts_of_many_rounds_are_handed_back_when_the_call_ends(caller):
    node, meter = caller.loop.core, caller.loop.meter
    session = caller.connection.plain_session

    def counts():
        commands = session.commands if session else node.counters.reads
        return [node.counters.reads, node.counters.hits, node.engine.hits, meter.requests()["get"], commands]

    def wall_ns():  # it is read after each receive
        caller.stream.sendall(next(rounds, b""))
        return caller.cluster.now.wall_ms * 10**6

    rounds, before = iter([caller.get() * 10] * 4), counts()
    loop = ReadLoop(caller.loop, READABLE, UNREAD, lambda: caller.now_s, wall_ns)
    caller.stream.sendall(caller.get())
    assert loop.poll(data_loop.EVENT_LIMIT, 0.01) == []
    assert counts() == [count + 41 for count in before]


def test_input_may_be_cut_anywhere_even_before_a_value_that_looks_like_a_read(caller):
    for cut in range(1, 85):
        value = caller.get() + b"%d" % cut
        data = caller.get() + caller.set(b"cut", value)
        caller.loop.turn(caller.poll(data[:cut]))
        assert caller.finish(caller.poll(data[cut:])).count(caller.hit()) == 1
        assert caller.is_answered(b"cut")
        assert caller.output == caller.hit(value)


def test_a_read_does_not_overtake_an_unanswered_request(caller):
    caller.loop.turn(caller.poll(caller.set(b"k", b"new")))
    assert not caller.is_answered()
    assert b"new" in caller.output


@only_redis
def test_a_read_waits_for_a_command_that_the_core_has_not_seen(caller):
    caller.connection.dialect.session.receive(caller.set(b"k", b"new"), caller.now_s)
    assert not caller.is_answered()
    assert caller.output == b"+OK\r\n" + caller.hit(b"new")


@only_redis
def test_a_read_is_queued_in_multi(caller):
    caller.ask(encode_command(b"MULTI"))
    assert not caller.is_answered()
    assert caller.output == b"+QUEUED\r\n"


@only_redis
def test_a_connection_whose_input_is_discarded_gets_no_reply(caller):
    caller.connection.dialect.discard_input()
    assert [mask for _, mask in caller.poll(caller.get())] == [READABLE]


@pytest.mark.parametrize("needs_turn", [False, True])
def test_a_read_waits_for_the_peers_but_only_for_one_turn(caller, nodes, needs_turn, monkeypatch):
    cluster, cache = nodes
    routes = cluster.servers[0].node.cluster.routes
    partition_of = cluster.servers[0].services[1].partition_of
    key = next(key for key in (b"k%d" % number for number in range(99)) if not routes.route(partition_of(key)).leads)
    cache.set(key, b"old")
    cluster.settle()
    if needs_turn:
        monkeypatch.setattr(caller.loop.core.direct_writes, "log", Mock(takes_writes_until_s=lambda _: 0.0))
    with patch.object(cluster, "servers", cluster.servers[1:]):
        cache.set(key, b"new")
        caller.loop.turn(caller.poll(caller.get(key)))
        cache.set(key, b"newer")
    events = caller.poll()
    assert bool(events) == needs_turn
    assert caller.stream.recv(100) == caller.hit(b"new")
    caller.loop.turn(events)


def test_a_pause_needs_a_turn(caller):
    caller.loop.due_s = caller.now_s
    assert not caller.is_answered()
    assert caller.output == caller.hit()


def test_other_readers_wait_for_a_turn_that_is_due_but_only_for_one(caller):
    with socket.create_connection(caller.stream.getpeername(), 30) as stream:
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        other = Caller(caller.cluster, stream, caller.is_redis)
        for is_due_again in (False, True):
            assert caller.is_answered()
            assert other.is_answered()
            caller.loop.due_s = caller.now_s
            stream.sendall(other.get())
            events = caller.poll(caller.get())
            assert [mask for _, mask in events] == [UNREAD]
            caller.loop.turn(events)
            if is_due_again:
                caller.loop.due_s = caller.now_s
            events = caller.poll()
            assert [mask for _, mask in events] == [UNREAD] * is_due_again
            assert caller.finish(events) == stream.recv(100) == caller.hit()


def test_a_throttled_node_reads_its_clients_in_python(caller):
    with patch.object(caller.loop, "throttled", True):
        assert not caller.is_answered()


@pytest.mark.parametrize("caller", ["native"], indirect=True)
def test_a_client_beyond_the_limit_reads_nothing_until_it_has_a_slot(caller):
    capacity = caller.loop.transport.capacity
    capacity.release(caller.connection)
    with patch.object(capacity.clients, "limit", 0):
        capacity.admit_native(caller.connection, lambda error: None)
        assert not caller.is_answered()
        assert b"too many clients" in caller.output
    assert caller.ask(caller.get()) == caller.hit()
    assert caller.is_answered()


def test_a_token_reads_only_what_it_covers_and_only_while_it_is_valid(caller):
    caller.ask(caller.set(b"other", b"v"))
    caller.connection.grant = grant = Grant("reader", TokenRole.READ, b"v" * 32, prefixes=(b"k",))
    with patch.dict(caller.loop.transport.access.node.token_admin.tokens.valid, {grant.id: grant}):
        assert caller.is_answered()
        assert not caller.is_answered(b"other")
    assert not caller.is_answered()


def test_output_that_the_socket_does_not_take_is_charged_and_sent_in_order(caller):
    value = bytes(range(256)) * 40
    caller.ask(caller.set(b"large", value))
    caller.connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 32 * 1024)
    expected = output = b""
    while not caller.connection.output_bytes:
        assert caller.poll(caller.get(b"large") * 20) == []
        expected += caller.hit(value) * 20
    is_charged = caller.connection.number in caller.loop.admission.flows
    assert is_charged
    caller.loop.turn([])
    events = caller.poll(caller.get())
    assert events
    caller.loop.turn(events)
    expected += caller.hit()
    caller.stream.setblocking(False)

    def has_all():
        nonlocal output
        with suppress(BlockingIOError):
            output += caller.finish()
        return len(output) >= len(expected)

    until(has_all, 30, "all replies arrive")
    assert output == expected
    assert caller.is_answered()


def test_a_busy_client_cannot_keep_the_loop_beyond_its_timeout(caller):
    times = iter(range(-100, 0))

    def monotonic():
        caller.stream.sendall(caller.get())
        return caller.now_s + next(times) * 1e-4

    loop = ReadLoop(caller.loop, READABLE, UNREAD, monotonic, lambda: caller.cluster.now.wall_ms * 10**6)
    assert loop.poll(data_loop.EVENT_LIMIT, 0.002) == []
    assert next(times) in range(-80, -75)
