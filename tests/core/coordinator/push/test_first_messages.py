"""What a node that has just started gives to the subscribers that reach it late."""

import pytest

from dynacache.common.wire.messages import ERROR, EVENTS, HAPPENED, LISTEN, SUBSCRIBED, UNSUBSCRIBE
from dynacache.config import Config
from dynacache.core.coordinator.push.subscriptions import IDLE_LIMIT_S
from tests.core.coordinator.push.listening import ask, drain, listen, publish
from tests.fake_cluster import FakeCluster

LARGEST = 2 << 20
LONG_MS = 60_000


@pytest.fixture
def cluster():
    cluster = FakeCluster(size=1, copies=1, config=Config())
    cluster.nodes["n1"].turn.value_limit_bytes = LARGEST
    return cluster


def arrive(cluster, number, names=(b"news",), patterns=(), *, ages_ms=..., subscriber=None, head=b"", has_gap=False):
    """Subscribe late, and return the count of lost messages and the payloads of the others."""
    ages_ms = [LONG_MS] * (len(names) + len(patterns)) if ages_ms is ... else ages_ms
    fields = [number, head, list(names), list(patterns), False, False, None, subscriber or number, ages_ms]
    assert ask(cluster, LISTEN, *fields) == [SUBSCRIBED, number] + [True] * has_gap
    return drain(cluster, number)


def test_a_late_subscriber_gets_its_own_messages_in_order(cluster):
    names = [b"news", b"room:1", b"other", b"\x00\x01tnews", b"\x00\x01troom:1", b"room:2\xff\x00shard", b"news"]
    assert [publish(cluster, name, b"%d" % at) for at, name in enumerate(names)] == [0] * 7
    assert arrive(cluster, 1, [b"news", b"quiet"], [b"room:*", b"n*"]) == (0, [b"0", b"1", b"6"])
    assert arrive(cluster, 2, [], [b"*"], head=b"\x00\x01t") == (0, [b"3", b"4"])
    assert arrive(cluster, 3, [b"room:2\xff\x00shard", b"quiet"]) == (0, [b"5"])


def test_no_message_is_older_than_the_name_that_it_matches(cluster):
    for payload in (b"old", b"new"):
        cluster.run(1.0)
        for name in (b"a", b"b", b"c"):
            publish(cluster, name, name + b" " + payload)
    got = arrive(cluster, 1, [b"a", b"b"], [b"[ac]"], ages_ms=[5_000, 500, 500])
    assert got == (0, [b"a old", b"a new", b"b new", b"c new"])


@pytest.mark.parametrize("ages_ms", [[LONG_MS], None], ids=["late", "in time"])
def test_a_subscriber_that_has_been_here_gets_nothing_again(cluster, ages_ms):
    publish(cluster, b"news")
    assert arrive(cluster, 1, ages_ms=ages_ms, subscriber=7) == (0, [b"x"] if ages_ms else [])
    ask(cluster, UNSUBSCRIBE, 1)
    assert arrive(cluster, 2, subscriber=7, has_gap=True) == (0, [])


def test_a_listen_that_is_repeated_after_a_lost_reply_queues_nothing_twice(cluster):
    publish(cluster, b"news")
    ask(cluster, LISTEN, 1, b"", [b"news"], [], False, False, None, 1, [LONG_MS])
    assert arrive(cluster, 1) == (0, [b"x"])


def test_an_older_client_gets_only_new_messages(cluster):
    publish(cluster, b"news")
    listen(cluster, 1, [b"news"])
    assert drain(cluster, 1) == (0, [])


def test_the_messages_are_kept_as_long_as_those_of_an_absent_subscriber(cluster):
    publish(cluster, b"news")
    cluster.run(IDLE_LIMIT_S - 2)
    assert arrive(cluster, 1) == (0, [b"x"])
    cluster.run(4.0)
    assert arrive(cluster, 2, has_gap=True) == (0, [])
    assert arrive(cluster, 3, ages_ms=None) == (0, [])


def test_only_their_own_subscribers_learn_of_messages_that_did_not_fit(cluster):
    for _ in range(7):
        publish(cluster, b"news", bytes(LARGEST // 3))
    cluster.run(1.0)
    publish(cluster, b"quiet")
    lost_count, payloads = arrive(cluster, 1)
    assert (lost_count, len(payloads)) == (6, 1)
    assert arrive(cluster, 2, [b"quiet"]) == (0, [b"x"])
    assert arrive(cluster, 3, ages_ms=[500]) == (0, [])
    assert cluster.nodes["n1"].push.channels.dropped == 0


def test_late_subscribers_share_one_copy_of_a_message(cluster):
    channels = cluster.nodes["n1"].push.channels
    publish(cluster, b"news", bytes(LARGEST))
    for number in range(1, 11):
        ask(cluster, LISTEN, number, b"", [b"news"], [], False, False, None, number, [LONG_MS])
    assert LARGEST < channels.used_bytes < 1.1 * LARGEST
    for number in range(1, 11):
        assert drain(cluster, number) == (0, [bytes(LARGEST)])
        ask(cluster, UNSUBSCRIBE, number)
    assert channels.used_bytes == 0


@pytest.mark.parametrize(("subscriber", "ages_ms"), [("me", None), (1, []), (1, 5), (1, [-1]), (1, [0.5]), (1, [1, 2])])
def test_bad_fields_open_no_subscription(cluster, subscriber, ages_ms):
    kind, _, text, *_ = ask(cluster, LISTEN, 1, b"", [b"news"], [], False, False, None, subscriber, ages_ms)
    assert kind == ERROR
    assert text.startswith("listen: subscriber" if ages_ms is None else "listen: ages_ms")
    assert not cluster.nodes["n1"].push.channels.subscriptions


def test_the_last_messages_of_a_stopping_node_can_be_fetched(cluster):
    listen(cluster, 1, [b"news"])
    publish(cluster, b"news")
    cluster.nodes["n1"].turn.state.is_ending = True
    assert drain(cluster, 1) == (0, [b"x"])


def test_a_busy_channel_does_not_displace_a_quiet_one(cluster):
    publish(cluster, b"news", b"kept")
    for _ in range(5):
        publish(cluster, b"busy", bytes(LARGEST // 2))
    assert arrive(cluster, 1) == (0, [b"kept"])


def test_channels_that_did_not_fit_are_a_gap(cluster):
    cluster.nodes["n1"].turn.value_limit_bytes = 1_000
    for number in range(10):
        publish(cluster, b"channel %d" % number, b"")
    assert arrive(cluster, 1, [b"channel 9"], has_gap=True) == (0, [])


def test_many_patterns_are_matched_over_several_turns_and_newer_messages_wait(cluster):
    patterns = [b"user:%d:*" % number for number in range(400)]
    publish(cluster, b"user:7:a", b"first")
    for number in range(500):
        publish(cluster, b"task-%d" % number)
    publish(cluster, b"user:8:a", b"second")
    for number in (1, 2):
        ask(cluster, LISTEN, number, b"", [], patterns, False, False, None, number, [LONG_MS] * len(patterns))
    assert publish(cluster, b"user:8:a", b"third") == 2
    assert ask(cluster, EVENTS, 1, 0, 0) == [HAPPENED, 0, 0, []]
    ask(cluster, UNSUBSCRIBE, 2)
    _, _, last, lost_count, fields = cluster.ask("n1", [EVENTS, 1, 0, 5_000], 1.0)
    assert (last, lost_count, fields[3::4]) == (3, 0, [b"first", b"second", b"third"])
    ask(cluster, UNSUBSCRIBE, 1)
    assert cluster.nodes["n1"].push.channels.used_bytes == 0
