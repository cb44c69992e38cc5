"""Pub/sub at a node: who receives a message, and what slow subscribers can cost."""

import pytest

from dynacache.common.wire.channel_names import channel_of
from dynacache.common.wire.messages import (
    DONE,
    ERROR,
    EVENTS,
    LISTEN,
    PUBLISH,
    UNSUBSCRIBE,
)
from dynacache.config import Config
from dynacache.core.coordinator.push import channels
from dynacache.core.events import Disconnected
from dynacache.errors import InvalidRequest, Overloaded
from tests.core.coordinator.push.listening import ask, drain, listen, publish
from tests.fake_cluster import CLIENT, FakeCluster


@pytest.fixture
def cluster():
    cluster = FakeCluster(size=1, copies=1, config=Config())
    cluster.nodes["n1"].turn.value_limit_bytes = 2 << 20
    return cluster


def test_a_subscription_gets_each_matching_message_once(cluster):
    listen(cluster, 1, [b"news", b"{a}"], [b"n*", b"ne?s"])
    listen(cluster, 2, [], [b"*"])
    listen(cluster, 3, [b"news"], [b"*"], b"\x00\x01t")
    names = [b"news", b"night", b"other", b"\x00\x00{a}", b"\x00\x01tnews", b"\x00\x01unews"]
    assert [publish(cluster, name, name) for name in names] == [2, 2, 1, 2, 1, 0]
    assert drain(cluster, 1) == (0, [names[0], names[1], names[3]])
    assert drain(cluster, 2) == (0, names[:4])
    assert drain(cluster, 3) == (0, [names[4]])


def test_a_waiting_poll_gets_the_whole_turn(cluster):
    listen(cluster, 1, [b"c"])
    replies = cluster.ask_many("n1", [[EVENTS, 1, 0, 5000], [PUBLISH, b"c", 1, b"a"], [PUBLISH, b"c", 1, b"b"]], 0.0)
    assert replies[0][2:] == [2, 0, [None, b"c", 1, b"a", None, b"c", 1, b"b"]]


def test_a_change_keeps_the_queue_and_opens_nothing(cluster):
    listen(cluster, 1, [b"a"], [b"p*"])
    publish(cluster, b"a", b"1")
    assert ask(cluster, LISTEN, 1, b"", [b"b"], [], True) == [DONE, True]
    assert ask(cluster, LISTEN, 2, b"", [b"b"], [], True) == [DONE, False]
    assert [publish(cluster, name, b"2") for name in (b"a", b"p", b"b")] == [0, 0, 1]
    assert drain(cluster, 1) == (0, [b"1", b"2"])


def test_a_disconnected_subscriber_is_not_counted_but_can_return(cluster):
    listen(cluster, 1, [b"c"])
    cluster.tell("n1", Disconnected(CLIENT))
    assert publish(cluster, b"c") == 0
    assert drain(cluster, 1) == (0, [b"x"])


def test_names_are_listed_by_kind_while_one_of_their_subscribers_is_connected(cluster):
    node = cluster.nodes["n1"].push.channels
    shard = channel_of(b"s", is_shard=True)
    listen(cluster, 1, [b"both", b"absent"], [b"p*"])
    listen(cluster, 2, [b"both", shard], [b"*" + shard])
    listen(cluster, 3, [b"elsewhere"], [], b"\x00\x01t")
    cluster.tell("n1", Disconnected(CLIENT))
    drain(cluster, 2)
    assert node.subscribed("", are_patterns=False) == [b"both"]
    assert node.subscribed("", are_patterns=False, is_shard=True) == [shard]
    assert node.subscribed("", are_patterns=True) == [b"*" + shard]
    assert [node.subscribed_count("", are_patterns) for are_patterns in (False, True)] == [1, 1]
    drain(cluster, 1)
    assert [node.subscribed_count("", are_patterns) for are_patterns in (False, True)] == [2, 2]


def test_slow_subscribers_lose_their_oldest_messages_and_others_none(cluster):
    node = cluster.nodes["n1"].push.channels
    listen(cluster, 99, [b"fast"])
    publish(cluster, b"fast")
    for number in range(8):
        listen(cluster, number, [b"%d" % number])
        for index in range(30):
            publish(cluster, b"%d" % number, bytes([index]) * 100_000)
            assert node.used_bytes <= node.limit_bytes
    assert drain(cluster, 99) == (0, [b"x"])
    for number in range(8):
        lost, payloads = drain(cluster, number)
        assert 10 <= lost < 30
        assert [each[0] for each in payloads] == list(range(lost, 30))


def test_closing_frees_everything(cluster):
    for number in (1, 2):
        listen(cluster, number, [b"c"], [b"*"])
    publish(cluster, b"c")
    assert ask(cluster, UNSUBSCRIBE, 1) == [DONE, True]
    cluster.run(31)
    node = cluster.nodes["n1"].push.channels
    assert (node.used_bytes, node.subscribed("", False), node.subscribed("", True), publish(cluster, b"c")) == (
        0,
        [],
        [],
        0,
    )


def test_a_message_can_be_as_large_as_a_value(cluster):
    channel = b"c" * 1024
    largest = bytes(cluster.nodes["n1"].turn.value_limit_bytes)
    listen(cluster, 1, [channel])
    assert publish(cluster, channel, largest) == 1
    assert drain(cluster, 1) == (0, [largest])
    refusal = ask(cluster, PUBLISH, channel, 1, largest + b"x")
    assert refusal[:2] == [ERROR, InvalidRequest.code]
    assert "the message would take 2097153 bytes, expected at most 2097152; compress or split the data" in refusal[2]


def test_a_large_message_is_stored_once_and_sent_over_several_turns(cluster):
    for number in range(20):
        listen(cluster, number, [b"c"])
    polls = [[EVENTS, number, 0, 5000] for number in range(20)]
    replies = cluster.ask_many("n1", [*polls, [PUBLISH, b"c", 1, bytes(600_000)]], 0.0)
    assert sum(bool(reply.events) for reply in replies[:20]) == 2
    assert [len(drain(cluster, number)[1]) for number in range(20)] == [1] * 20


@pytest.mark.parametrize(
    ("message", "text"),
    [
        ([PUBLISH, b"", 1, b"x"], "channel: got 0 bytes"),
        ([PUBLISH, "c", 1, b"x"], "expected a channel"),
        ([PUBLISH, b"\x00\x05a", 1, b"x"], "namespace prefix"),
        ([PUBLISH, b"c", 2, b"x"], "payload flags"),
        ([PUBLISH, b"c", 1, bytes(3 << 20)], "the message would take"),
        ([LISTEN, 1, b"x", [b"c"], []], "namespace prefix"),
        ([LISTEN, 1, b"\x00", [b"c"], []], "a namespace prefix"),
        ([LISTEN, 1, b"", b"c", []], "a list of at most"),
        ([LISTEN, 1, b"", [], [b""]], "pattern: got 0 bytes"),
        ([LISTEN, 1, b"", [], [bytes([byte]) * 1000 for byte in range(9)]], "8192 bytes"),
    ],
    ids=range(10),
)
def test_bad_requests_are_refused(cluster, message, text):
    kind, code, said = ask(cluster, *message)
    assert (kind, code) == (ERROR, InvalidRequest.code)
    assert text in said
    assert not cluster.nodes["n1"].push.channels.subscriptions


def test_limits_refuse_new_subscriptions(cluster, monkeypatch):
    monkeypatch.setattr(channels, "LISTENERS_LIMIT", 3)
    monkeypatch.setattr(channels, "PATTERNS_LIMIT", 1)
    names = [b"%04d" % index for index in range(8192)]
    listen(cluster, 1, names, [b"a*"])
    listen(cluster, 2, names, [b"a*"])
    assert "no memory" in ask(cluster, LISTEN, 3, b"", names, [])[2]
    assert "different patterns" in ask(cluster, LISTEN, 3, b"", [], [b"b*"])[2]
    listen(cluster, 3, [b"c"])
    assert ask(cluster, LISTEN, 4, b"", [b"c"], [])[:2] == [ERROR, Overloaded.code]


def test_a_subscription_can_name_only_the_channels_that_change(cluster):
    listen(cluster, 1, [b"kept", b"removed"], [b"old*"])
    change = [[b"added"], [b"new*"], True, False, [b"removed", b"unknown"]]
    assert ask(cluster, LISTEN, 1, b"", *change) == [DONE, True]
    assert [publish(cluster, name) for name in (b"kept", b"added", b"new", b"removed", b"old")] == [1, 1, 1, 0, 0]
    assert ask(cluster, LISTEN, 2, b"", *change) == [DONE, False]


def test_a_node_has_room_for_100_000_pending_celery_results(cluster):
    node = cluster.nodes["n1"]
    node.turn.value_limit_bytes = Config().memory.value_limit_bytes
    names = [b"celery-task-meta-%036d" % number for number in range(channels.CHANNELS_LIMIT)]
    assert len(names) > 100_000
    node.push.channels.amend(1, CLIENT, "", names, [], is_adding=True)
    assert publish(cluster, names[-1]) == 1
    with pytest.raises(InvalidRequest, match="can have 131072 channels"):
        node.push.channels.amend(1, CLIENT, "", [b"more"], [], is_adding=True)
