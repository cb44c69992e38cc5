"""An MGET whose keys lie on other nodes takes one request for each of them, and answers as its gets would."""

import pytest

from dynacache.common.wire.messages import FORWARD, GET, GET_HITS, HIT_LIMIT_BYTES, PAYLOAD_RAW, SET
from dynacache.core.redis.gathered_gets import SKIPPED_COUNT
from dynacache.core.redis.replies import encode
from dynacache.types import Level
from tests.core.redis.local import Local
from tests.fake_cluster import CLIENT, FakeCluster

KEYS = [b"key:%d" % number for number in range(20)]
MGET = (b"MGET", *KEYS)


class Listener(Local):
    """One session on the first node of a cluster."""

    def __init__(self, values):
        super().__init__()
        self.session = self.open()
        self.cluster = FakeCluster(6)
        self.cluster.run(3.0)
        self.node = self.cluster.nodes["n1"]
        self.node.dispatcher.router.connected(CLIENT, self.shared.pins.policy())
        self.cluster.ask_many("n1", [[SET, key, PAYLOAD_RAW, value, Level.ALL] for key, value in values.items()])
        self.cluster.seen.clear()
        self.cluster.replies.clear()

    def turn(self, later_s=0.01):
        session = self.session
        session.advance(self.now_s)
        requests, session.requests = session.requests, []
        self.cluster._turn("n1", [(CLIENT, requests)], [])
        self.cluster.run(later_s)
        session.answer([reply for replies in self.cluster.replies.values() for reply in replies])
        self.cluster.replies.clear()
        session.advance(self.now_s)

    def forwarded(self, kind):
        """Return the peer and the key or keys of each request of a kind that has been forwarded."""
        forwards = [(peer, content) for _, peer, _, content in self.cluster.seen if content[0] == FORWARD]
        requests = [(peer, request) for peer, (_, _, _, _, batch, *_) in forwards for request in batch]
        return [(peer, keys) for peer, (its_kind, _, keys, *_) in requests if its_kind == kind]

    def coordinator(self, key):
        route = self.node.cluster.routes.route(self.cluster.partition(key))
        return "n1" if route.coordinates else route.first

    def remote_key(self):
        return next(key for key in KEYS if self.coordinator(key) != "n1")


def test_each_first_owner_gets_one_request_for_its_hits_and_misses():
    values = {key: key.upper() for key in KEYS[::2]}
    listener = Listener(values)
    assert listener.ask(listener.session, MGET) == encode(list(map(values.get, KEYS)), 2)
    peers = set(map(listener.coordinator, KEYS)) - {"n1"}
    expected = [(peer, [key for key in KEYS if listener.coordinator(key) == peer]) for peer in sorted(peers)]
    assert sorted(listener.forwarded(GET_HITS)) == expected
    assert not listener.forwarded(GET)


@pytest.mark.slow
def test_a_key_whose_first_owner_is_hidden_is_read_through_the_relay():
    listener = Listener(dict.fromkeys(KEYS, b"value"))
    key = listener.remote_key()
    owner = listener.coordinator(key)
    listener.cluster.cut_link("n1", owner)
    listener.cluster.run(3.0)
    assert listener.node.cluster.links.has_relays
    listener.cluster.seen.clear()
    assert listener.ask(listener.session, MGET) == encode([b"value"] * len(KEYS), 2)
    assert (owner, key) in listener.forwarded(GET)


def test_a_later_write_does_not_overtake_the_get_of_a_large_value():
    values = dict.fromkeys(KEYS, b"small")
    listener = Listener(values)
    key = listener.remote_key()
    values[key] = bytes(len(KEYS) * HIT_LIMIT_BYTES)
    assert listener.ask(listener.session, (b"SET", key, values[key])) == b"+OK\r\n"
    listener.send(listener.session, MGET)
    listener.send(listener.session, (b"SET", key, b"new"))
    assert listener.settle(listener.session) == encode(list(values.values()), 2) + b"+OK\r\n"
    assert listener.forwarded(GET) == [(listener.coordinator(key), key)]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["killed", "paused"])
def test_the_keys_of_a_peer_that_fails_are_read_from_other_owners(fault):
    listener = Listener(dict.fromkeys(KEYS, b"value"))
    peer = listener.coordinator(listener.remote_key())
    listener.cluster.paused.add(peer)
    listener.send(listener.session, MGET)
    listener.turn()
    if fault == "killed":
        listener.cluster.kill(peer)
    assert listener.settle(listener.session, turns=300) == encode([b"value"] * len(KEYS), 2)


@pytest.mark.slow
def test_large_values_are_seldom_asked_for_twice():
    values = dict.fromkeys(KEYS, bytes(9 * HIT_LIMIT_BYTES))
    listener = Listener(values)
    counts = []
    for _ in range(SKIPPED_COUNT + 2):
        listener.cluster.seen.clear()
        assert listener.ask(listener.session, MGET) == encode(list(values.values()), 2)
        counts.append(len(listener.forwarded(GET_HITS)))
    assert counts[0] == counts[-1] > 0
    assert not any(counts[1:-1])


@pytest.mark.parametrize("others", [KEYS, [b"{day}:hash"], []], ids=["gathered", "one partition", "alone"])
def test_a_bitmap_is_read_as_a_string_and_a_hash_as_nothing(others):
    listener = Listener({})
    listener.ask(listener.session, ["HSET", b"{day}:hash", "f", 1], ["HSET", KEYS[0], "f", 1], "SETBIT {day}:1 7 1")
    expected = encode([b"\x01", *[None] * len(others)], 2)
    assert listener.ask(listener.session, ["MGET", b"{day}:1", *others]) == expected
