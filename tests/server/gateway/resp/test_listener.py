"""The listener on real nodes."""

import datetime
import socket

import pytest

from tests.processes.nodes import until
from tests.server.gateway.resp.link import NIL, OK, error_of

pytestmark = pytest.mark.processes


def test_native_clients_read_what_redis_clients_write(link, cache):
    link.pipeline(["SET s 1", "INCR n", "HSET h tea 2", ["SADD", "e", "é", b"\xff"], "RPUSH l a", "ZADD z 1.5 a"])
    link.pipeline(["SETBIT b 9 1", "PFADD p a", "SELECT 3", "SET {k}1 three", "SELECT web", "SET k web"])
    assert cache.get_many(["s", "n"], level="all") == {"s": b"1", "n": 1}
    assert (cache.hash("h").get_all(), set(cache.set_of("e").members())) == ({"tea": b"2"}, {"é", b"\xff"})
    assert (cache.list("l").range(), cache.sorted_set("z").range()) == ([b"a"], [("a", 1.5)])
    assert (cache.bitmap("b").get(9), cache.hyperloglog("p").add("a")) == (True, False)
    assert (cache.namespace("3").get("{k}1", level="all"), cache.namespace("web").get("k", level="all")) == (
        b"three",
        b"web",
    )


@pytest.mark.parametrize(
    ("value", "seen"),
    [
        ("é", "é".encode()),
        (-5, b"-5"),
        (2.5, b"2.5"),
        (None, b"null"),
        ({"a": [1, True]}, b'{"a":[1,true]}'),
        (datetime.date(2024, 2, 29), b"2024-02-29"),
        ([b"x"], b"\x91\xc4\x01x"),
    ],
    ids=repr,
)
def test_redis_clients_read_what_native_clients_write(link, cache, value, seen):
    cache.set("s", value, level="all")
    cache.hash("h").set(7, value, level="all")
    cache.list("l").push_right(value, level="all")
    assert link.pipeline(["GET s", "HGETALL h", "LPOP l", "STRLEN s"]) == [seen, [b"7", seen], seen, len(seen)]


def test_a_scan_returns_every_key_once_whichever_node_continues_it(connect):
    links, keys = [connect(node) for node in range(3)], [b"{tag}%d" % at for at in range(60)]
    keys += [b"key:%d" % at for at in range(300)]
    assert links[0]("MSET", *[word for key in keys for word in (key, "")]) == OK
    until(lambda: all(link("DBSIZE") == len(keys) for link in links), 30, "every replica has the keys")
    cursor, pages = b"0", []
    while not pages or cursor != b"0":
        cursor, page = links[len(pages) % 3]("SCAN", cursor, "COUNT", 25)
        pages.append(page)
    assert sorted(key for page in pages for key in page) == sorted(keys)
    assert len(pages) > 3


@pytest.mark.slow
def test_commands_take_more_members_than_one_native_call(link):
    members = [b"%d" % at for at in range(8200)]
    assert link("RPUSH", "l", *members) == 8200
    assert link("LPOP l 9000") == members


def test_a_blocking_pop_sees_a_push_through_another_node(connect):
    waiting, other = connect(1), connect(2)
    waiting.send("BLPOP none jobs 0", "PING")
    until(lambda: b"blocked_clients:1" in connect(1)("INFO clients"), 30, "the client is blocked")
    other("RPUSH jobs a")
    assert [waiting.read(), waiting.read()] == [[b"jobs", b"a"], ("+", "PONG")]


@pytest.mark.parametrize("protocol", [2, 3])
def test_messages_reach_subscribers_on_other_nodes(connect, cache, protocol):
    def pushed(*parts):
        return list(parts) if protocol == 2 else (">", list(parts))

    subscriber, publisher, channel = connect(1, protocol), connect(2), b"news%d" % protocol
    assert subscriber("SUBSCRIBE", channel) == pushed(b"subscribe", channel, 1)
    assert subscriber("PSUBSCRIBE n*") == pushed(b"psubscribe", b"n*", 2)
    assert bool(error_of(subscriber("GET a"))) == (protocol == 2)
    assert publisher.pipeline(["SELECT 4", ["PUBLISH", channel, b"\xff"]]) == [OK, 1]
    assert subscriber.read() == pushed(b"message", channel, b"\xff")
    assert subscriber.read() == pushed(b"pmessage", b"n*", channel, b"\xff")
    assert subscriber("PUNSUBSCRIBE") == pushed(b"punsubscribe", b"n*", 1)
    assert cache.publish(channel, "text") == 1
    assert subscriber.read() == pushed(b"message", channel, b"text")
    subscriber.close()
    until(lambda: publisher("PUBLISH", channel, "") == 0, 60, "the subscription has ended")


def test_a_pipeline_that_is_sent_before_any_reply_is_read_does_not_deadlock(link):
    value = bytes(100_000)
    assert link.pipeline([["SET", "a", value], "GET a"] * 200) == [OK, value] * 200


def test_a_reply_that_is_ready_early_does_not_block_large_reads_before_it(link):
    value = bytes(5_000_000)
    assert link("SET", "a", value) == OK
    assert link.pipeline(["GET a", "GETRANGE a 0 0", "STRLEN a", "ECHO b"]) == [value, b"\0", len(value), b"b"]


@pytest.mark.slow
def test_a_command_that_pauses_several_times_completes(link):
    assert len(link.pipeline(["MULTI", *["COMMAND"] * 100, "EXEC"])[-1]) == 100


def test_commands_are_finished_after_the_client_stops_sending(link):
    link.socket.sendall(b"RPUSH a 1 2\r\nLMOVE a b LEFT LEFT\r\nLRANGE b 0 -1\r\n")
    link.socket.shutdown(socket.SHUT_WR)
    assert link.lines.read() == b":2\r\n$1\r\n1\r\n*1\r\n$1\r\n1\r\n"


def test_writes_that_wait_for_their_turn_run_after_the_client_has_closed(link):
    keys = [f"gone:{number}" for number in range(500)]
    link.pipeline([f"SET {key} 1" for key in keys])
    with socket.create_connection(link.socket.getpeername()) as hasty:
        hasty.sendall("".join(f"DEL {key}\r\n" for key in keys).encode())
    until(lambda: link(f"EXISTS {' '.join(keys)}") == 0, 20, "the deletes")


def test_an_oversized_length_is_refused_after_the_earlier_replies(link):
    link.socket.sendall(b"SET a 1\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$4000000000\r\n")
    assert link.lines.read().startswith(b"+OK\r\n-ERR a command can have at most")


@pytest.mark.parametrize("command", ["FCALL f 0", "XADD s * a b", "GEOADD g 1 1 a", "CONFIG SET a b"])
def test_an_unsupported_command_is_reported_as_unsupported(link, command):
    assert "supported" in error_of(link(command))


def test_a_strong_namespace_serves_strings_and_refuses_collections(connect, cache):
    cache.namespace("ledger").configure({"mode": "strong"})
    links = [connect(node) for node in range(3)]
    for link in links:
        assert link("SELECT ledger") == OK
    assert [link("SET lock mine NX EX 100") for link in links] == [OK, NIL, NIL]
    assert [link("INCR n") for link in links] == [1, 2, 3]
    commands = [
        "SET s a",
        "APPEND s b",
        "SETRANGE s 0 c",
        "GETDEL s",
        "EXISTS s",
        "PERSIST lock",
        "TTL lock",
        "DEL lock",
    ]
    assert links[1].pipeline(commands) == [OK, 2, 2, b"cb", 0, 1, -1, 1]
    assert links[2].pipeline(["WATCH n", "MULTI", "SET n 7", "EXEC", "GET n", "KEYS *"])[3:] == [[OK], b"7", [b"n"]]
    assert "strong" in error_of(links[0]("SADD e a"))
    bits = ["SET b a", "GETBIT b 1", "BITCOUNT b", "BITPOS b 1", "SETBIT b 6 1", "GET b", "GETBIT none 1"]
    assert links[0].pipeline(bits) == [OK, 1, 3, 1, 0, b"c", 0]
    *_, refused, left = links[0].pipeline(["WATCH w", "SET w 1", "DEL w", "MULTI", "SET w 2", "EXEC", "EXISTS w"])
    assert (refused, left) == (("*", "-1"), 0)
    counted = ["WATCH c", "MULTI", "INCR c", "EXPIRE c 100 NX", "SETRANGE c 1 0", "GET c", "EXEC", "TTL c"]
    assert links[1].pipeline(counted)[-2:] == [[1, 1, 2, b"10"], 100]
    assert links[2].pipeline(["MSET {t}a 1 {t}b 2", "RENAME {t}a {t}c", "MGET {t}a {t}c"]) == [OK, OK, [NIL, b"1"]]


def test_a_change_of_the_topology_is_not_sent_to_redis_clients(link, cache):
    cache.namespace("packed").configure({"compression": "zstandard"}, level="all")
    assert link("PING") == ("+", "PONG")
