"""The large replies that other nodes ask for are built a few at a time, when there is room for them."""

import pytest

from dynacache.admission.reply_sizes import ReplySizes
from dynacache.server.peer_reads import LINK_PATIENCE_S, MEMORY_PATIENCE_S, PeerReads
from dynacache.storage.memory.workspace import Use, Workspace
from dynacache.types import Level
from dynacache.wire.messages import DONE, FORWARD_REPLY, GET, SET, VALUE
from tests.fake_cluster import FakeCluster
from tests.messages import set_message

SIZE = 100_000
LARGE = bytes(SIZE)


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

    def values_per_message(self):
        messages = [message for *_, message in self.cluster.seen if message[0] == FORWARD_REPLY]
        return [count for message in messages if (count := sum(reply[0] == VALUE for reply in message.replies))]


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
    monkeypatch.setattr("dynacache.coordinator.request.forward.ANSWERS_LIMIT_BYTES", 0)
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
    monkeypatch.setattr(Workspace, "claim", lambda _, use, size_bytes: claims.append((use, size_bytes // SIZE)))
    request = [GET, b"k"]
    assert paced.ask(request) == [None]
    assert claims[0] == (Use.REPLIES, 4)
    paced.cluster.run(MEMORY_PATIENCE_S)
    assert paced.cluster.replies[request[1]][0].payload == LARGE
