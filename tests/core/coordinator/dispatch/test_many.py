"""WRITE_MANY, driven by the client's own steps against whole nodes."""

from random import Random
from unittest.mock import patch

import pytest

from dynacache.client.bulk.bulk_writes import LIMIT_BYTES, BulkWriter
from dynacache.client.options import Options
from dynacache.client.requests import Requests
from dynacache.client.results import error_of
from dynacache.client.steps import perform
from dynacache.common import fast_paths
from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.busy import busy_refusal
from dynacache.common.wire.messages import (
    COMMAND,
    ERROR,
    FLAG_METADATA,
    GET,
    GET_HITS,
    HIT_MISSED,
    MISS,
    SET,
    VALUE,
    WRITE_MANY,
)
from dynacache.common.wire.metadata import META_EXPIRE_MS
from dynacache.errors import ConnectionLost, InvalidRequest, Overloaded, UnavailableError, UncertainError
from dynacache.types import Level
from tests.fake_cluster import FakeCluster

VALUES = {b"k%d" % number: b"v%d" % number for number in range(30)}


class Rig:
    def __init__(self, size=3):
        self.cluster = FakeCluster(size)
        self.cluster.run(2.0)
        self.requests, self.bulk = Requests(Options(), b"c" * 8), BulkWriter(lambda: 0.0)
        self.sent, self.tamper = [], lambda call: None

    def group(self, keys):
        return [[key for key in keys if self.cluster.owners(key)[0] == name] for name in self.cluster.nodes]

    def run(self, calls):
        for call in calls:
            self.sent.append(call.message[0])
            call.deadline_s = 5.0
            node = "n1" if call.key is None else self.cluster.owners(call.key)[0]
            call.reply = self.cluster.ask(node, [call.message[0], *call.message[2:]], 0.02)
            call.error = error_of(call.reply)
            self.tamper(call)
            if call.error is not None and call.error.definite:
                call.error = call.uncertain or call.error

    def set_many(self, values, tags=(), ttl=None):
        perform(self.bulk.set_many(self.requests, self.group, values, ttl, tags, None, None), self.run)

    def read(self):
        replies = self.cluster.ask_many("n1", [[GET, key, Level.ALL] for key in VALUES])
        return {key: reply.payload for key, reply in zip(VALUES, replies, strict=True) if reply[0] != MISS}

    def total(self, name):
        return sum(getattr(node.counters, name) for node in self.cluster.nodes.values())


def test_each_node_gets_one_request():
    rig = Rig(4)
    rig.set_many(VALUES)
    assert rig.read() == VALUES
    perform(rig.bulk.delete_many(rig.requests, rig.group, VALUES, None, None), rig.run)
    assert rig.read() == {}
    assert rig.sent == [WRITE_MANY] * 8
    assert rig.total("writes") == 2 * len(VALUES)
    assert not any(node.in_flight.pending for node in rig.cluster.nodes.values())


def test_ttl_and_tags_apply_to_every_key():
    rig = Rig()
    rig.set_many(VALUES, ttl=1)
    rig.cluster.run(1.1)
    assert rig.read() == {}
    rig.set_many(VALUES, tags=["t"])
    kind, _, *fields = rig.requests.invalidate_tag("t").message
    rig.cluster.ask("n1", [kind, *fields], 1.0)
    assert rig.read() == {}


def test_a_lost_reply_is_retried_key_by_key_without_second_versions():
    rig = Rig()

    def lose(call):
        if call.message[0] == WRITE_MANY:
            call.reply, call.error = None, ConnectionLost("lost")

    rig.tamper = lose
    rig.set_many(VALUES)
    assert rig.sent.count(SET) == rig.total("retried_operations") == len(VALUES)
    assert rig.read() == VALUES


def test_a_refused_retry_does_not_hide_an_unknown_outcome():
    rig = Rig()

    def fail(call):
        call.reply, call.error = None, (ConnectionLost if call.message[0] == WRITE_MANY else UnavailableError)("no")

    rig.tamper = fail
    with pytest.raises(UncertainError):
        rig.set_many(VALUES)


def test_only_the_key_that_fails_is_reported():
    rig = Rig()
    for node in rig.cluster.nodes.values():
        node.turn.value_limit_bytes = 100
    with pytest.raises(InvalidRequest, match="the value would take") as raised:
        rig.set_many(VALUES | {b"large": bytes(200)})
    assert raised.value.__notes__ == ["1 of 31 keys failed; the others succeeded"]
    assert (rig.read(), rig.sent.count(SET)) == (VALUES, 1)


def test_a_large_value_goes_alone_and_a_repeated_key_keeps_its_order():
    rig = Rig()
    rig.set_many(VALUES | {b"large": bytes(LIMIT_BYTES)})
    assert sorted(rig.sent) == [SET, *[WRITE_MANY] * 3]
    rig.set_many(VALUES | {"k1": b"last"})
    assert (rig.sent.count(WRITE_MANY), rig.read()[b"k1"]) == (3, b"last")


def test_keys_that_reach_the_wrong_node_are_retried_at_their_owners():
    rig = Rig(5)
    rig.group = lambda keys: [keys]
    rig.set_many(VALUES)
    assert rig.read() == VALUES
    assert 0 < rig.sent.count(SET) < len(VALUES)


@pytest.mark.parametrize(
    "fields", [[], [[]], [["k"]], [[b"k"], [1]], [[b"k"], None], [[b"k"] * 257, None, 0, 0, 0, b""]]
)
def test_a_malformed_request_is_refused(fields):
    reply = Rig(1).cluster.ask("n1", [WRITE_MANY, *fields])
    assert (reply[0], reply.code) == (ERROR, InvalidRequest.code)


def test_get_hits_marks_misses_on_request():
    cluster = Rig().cluster
    first, second, _ = cluster.owners(b"absent")
    replies = [
        cluster.ask(name, [GET_HITS, [b"absent"], 1, 0, tells]) for name, tells in ((first, 1), (first, 0), (second, 1))
    ]
    assert [reply.payload_flags for reply in replies] == [[HIT_MISSED], [0], [0]]
    assert (cluster.nodes[first].counters.misses, cluster.nodes[first].counters.hits) == (1, 0)


@pytest.mark.slow
def test_the_loop_over_alike_sets_answers_and_stores_as_single_sets_do():
    def history():
        cluster, random, seen = FakeCluster(), Random(1), []
        cluster.run(2.0)
        cluster.ask("n1", [COMMAND, "namespace_set", {"name": "web", "options": {"default_ttl_ms": 60_000}}])
        names = [qualify(space, name) for space in ("", "web") for name in (b"a", b"b", b"{tag}c", b"{tag}d")]
        odd = [b"", b"\0", b"\0\3web", b"\0\xffx", bytes(1_100), 1, 64, 128, -1, None, "text"]
        for _ in range(150):
            start = random.randrange(len(names))
            keys = names[start : start + 4]
            values = [field for _ in keys for field in (1, random.randbytes(2))]
            options = [0, 0, random.choice([0, -1, 90_000])]
            changed = random.choice([keys, values, options, [0]])
            changed[random.randrange(len(changed))] = random.choice(odd)
            seen.append(cluster.ask("n1", [WRITE_MANY, keys, values, *options, random.randbytes(8)], 0.3))
            stored = cluster.ask_many("n2", [[GET, key, Level.ALL, 0, FLAG_METADATA] for key in names], 0.02)
            seen.append([[*reply[:4], reply[4][META_EXPIRE_MS]] if reply[0] == VALUE else reply[0] for reply in stored])
        return seen

    short = history()
    with patch.object(fast_paths, "enabled", False):
        assert history() == short


def load_with_busy_rounds(failing, seconds_each):
    """Load four rounds into one node, of which some end busy. Return the sizes of the rounds, and the error."""
    rig, sizes = Rig(1), []
    rig.bulk.clock = lambda: seconds_each * len(sizes)

    def run(calls):
        if len(sizes) in failing:
            calls[0].reply = busy_refusal(0)
            calls[0].error = error_of(calls[0].reply)
        else:
            rig.run(calls)
        sizes.append(len(calls))

    values = {f"key:{number}": 1 for number in range(1_024)}
    with pytest.raises(Overloaded) as raised:
        perform(rig.bulk.set_many(rig.requests, rig.group, values, None, (), None, None), run)
    return sizes, raised.value.__notes__


def test_a_busy_round_is_not_split_and_the_later_rounds_still_run():
    assert load_with_busy_rounds({1}, 3) == ([1, 1, 1, 1], ["256 of 1024 keys failed; the others succeeded"])


def test_a_load_ends_when_it_has_written_nothing_for_a_whole_timeout():
    assert load_with_busy_rounds({1, 2}, 3) == ([1, 1, 1], ["768 of 1024 keys failed; the others succeeded"])
