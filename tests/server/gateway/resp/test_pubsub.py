"""When a subscription takes effect, and the commands that describe subscriptions, replicas and databases."""

import signal

import pytest

from tests.processes.nodes import PATIENT_NODE, free_ports, until
from tests.server.gateway.resp.link import OK, Link, error_of, port_of

pytestmark = pytest.mark.processes


@pytest.mark.slow
def test_subscriptions_take_effect_locally_while_another_node_is_unresponsive(nodes):
    processes = nodes.found(free_ports(2), "--resp-port", "0", *PATIENT_NODE)
    with Link(port_of(processes[0])) as subscriber, Link(port_of(processes[0])) as publisher:
        assert subscriber("SUBSCRIBE first") == [b"subscribe", b"first", 1]
        processes[1].popen.send_signal(signal.SIGSTOP)
        try:
            subscriber.send(*(f"SUBSCRIBE task{number}" for number in range(50)), "UNSUBSCRIBE task0", "PING")
            until(lambda: publisher("PUBSUB NUMSUB task49") == [b"task49", 1], 30, "the commands have arrived")
            assert publisher.pipeline(["PUBLISH task0 no", "PUBLISH task49 done"]) == [0, 1]
        finally:
            processes[1].popen.send_signal(signal.SIGCONT)
        replies = [subscriber.read() for _ in range(53)]
        assert replies.index([b"message", b"task49", b"done"]) >= 50
        assert [reply for reply in replies if reply[0] != b"message"] == [
            *([b"subscribe", b"task%d" % number, number + 2] for number in range(50)),
            [b"unsubscribe", b"task0", 50],
            [b"pong", b""],
        ]


def test_a_confirmed_subscription_is_active_on_every_node(connect):
    subscriber, publishers = connect(0), [connect(node) for node in range(3)]
    for turn in range(20):
        names = [b"c%d.%d" % (turn, number) for number in range(3)]
        subscriber.send(*(["SUBSCRIBE", name] for name in names))
        assert [subscriber.read()[1] for _ in names] == names
        for name, publisher in zip(names, publishers, strict=True):
            assert publisher("PUBLISH", name, "x") == 1
            assert subscriber.read() == [b"message", name, b"x"]
        assert subscriber.pipeline([["UNSUBSCRIBE", name] for name in names])[-1] == [b"unsubscribe", names[-1], 0]
        assert publishers[turn % 3]("PUBLISH", names[0], "x") == 0


def test_a_subscription_is_ordered_with_other_commands(connect):
    link = connect(0, 3)
    link.send("PUBLISH own before", "SUBSCRIBE own", "PUBLISH own after", "SUBSCRIBE own")
    replies = [link.read() for _ in range(5)]
    replies.remove((">", [b"message", b"own", b"after"]))
    assert replies == [0, (">", [b"subscribe", b"own", 1]), 1, (">", [b"subscribe", b"own", 1])]


def test_a_refused_subscription_changes_nothing(connect):
    link = connect()
    link.send("SUBSCRIBE 7 8", ["PSUBSCRIBE", *range(1025)], "UNSUBSCRIBE 7")
    assert [link.read() for _ in range(2)][-1] == [b"subscribe", b"8", 2]
    assert "1024 different patterns" in error_of(link.read())
    assert link.read() == [b"unsubscribe", b"7", 1]
    assert connect(1).pipeline(["PUBSUB NUMSUB 7 8", "PUBSUB NUMPAT"]) == [[b"7", 0, b"8", 1], 0]


def test_every_node_follows_the_changes_of_a_long_list_of_channels(connect):
    link = connect()
    link.send(["SUBSCRIBE", *range(5000)])
    assert [link.read() for _ in range(5000)][-1] == [b"subscribe", b"4999", 5000]
    link.send("SUBSCRIBE more", "UNSUBSCRIBE 7 8", "SUBSCRIBE 8")
    assert [link.read() for _ in range(4)][-1] == [b"subscribe", b"8", 5000]
    for node in range(3):
        assert connect(node).pipeline([f"PUBLISH {name} hi" for name in ("more", 7, 8, 9)]) == [1, 0, 1, 1]
        assert [link.read() for _ in range(3)] == [[b"message", name, b"hi"] for name in (b"more", b"8", b"9")]


def test_subscriptions_are_listed_on_every_node(connect, cache):
    first, second, requester = (connect(node) for node in range(3))
    assert [link("SELECT listed") for link in (first, second, requester)] == [OK] * 3
    first.pipeline(["SUBSCRIBE a1", "SUBSCRIBE b", "PSUBSCRIBE a*"])
    second.pipeline(["SUBSCRIBE a1", "PSUBSCRIBE a*"])
    with cache.namespace("listed").listen("a2", patterns=["z?"]):
        assert sorted(requester("PUBSUB CHANNELS")) == [b"a1", b"a2", b"b"]
        assert sorted(requester("PUBSUB CHANNELS a*")) == [b"a1", b"a2"]
        assert requester("PUBSUB NUMSUB a1 b none") == [b"a1", 2, b"b", 1, b"none", 0]
        assert requester.pipeline(["PUBSUB NUMPAT", "PUBSUB NUMSUB", ["PUBSUB", "CHANNELS", ""]]) == [2, [], []]
    first.close()
    until(lambda: requester("PUBSUB CHANNELS") == [b"a1"], 30, "the closed subscriptions are gone")


def test_shard_channels_are_separate_from_channels_and_patterns(connect, cache):
    subscriber, publisher = connect(0), connect(1)
    assert [link("SELECT sharded") for link in (subscriber, publisher)] == [OK] * 2
    assert subscriber.pipeline(["SSUBSCRIBE a", "SUBSCRIBE a", "PSUBSCRIBE *", "SSUBSCRIBE b"]) == [
        [b"ssubscribe", b"a", 1],
        [b"subscribe", b"a", 1],
        [b"psubscribe", b"*", 2],
        [b"ssubscribe", b"b", 2],
    ]
    assert publisher.pipeline(["PUBSUB CHANNELS", "PUBSUB SHARDCHANNELS b*"]) == [[b"a"], [b"b"]]
    assert publisher.pipeline(["PUBSUB NUMSUB b", "PUBSUB SHARDNUMSUB b"]) == [[b"b", 0], [b"b", 1]]
    with cache.namespace("sharded").listen(patterns=["*"]) as native:
        assert publisher.pipeline(["SPUBLISH a 1", "SPUBLISH c 2", "PUBLISH b 3"]) == [1, 0, 2]
        assert native.get(timeout=30).channel == "b"
    assert [subscriber.read(), subscriber.read()] == [[b"smessage", b"a", b"1"], [b"pmessage", b"*", b"b", b"3"]]
    assert subscriber.pipeline(["UNSUBSCRIBE", "PUNSUBSCRIBE"])[-1] == [b"punsubscribe", b"*", 0]
    assert "only (P|S)SUBSCRIBE" in error_of(subscriber("GET a"))
    assert publisher("EVAL", "return redis.call('SPUBLISH', 'b', '4')", 0) == 1
    assert subscriber.read() == [b"smessage", b"b", b"4"]
    assert [subscriber("SUNSUBSCRIBE"), subscriber.read()] == [[b"sunsubscribe", b"a", 1], [b"sunsubscribe", b"b", 0]]
    assert "reserved for shard channels" in error_of(publisher("PUBLISH", b"a\xff\x00shard", "x"))


def test_wait_reports_what_the_write_level_guarantees(link, cache):
    cache.namespace("everywhere").configure({"default_write_level": "all"}, level="all")
    assert link.pipeline(["SET a 1", "WAIT 1 0", "WAIT 2 100"]) == [OK, 1, 1]
    assert link.pipeline(["SELECT everywhere", "SET a 1", "WAIT 2 0"]) == [OK, OK, 2]
    assert [error_of(link(command)) for command in ("WAIT 1 -1", "WAIT x 0")] == [
        "ERR timeout is negative",
        "ERR value is not an integer or out of range",
    ]


@pytest.fixture
def empty_node(nodes):
    """The counts are estimates on a node that holds the keys of other tests."""
    (node,) = nodes.found(free_ports(1), "--resp-port", "0", *PATIENT_NODE)
    with Link(port_of(node)) as link:
        yield link


@pytest.mark.slow
def test_info_counts_the_keys_of_each_database(empty_node):
    link = empty_node

    def line():
        return b"".join(each for each in link("INFO keyspace").split() if each.startswith(b"db13:"))

    link.pipeline(["SELECT 13", "SET a 1 EX 1000", "SET b 1", "RPUSH c 1", "RPUSH d 1", "LPOP d"])
    until(lambda: line().startswith(b"db13:keys=3,expires=1,avg_ttl="), 30, "this node has the writes")
    assert 900_000 < int(line().rpartition(b"=")[2]) <= 1_001_000
    link("FLUSHDB")
    assert line() == b""
