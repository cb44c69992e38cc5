"""Gets that the compiled loop forwards: they are answered, counted, ordered and retried as those of a turn."""

import socket
from random import Random
from unittest.mock import patch

import pytest

from dynacache.cli.bench.load.resp import encode_command
from dynacache.common.wire.codec import frame_of_messages
from dynacache.common.wire.messages import FORWARD, GET
from dynacache.errors import NotReady
from tests.server.compiled.gateways import Caller, gateways
from tests.server.compiled.http_cases import KEYS, draw_get, write_all
from tests.server.compiled.remote import PROTOCOLS, Remote

pytestmark = pytest.mark.xdist_group("compiled relay")


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with gateways(4, tmp_path_factory.mktemp("tls")) as nodes:
        yield nodes


@pytest.fixture(params=PROTOCOLS)
def caller(nodes, request):
    caller = Remote(nodes, request.param)
    yield caller
    nodes.paused = []
    assert caller.holds_nothing()


def test_replies_are_those_of_turns(nodes, caller):
    random, relayed = Random(2), 0
    for _ in range(4):
        write_all(random, nodes)
        for _ in range(40):
            sent = encode_command(b"GET", random.choice(KEYS)) if caller.is_redis else draw_get(random, caller.headers)
            expected = caller.ask_python(sent)
            forwarded = caller.node.counters.forwarded
            assert caller.ask(sent) == expected, sent
            relayed += caller.node.counters.forwarded > forwarded and not caller.needed_turn
    assert relayed > 10


@pytest.mark.parametrize("prefix", ["k", "missing"])
def test_a_hit_or_miss_needs_no_turn_on_either_node_and_is_counted_alike(nodes, caller, prefix):
    sent = caller.get(nodes.key_where(lambda route: not route.is_owner, prefix))
    assert caller.ask_python(sent) == caller.ask(sent)
    counts = []
    for ask in (caller.ask_python, caller.ask):
        nodes.server.loop.meter.countdown = 1  # it is sampled
        counts.append(nodes.counted(ask, sent))
    assert not caller.needed_turn
    assert counts[0] == counts[1]
    nodes.server.loop.meter.countdown = 10**9
    assert nodes.counted(caller.ask_python, sent) == nodes.counted(caller.ask, sent)


def test_an_owner_that_is_not_the_first_relays_an_http_get(nodes):
    caller = Caller(nodes)
    key = nodes.key_where(lambda route: route.is_owner and not route.leads, namespace="pair")
    nodes.set(key, "value", "pair")
    sent = caller.get(f"{key}?namespace=pair")
    assert caller.ask_python(sent) == caller.ask(sent)
    caller.connection.guess_bytes = 0  # as in a cluster where every node has every key
    assert nodes.counted(caller.ask, sent)[0, "forwarded"] == 1
    assert not caller.needed_turn


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_later_requests_wait_for_it(nodes, protocol):
    caller = Remote(nodes, protocol, prefix=f"ordered-{protocol}")
    local = nodes.key_where(lambda route: route.leads)
    nodes.set(local, "local")
    caller.begin()
    forwarded = caller.node.counters.forwarded
    for later in (caller.get(local), caller.set(caller.key, b"newer"), caller.get(caller.key)):
        assert caller.ask(later) == b""
    assert caller.node.counters.forwarded == forwarded, "a retry of the get would see the set"
    output = caller.end()
    assert output.startswith(caller.hit)
    assert output.index(b"local") < output.index(b"newer")
    assert caller.holds_nothing()


def test_a_request_in_the_same_call_of_the_loop_waits_too(nodes, caller):
    local = nodes.key_where(lambda route: route.leads)
    nodes.set(local, "local")
    expected = caller.hit + caller.ask(caller.get(local))
    caller.send(caller.get(caller.key))
    nodes.poll_with_later_input(caller, caller.get(local))
    assert caller.receive() == expected


def test_a_turn_may_read_the_reply(nodes, caller):
    caller.begin()
    nodes.paused = []
    assert caller.ask_python(b"") == caller.hit


def test_gets_that_turns_have_forwarded_do_not_keep_each_other_in_turns(nodes, caller):
    other = Remote(nodes, "redis")
    hit = caller.ask_python(caller.get(caller.key))
    other.send(other.get(other.key))
    nodes.server.loop.turn(nodes.server.loop.transport.poller.poll(9))
    nodes.step(caller.owner)
    caller.begin()  # it arrives together with a reply that needs a turn
    assert caller.end() == hit


def test_a_large_value_is_read_once_and_the_next_get_needs_a_reservation(nodes, caller):
    nodes.set(caller.key, "x" * 60_000)
    before = caller.owner.node.counters.reads
    caller.begin()
    assert b"x" * 60_000 in caller.end()
    assert caller.owner.node.counters.reads == before + 1
    nodes.paused = [caller.owner]
    caller.ask(caller.get(caller.key))
    assert caller.connection.number in nodes.server.loop.admission.flows
    assert b"x" * 60_000 in caller.end()
    small = Remote(nodes, "redis")
    assert small.ask(small.get(small.key)) == small.hit
    assert not small.needed_turn


def test_a_refusal_sends_it_to_the_next_owner(nodes, caller):
    owner = caller.owner.node

    def refuse(connection, peer, message, now):
        ((_, rid, *_),) = message[-1]
        owner.turn.fail(-connection, rid, NotReady("this node is stopping"))

    caller.begin()
    with (
        patch.dict(owner.peer_messages.handlers, {FORWARD: refuse}),
        patch.dict(nodes.loops, {caller.owner: caller.owner.loop.transport.poller}),
    ):
        assert caller.end() == caller.hit


def test_it_is_sent_again_if_its_member_table_was_stale(caller):
    with patch.object(caller.node.cluster, "digest", 1):
        caller.begin()
    turns = caller.nodes.turns
    assert caller.end() == caller.hit
    assert caller.nodes.turns > turns


def test_a_draining_node_does_not_take_the_connection_for_idle(caller):
    dialect = caller.connection.dialect
    caller.begin()
    assert not (dialect.session if caller.is_redis else dialect).is_idle
    assert caller.end() == caller.hit


def test_a_client_that_has_ended_its_input_is_answered(caller):
    caller.begin()
    caller.stream.shutdown(socket.SHUT_WR)
    assert caller.receive() == b""
    assert caller.end() == caller.hit


def test_a_lost_client_leaves_nothing_behind(nodes, caller):
    caller.begin()
    nodes.server.loop.transport.lose(caller.connection)
    assert caller.end() == b""


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_only_what_a_valid_token_covers_is_relayed(nodes, protocol):
    caller = Remote(nodes, protocol, nodes.grant(b"k"))
    other = nodes.key_where(lambda route: not route.is_owner, "other")
    assert b"not allowed" in caller.ask(caller.get(other))
    caller.begin()
    nodes.grant(b"other")
    assert caller.end() == caller.hit, "it began while the token was valid"
    forwarded = caller.node.counters.forwarded
    assert caller.ask(caller.get(caller.key)).startswith((b"-", b"HTTP/1.1 401"))
    assert caller.node.counters.forwarded == forwarded


@pytest.mark.parametrize("fields", [[], [b""], [b"\0"], [b"\0\x09a"], ["k"], [b"k", -1, 0, 0], [b"k", 0, None, 0]])
def test_the_owner_leaves_a_malformed_get_to_a_turn(nodes, fields):
    caller = Remote(nodes, "redis")
    requests = [[GET, 10**9, caller.key.encode()], [GET, 10**9 + 1, *fields]]
    message = [FORWARD, caller.node.turn.clock.last, caller.node.cluster.digest, 1, requests]
    counts = []
    for ask in (caller.ask_python, caller.ask):
        nodes.server.loop.transport.send(caller.link, frame_of_messages([message]))
        counts.append(nodes.counted(ask, b""))
    assert counts[0] == counts[1]
    assert caller.link.open
