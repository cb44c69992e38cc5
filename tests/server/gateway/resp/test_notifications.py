"""Keyspace notifications on real nodes."""

import contextlib

import pytest

import dynacache
from dynacache.common.wire.credentials import format_token, verifier_of
from tests.processes.nodes import HOST, PATIENT_NODE, free_ports, until
from tests.server.gateway.resp.link import OK, Link, error_of, port_of

pytestmark = [pytest.mark.slow, pytest.mark.processes]

SECRET = "a secret for one node of this test"
SET_FLAGS = ("CONFIG", "SET", "notify-keyspace-events")
GET_FLAGS = "CONFIG GET notify-keyspace-events"
REMOVALS = """
SET a 1; DEL a a none; DEL a; SET b 1; UNLINK b; SET c 1; GETDEL c; SET d 1; EXPIRE d -1; EXPIRE none -1
RPUSH e 1 2 3; LPOP e; LPOP e; LPOP e; LPOP e; HSET f a 1; HDEL f a; SADD g 1; SPOP g; ZADD h 1 a; ZREM h a
MULTI; SET {i}1 1; SET {i}2 1; DEL {i}1 {i}2; EXEC; SET j 1; EVAL return(redis.call('DEL',KEYS[1])) 1 j
SET k 1; SET k 2; SET l 1; PEXPIRE l 1; HSET m a 1 b 2; PEXPIRE m 50; INCR n; PEXPIRE n 50
RPUSH r 1; EXPIRE r 900; RPOPLPUSH r r; LMOVE r r LEFT LEFT; BLMOVE r r LEFT RIGHT 1; EXPIRE r 900 XX; LRANGE r 0 -1
WATCH r; RPOPLPUSH r r; MULTI; LLEN r; EXEC
SET o 1 EX 900; DEL o; SELECT 3; SET p 1; DEL p; SET q 1; PEXPIRE q 1; SELECT 0
"""


@pytest.fixture
def link(link):
    yield link
    assert link(*SET_FLAGS, "") == OK


def _subscribed(link, *patterns):
    for pattern in ("end", *patterns):
        assert link("PSUBSCRIBE", pattern)[0] == b"psubscribe"
    return link


def _received(subscriber, count, publishers):
    """Wait for some messages, and check that none of the publishers' nodes has queued more."""
    messages = []
    while len(messages) < count:
        channel, message = subscriber.read()[-2:]
        if message != b"expire" and not channel.endswith(b":expire"):  # only Redis reports that a TTL was set
            messages.append((channel, message))
    for publisher in publishers:
        publisher("PUBLISH end now")
        assert subscriber.read()[-2:] == [b"end", b"now"]
    return sorted(messages)


@pytest.mark.parametrize(("flags", "count"), [("KEgx", 34), ("Ex", 4)])
def test_each_subscriber_gets_what_redis_sends(link, connect, redis_port, flags, count):
    commands = REMOVALS.strip().replace("\n", ";").split(";")
    publishers = [connect(node) for node in range(3)]
    with Link(redis_port) as redis, Link(redis_port) as expected:
        for server in (link, redis):
            server.pipeline(["SELECT 3", "FLUSHDB", "SELECT 0", "FLUSHDB"])
        subscriber = _subscribed(connect(1), "__key*__:*")
        _subscribed(expected, "__key*__:*")
        assert link(*SET_FLAGS, flags) == redis(*SET_FLAGS, flags) == OK
        until(lambda: all(each(GET_FLAGS)[1] for each in publishers), 30, "every node has the setting")
        assert link.pipeline(commands) == redis.pipeline(commands)
        assert _received(subscriber, count, publishers) == _received(expected, count, [redis])


def test_the_setting_equals_that_of_redis(link, redis_port):
    with Link(redis_port) as redis:
        for words in (["Egx"], ["KEA"], ["xxE"], ["exgK"], ["gAE"], ["EqK"], [b"\xff"], ["E", "x"], [], [""]):
            commands = ["SELECT 2", [*SET_FLAGS, *words], GET_FLAGS, "SELECT 0", GET_FLAGS]
            assert link.pipeline(commands) == redis.pipeline(commands)
        commands = ["MULTI", [*SET_FLAGS, "Ex"], "EXEC", GET_FLAGS]
        assert link.pipeline(commands) == redis.pipeline(commands)


def test_the_cluster_port_reports_evictions_and_keeps_its_setting_over_a_restart(nodes, tmp_path):
    port, cluster_port = free_ports(2)
    options = ["--resp-cluster-port", str(cluster_port), "--data-dir", str(tmp_path / "data"), "--memory", "256MiB"]
    (node,) = nodes.found([port], *options, *PATIENT_NODE)
    with dynacache.Client(f"{HOST}:{port}", timeout=30) as cache:
        cache.namespace("cluster").configure({"slots": True, "memory_share": 0.01})
    with Link(cluster_port) as link:
        assert link(*SET_FLAGS, "Ee") == OK
    node.popen.terminate()
    node.popen.wait()
    nodes.found([port], *options, *PATIENT_NODE)
    with Link(cluster_port) as link, Link(cluster_port, 3) as subscriber:
        until(lambda: not error_of(link("PING")), 60, "the port serves")
        subscriber("SUBSCRIBE __keyevent@0__:evicted")
        link.pipeline([["SET", number, bytes(20_000)] for number in range(300)])
        mark, (kind, channel, key) = subscriber.read()
        assert (mark, kind, channel) == (">", b"message", b"__keyevent@0__:evicted")
        assert 0 <= int(key) < 300
        assert link("EXISTS", key) == 0


def test_a_token_hears_only_of_keys_that_it_may_read(nodes):
    node = nodes.start(*free_ports(1), "--founders", "1", "--resp-port", "0", "--secret", SECRET, *PATIENT_NODE)
    until(lambda: node.log("node.serving"), 60, "the node serves")
    with contextlib.ExitStack() as stack:
        cache = stack.enter_context(dynacache.Client(f"{HOST}:{node.port}", secret=SECRET, timeout=30))

        def connect(name, role="read", **limits):
            token = format_token(name.encode().ljust(32))
            cache.command("token_create", {"name": name, "role": role, "hash": verifier_of(token).hex(), **limits})
            link = stack.enter_context(Link(port_of(node)))
            assert link("AUTH", token) == OK
            return link

        writer = connect("writer", "write")
        elsewhere = connect("elsewhere", "admin", namespaces=["other"])
        for denied in (writer(*SET_FLAGS, "KEA"), elsewhere(*SET_FLAGS, "KEA"), elsewhere("PSUBSCRIBE __key*")):
            assert error_of(denied).startswith("NOPERM")
        assert connect("admin", "admin", namespaces=["."])(*SET_FLAGS, "KEA") == OK
        by_prefix = _subscribed(connect("prefix", prefixes=["mine", "end"]), "__key*")
        by_namespace = _subscribed(connect("namespace", namespaces=["."]), "__keyevent@*")
        native = stack.enter_context(cache.listen("end", patterns=["__keyevent@*"]))
        for command in ("PUBLISH __keys private", "MSET mine 1 other 1", "DEL mine other", "SELECT 1", "SET one 1"):
            assert not error_of(writer(command))
        assert writer("DEL one") == 1
        deleted = b"__keyevent@0__:del"
        assert _received(by_prefix, 2, [writer]) == [(deleted, b"mine"), (b"__keyspace@0__:mine", b"del")]
        assert _received(by_namespace, 2, [writer]) == [(deleted, b"mine"), (deleted, b"other")]
        assert native.get(30).channel == "end"
