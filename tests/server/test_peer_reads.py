"""The large replies that other nodes ask for are built a few at a time, when there is room for them."""

import attrs
import pytest

from dynacache.common.datatypes.operations import OPERATIONS
from dynacache.common.wire.messages import (
    CALL,
    DELETE,
    DONE,
    FORWARD_REPLY,
    GET,
    PAYLOAD_RAW,
    READ_REPLY,
    RESULT,
    SET,
    VALUE,
)
from dynacache.common.wire.pieces import LARGE_BYTES
from dynacache.common.wire.positions import READ_ANSWERS_AT
from dynacache.core.admission.reply_sizes import ReplySizes
from dynacache.core.storage.memory.workspace import Use, Workspace
from dynacache.server import data_loop
from dynacache.server.peer_reads import LINK_PATIENCE_S, MEMORY_PATIENCE_S, PeerReads
from dynacache.types import Level
from tests.fake_cluster import CLIENT, FakeCluster
from tests.messages import set_message

SIZE = 100_000
LARGE = bytes(SIZE)
NUMBERS = {each.name: number for number, each in OPERATIONS.items()}


class Paced:
    """Four nodes whose windows are smaller than one value. `entry` holds no replica of it."""

    def __init__(self):
        self.cluster = cluster = FakeCluster(4)
        self.unsent_bytes = 0
        for node in cluster.nodes.values():
            sizes = ReplySizes(node.cluster, node.engine, node.namespaces)
            node.peer_messages.pacer = PeerReads(
                node.turn, node.dispatcher, node.workspace, sizes, 8 * SIZE, lambda _: self.unsent_bytes
            )
            node.direct.is_pacing = node.peer_messages.pacer.is_holding
        self.owners = cluster.owners(b"k")
        (self.entry,) = cluster.nodes.keys() - set(self.owners)
        assert self.ask(set_message(b"k", LARGE, level=Level.ALL))[0][0] == DONE

    def ask(self, *requests):
        return self.cluster.ask_many(self.entry, list(requests), 0.1)

    def values_per_message(self, kind=VALUE):
        messages = [message for *_, message in self.cluster.seen if message[0] == FORWARD_REPLY]
        return [count for message in messages if (count := sum(reply[0] == kind for reply in message.replies))]


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
def test_forwarded_reads_are_answered_a_window_at_a_time_and_in_order(level):
    paced = Paced()
    replies = paced.ask(*[[GET, b"k", level] for _ in range(13)])
    assert [reply.payload for reply in replies] == [LARGE] * 13
    assert paced.values_per_message() == [1] * 13
    assert list(paced.cluster.replies) == sorted(paced.cluster.replies)


def test_a_read_waits_for_earlier_replies_to_leave_and_other_requests_do_not():
    paced = Paced()
    other = next(key for key in (b"%d" % number for number in range(999)) if paced.cluster.owners(key) == paced.owners)
    paced.unsent_bytes = SIZE
    large, written, small = paced.ask([GET, b"k"], [SET, other, 1, b"v"], [GET, other])
    assert (large, written[0], small.payload) == (None, DONE, b"v")
    paced.unsent_bytes = 0
    paced.cluster.run(0.01)
    assert paced.values_per_message() == [1, 1]


def test_a_write_does_not_overtake_a_read_of_its_key():
    paced = Paced()
    before, _, after = paced.ask([GET, b"k"], [SET, b"k", 1, b"new"], [GET, b"k"])
    assert (before.payload, after.payload) == (LARGE, b"new")


def test_a_write_in_the_next_frame_does_not_overtake_a_waiting_read(monkeypatch):
    paced = Paced()
    monkeypatch.setattr("dynacache.core.coordinator.request.forward.ANSWERS_LIMIT_BYTES", 0)
    paced.unsent_bytes = SIZE
    read = [GET, b"k"]
    assert paced.ask(read, [SET, b"k", 1, b"new"])[1][0] == DONE
    paced.unsent_bytes = 0
    paced.cluster.run(0.01)
    assert paced.cluster.replies[read[1]][0].payload == LARGE


def test_a_peer_that_takes_no_replies_leaves_no_read_queued():
    paced = Paced()
    paced.unsent_bytes = SIZE
    paced.ask([GET, b"k"])
    paced.cluster.run(LINK_PATIENCE_S)
    assert paced.values_per_message() == [1]


@pytest.mark.parametrize("is_forwarded", [True, False], ids=["forwarded", "evicted by its coordinator"])
def test_a_read_waits_for_memory_but_is_answered_in_time(monkeypatch, is_forwarded):
    paced = Paced()
    if not is_forwarded:
        paced.entry = paced.owners[0]
        assert paced.cluster.nodes[paced.entry].engine.evictor.evict_one()
    claims = []
    monkeypatch.setattr(Workspace, "reserve", lambda _, use, size_bytes: claims.append((use, size_bytes // SIZE)))
    request = [GET, b"k"]
    assert paced.ask(request) == [None]
    assert claims[0] == (Use.REPLIES, 4)
    paced.cluster.run(MEMORY_PATIENCE_S)
    assert paced.cluster.replies[request[1]][0].payload == LARGE


def test_a_large_record_is_sent_to_its_reader_without_a_copy(monkeypatch):
    paced = Paced()
    paced.entry = paced.owners[0]
    value = bytes(LARGE_BYTES + 1)
    assert paced.ask(set_message(b"k", value, level=Level.ALL))[0][0] == DONE
    assert paced.cluster.nodes[paced.entry].engine.evictor.evict_one()
    shared = []
    perform = FakeCluster.perform

    def record_and_perform(cluster, name, effects):
        shared.extend(message for _, message in effects.shared)
        perform(cluster, name, effects)

    monkeypatch.setattr(FakeCluster, "perform", record_and_perform)
    assert paced.ask([GET, b"k"])[0].payload == value
    reply, *_ = (message for message in shared if message[0] == READ_REPLY)
    (record,) = reply[READ_ANSWERS_AT]
    assert any(buffer is record for buffer in data_loop._pack(reply).buffers)


def call(name, *arguments, level=Level.ALL):
    return [CALL, b"k", NUMBERS[name], list(arguments), level]


@pytest.fixture
def hashed():
    """The key is a hash with one large field among small ones."""
    paced = Paced()
    small = [part for number in range(200) for part in (b"%d" % number, PAYLOAD_RAW, b"v")]
    paced.ask([DELETE, b"k", Level.ALL])
    assert paced.ask(call("hash.set", [b"large", PAYLOAD_RAW, LARGE, *small]))[0][0] == RESULT
    paced.cluster.seen.clear()
    return paced


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
def test_forwarded_reads_of_a_large_member_are_answered_a_window_at_a_time(hashed, level):
    replies = hashed.ask(*[call("hash.get", [b"large"], level=level) for _ in range(13)])
    assert [reply[2] for reply in replies] == [[PAYLOAD_RAW, LARGE]] * 13
    assert hashed.values_per_message(RESULT) == [1] * 13


def test_a_read_of_a_small_member_does_not_wait(hashed):
    hashed.unsent_bytes = SIZE
    assert hashed.ask(call("hash.get", [b"7"]))[0][2] == [PAYLOAD_RAW, b"v"]
    assert hashed.ask(call("hash.get", [b"large"])) == [None]


def test_a_write_does_not_overtake_a_read_of_a_large_member(hashed):
    read = call("hash.get", [b"large"])
    before, _, after = hashed.ask(read[:], call("hash.set", [b"large", PAYLOAD_RAW, b"new"]), read[:])
    assert (before[2][1], after[2][1]) == (LARGE, b"new")


@pytest.mark.parametrize("is_call", [False, True], ids=["get", "call"])
def test_reads_that_wait_for_a_slow_replica_are_not_refused_when_it_answers(hashed, is_call):
    cluster = hashed.cluster
    if not is_call:
        hashed.ask([DELETE, b"k", Level.ALL], set_message(b"k", LARGE, level=Level.ALL))
    for node in cluster.nodes.values():
        reader = node.dispatcher.fast_path.reader
        reader.settings = attrs.evolve(reader.settings, turn_reply_limit_bytes=8 * SIZE)
    read = call("hash.get", [b"large"]) if is_call else [GET, b"k", Level.ALL]
    requests = [[*read, 5_000] for _ in range(20)]
    first, slow, _ = hashed.owners
    cluster.block(slow, first)
    hashed.ask(*requests)
    cluster.run(MEMORY_PATIENCE_S)
    cluster.heal()
    cluster.run(3.0)
    assert [cluster.replies[request[1]][0][0] for request in requests] == [RESULT if is_call else VALUE] * 20


def test_answered_reads_hold_no_memory_while_other_requests_keep_their_key_busy(hashed):
    cluster = hashed.cluster
    large = []
    for step in range(400):
        requests = [call("hash.get", [b"7"], level=int(Level.QUORUM))]
        if step % 20 == 0:
            large.append(call("hash.get", [b"large"], level=int(Level.QUORUM)))
            requests.append(large[-1])
        for number, request in enumerate(requests):  # from many clients, so that the entry node orders none of them
            request.insert(1, 10_000 + 2 * step + number)
            cluster.perform(hashed.entry, _from_new_client(cluster, hashed.entry, request))
        cluster.run(0.001)
    answers = [each for *_, each in cluster.seen if each[0] == FORWARD_REPLY]
    assert sum(reply[2] == [PAYLOAD_RAW, LARGE] for each in answers for reply in each.replies) == len(large)


def _from_new_client(cluster, name, request):
    return cluster.nodes[name].handle(cluster.instant(name), [(CLIENT + request[1], [request])])
