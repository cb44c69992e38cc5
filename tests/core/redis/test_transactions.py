"""``MULTI``, ``WATCH`` and commands of several steps, with transactions and while a member is too old for them."""

import itertools
import tracemalloc
from random import Random

import pytest

from dynacache.common.versioning.layout import decode
from dynacache.common.wire.messages import ERROR, GET, SET, SUBSCRIBE, TRANSACT
from dynacache.core.redis.programs import LANGUAGE, WORK_LIMIT, WRITE_WORK
from dynacache.errors import ConnectionLost, InvalidRequest
from dynacache.types import KeyChange
from tests.core.redis.local import Local

ABORTED = b"*-1\r\n"


@pytest.fixture
def local():
    return Local()


def kinds_of(local, *commands):
    """Run commands on a new connection, and return the kinds of all their requests."""
    session, kinds = local.open(), []
    local.send(session, *commands)
    while not session.is_idle:
        kinds += [request[0] for request in session.requests]
        local.turn()
    assert b"\n-" not in b"\n" + session.take_output()
    return kinds


@pytest.mark.parametrize(
    "command",
    """SET {t}s b KEEPTTL; GETEX {t}s EX 9; EXPIRE {t}s 9 NX; PERSIST {t}s; SETRANGE {t}s 1 b; BITFIELD {t}s SET u8 0 1
    LPUSHX {t}l a; ZADD {t}z XX INCR 1 a; RENAME {t}l {t}x; COPY {t}z {t}x; LMOVE {t}l {t}x LEFT LEFT; SMOVE {t}e {t}x a
    SUNIONSTORE {t}x {t}e; ZUNIONSTORE {t}x 2 {t}z {t}e; ZRANGESTORE {t}x {t}z 0 1; SORT {t}l ALPHA STORE {t}x
    BITOP NOT {t}x {t}s; MSET {t}x 1 {t}y 1; MSETNX {t}x 1 {t}y 1; MGET {t}s {t}x; DEL {t}s {t}l; PFMERGE {t}x {t}y
    LINSERT {t}l BEFORE a b; LMPOP 2 {t}x {t}l LEFT; ZREMRANGEBYLEX {t}z - +; SINTER {t}e {t}x""".replace(
        "\n", ";"
    ).split(";"),
)
def test_a_command_whose_keys_share_a_partition_is_one_request(local, command):
    local.ask(local.open(), "SET {t}s a", "RPUSH {t}l a", "ZADD {t}z 1 a", "SADD {t}e a")
    assert kinds_of(local, command) == [TRANSACT]


def test_a_transaction_is_one_request_if_its_keys_share_a_partition(local):
    assert kinds_of(local, "MULTI", "INCR n", "EXPIRE n 9", "GET n", "PUBLISH c a", "CLIENT ID", "EXEC") == [TRANSACT]
    assert kinds_of(local, "MULTI", "SELECT 1", "SET {t}a 1", "BLPOP {t}b 0", "EXEC") == [TRANSACT]
    many = [f"SET {{t}}{at} 1" for at in range(1100)]
    assert kinds_of(Local(value_limit_bytes=2**20), "MULTI", *many, "EXEC") == [TRANSACT]
    assert kinds_of(local, "MULTI", "SET a 1", "SET c 1", "GET b", "EXEC") == [SET, SET, GET]


def test_commands_about_the_connection_keep_their_place_and_their_effect(local):
    session = local.open()
    commands = ["CLIENT SETNAME a", "SELECT 2", "INCR n", "CLIENT GETNAME", "LPOP n", "INCR n", "UNWATCH"]
    replies = local.ask(session, "MULTI", *commands, "EXEC", "GET n").rpartition(b"QUEUED\r\n")[2].split(b"\r\n")
    assert [reply[:6] for reply in replies] == b"*7 +OK +OK :1 $1 a -WRONG :2 +OK $1 2 ".split(b" ")


def test_a_write_just_before_a_watched_transaction_commits_aborts_it():
    local = Local()
    session, other = local.open(), local.open()
    local.ask(session, "SET a 1", "WATCH a", "MULTI", "SET a 2")
    local.send(session, "EXEC")
    (commit,), session.requests = session.requests, []
    local.ask(other, "SET a 3")
    session.requests = [commit]
    assert local.settle(session) + local.ask(session, "GET a") == ABORTED + b"$1\r\n3\r\n"


@pytest.mark.parametrize(
    ("between", "aborts"),
    [("SADD e a", False), ("SREM e b", False), ("EXPIRE e 9 XX", False), ("SADD e b", True), ("EXPIRE e 9", True)],
)
def test_only_a_change_aborts_a_watcher(local, between, aborts):
    session = local.open()
    local.ask(session, "SADD e a", "WATCH e")
    local.ask(local.open(), between)
    assert local.ask(session, "MULTI", "SADD e c", "SCARD e", "EXEC").endswith(ABORTED if aborts else b":1\r\n:2\r\n")


@pytest.mark.parametrize(
    ("before", "between", "aborts"),
    [
        ("RPUSH k a b", "LTRIM k 0 -1", True),
        ("DEL k", "LTRIM k 0 -1", False),
        ("DEL k", "PFCOUNT k", False),
        ("SET k a", "EXPIRE k 100;PERSIST k", True),
        ("INCR k", "EXPIRE k 100;PERSIST k", True),
        ("SET k a", "PERSIST k", False),
        ("PFADD k a", "PFADD k a", False),
        ("PFADD k a", "PFCOUNT k", True),
        ("PFADD k a", "PFCOUNT k other", False),
        ("PFADD k a", "PFMERGE k", True),
        ("PFADD k a;PFCOUNT k;PFADD k a;EXPIRE k 99", "PFCOUNT k", False),
        ("PFADD k a;PFCOUNT k;PFADD k b", "PFCOUNT k", True),
        ("PFADD k a;PFCOUNT k;PFMERGE k", "PFCOUNT k", True),
        ("PFADD k a;PFCOUNT k;DEL k;PFADD k a", "PFCOUNT k", True),
        ("ZADD k 1 a", "MULTI;ZADD k 1 a;ZADD k 1 a;EXEC", False),
        ("ZADD k 1 a", "MULTI;ZADD k 2 a;ZADD k 1 a;EXEC", True),
    ],
)
def test_a_command_that_leaves_the_content_aborts_a_watcher_if_it_does_in_redis(local, before, between, aborts):
    session = local.open()
    local.ask(session, *before.split(";"), "WATCH k")
    local.ask(local.open(), *between.split(";"))
    assert local.ask(session, "MULTI", "EXISTS k", "EXEC").endswith(ABORTED) == aborts
    inside = [each for each in between.split(";") if each not in ("MULTI", "EXEC") and "other" not in each]
    assert not local.ask(session, "WATCH k", "MULTI", *inside, "EXEC").endswith(ABORTED)


@pytest.mark.parametrize(
    ("commands", "named"),
    [
        (["SET b 1"], b"--colocated"),
        (["SET a 1", "DBSIZE"], b"whole database"),
    ],
)
def test_a_watch_that_cannot_be_honored_runs_nothing(commands, named):
    local = Local()
    error = local.ask(session := local.open(), "WATCH a", "MULTI", *commands, "EXEC").splitlines()[-1]
    assert error.startswith(b"-EXECABORT")
    assert named in error
    assert local.ask(session, "DBSIZE") == b":0\r\n"


def test_reads_of_unrelated_keys_honor_a_watch(local):
    session, reads = local.open(), ["MULTI", "GET a", "GET b", "EXEC"]
    assert local.ask(session, "WATCH a b", *reads).endswith(b"*2\r\n$-1\r\n$-1\r\n")
    assert local.ask(session, "WATCH a b", "SET b 1", *reads).endswith(ABORTED)


def test_commands_that_rewrite_a_value_lose_no_concurrent_update():
    local = Local()
    sessions = [local.open() for _ in range(8)]
    local.ask(sessions[0], "SET b \0", "INCR c")
    for at, session in enumerate(sessions):
        local.send(session, f"SETRANGE a {at} x", "BITFIELD n INCRBY u8 0 1", f"SETBIT b {at} 1", "APPEND c x")
        local.send(session, f"SET k {at} NX KEEPTTL")
    outputs = [local.settle(session, 2000) for session in sessions]
    assert sum(output.endswith(b"+OK\r\n") for output in outputs) == 1
    assert local.ask(sessions[0], "MGET a n b c").split()[2::2] == [b"x" * 8, b"\x08", b"\xff", b"1" + b"x" * 8]


@pytest.mark.parametrize(("command", "is_repeated"), [("MGET {t}a {t}b", True), ("MSET {t}a 1 {t}b 1", False)])
def test_only_a_transaction_that_reads_is_repeated_when_its_coordinator_dies(local, command, is_repeated):
    local.send(session := local.open(), command)
    session.answer([(ERROR, session.requests.pop()[1], ConnectionLost.code, "closed")])
    assert local.settle(session).startswith(b"*2" if is_repeated else b"-UNCERTAIN")


@pytest.mark.slow
@pytest.mark.parametrize(
    "commands",
    [
        lambda: [["RPUSH", "{t}l", *[b""] * (WORK_LIMIT // WRITE_WORK + 1)]],
        lambda: [["RPUSH", "{t}l", *[b""] * (WORK_LIMIT // WRITE_WORK // 5)]] * 6,
        lambda: [f"HINCRBY {{t}}l {at} 1" for at in range(4_500)],
        lambda: [f"SET {{t}}{at} 1" for at in range(20_000)],
    ],
    ids=["one command", "members", "operations", "keys"],
)
def test_a_transaction_that_is_too_large_for_a_turn_is_sliced(commands):
    local, commands = Local(value_limit_bytes=2**22), commands()
    session, other = local.open(), local.open()
    local.ask(session, "WATCH {t}l", "MULTI", *commands)
    local.send(session, "EXEC")
    seen = set()
    while not session.is_idle:
        seen.add(local.ask(other, "EXISTS {t}0", "EXISTS {t}19999", "TYPE {t}l"))
    replies = session.take_output().split()
    assert (replies[0], len(replies), b"-" in b"".join(replies)) == (b"*%d" % len(commands), len(commands) + 1, False)
    assert seen - {local.ask(other, "EXISTS {t}0", "EXISTS {t}19999", "TYPE {t}l")} == {b":0\r\n:0\r\n+none\r\n"}
    output = local.ask(session, "WATCH {t}l", "SET {t}l changed", "MULTI", *commands, "EXEC")
    assert output.endswith(ABORTED)


@pytest.mark.slow
@pytest.mark.parametrize("watch", ["PING", "WATCH k"])
@pytest.mark.parametrize(("command", "last"), [("SADD k {}", 1), ("RPUSH k {}", 17_000), ("INCR k", 17_000)])
def test_more_like_writes_than_a_transaction_has_operations_are_isolated(watch, command, last):
    local = Local(value_limit_bytes=2**22)
    local.ask(session := local.open(), watch, "MULTI", *map(command.format, range(17_000)))
    local.send(session, "EXEC")
    while not session.requests:
        session.advance(local.now_s + 1)
        local.now_s += 1
    assert [request[0] for request in session.requests] == [TRANSACT]
    replies = local.settle(session).split()
    assert (replies[0], replies[1], replies[-1]) == (b"*17000", b":1", b":%d" % last)


@pytest.mark.slow
def test_many_quick_scripts_do_not_share_one_limit_on_cpu_time():
    local = Local(value_limit_bytes=2**22)
    readings = itertools.count()
    local.scripts().cpu_s = lambda: next(readings) / 250
    session = local.open()
    script = ["EVAL", "for _ = 1, 300 do end return redis.call('incr', KEYS[1])", "1", "count"]
    assert local.ask(session, "MULTI", *[script] * 300, "EXEC").endswith(b":299\r\n:300\r\n")


def test_a_sliced_transaction_answers_as_its_commands_do_one_by_one():
    commands = """SET {t}s 1; INCR {t}s; SADD {t}e a b; ZADD {t}z 1 a; HINCRBY {t}h f 2; RPUSH {t}l a b; EXPIRE {t}l 99
    GET {t}s; RENAME {t}e {t}f; LPOP {t}s; ZRANGE {t}z 0 -1; LMOVE {t}l {t}m LEFT LEFT; DEL {t}z {t}f; PERSIST {t}l"""
    script = ["EVAL", "return redis.call('INCR', KEYS[1])", 1, "{t}n"]
    commands = [*commands.replace("\n", ";").split(";"), script] * 80 + ["LRANGE {t}m 0 -1", "LLEN {t}l"]
    local, plain = Local(value_limit_bytes=2**22), Local(value_limit_bytes=2**22)
    session = plain.open()
    singly = b"".join(plain.ask(session, command) for command in commands)
    assert local.ask(local.open(), "MULTI", *commands, "EXEC").endswith(b"*%d\r\n%b" % (len(commands), singly))


@pytest.mark.slow
def test_a_sliced_transaction_waits_for_the_order_of_what_it_has_added():
    local, adds = Local(value_limit_bytes=2**22), [f"ZADD z {at} m{at}" for at in range(9_000)]
    output = local.ask(local.open(), "MULTI", *adds, "ZRANK z m8000", "ZREMRANGEBYRANK z 0 -11", "ZCARD z", "EXEC")
    assert output.endswith(b":8000\r\n:8990\r\n:10\r\n")


@pytest.mark.slow
def test_no_key_expires_within_a_sliced_transaction():
    local = Local(value_limit_bytes=2**22)
    output = local.ask(local.open(), "MULTI", "SET k 0 PX 2", *["INCR k", "PING"] * 2_000, "EXEC")
    assert output.endswith(b":2000\r\n+PONG\r\n")


@pytest.mark.slow
def test_a_bulk_load_that_changes_more_than_a_transaction_can_runs_in_order():
    local = Local(value_limit_bytes=2**18)
    local.ask(session := local.open(), *[["SET", f"{{t}}{at}", bytes(10**5)] for at in range(100)])
    tracemalloc.start()
    try:
        local.send(session, "MULTI", *[f"EXPIRE {{t}}{at} 99" for at in range(100)], "EXEC")
        output = local.settle(session, 1_000)
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert output.endswith(b"*100\r\n" + b":1\r\n" * 100)
    assert peak_bytes < 10**7  # less than one copy of the values


def test_append_keeps_to_the_size_of_a_value():
    local = Local(value_limit_bytes=2**18)
    local.ask(session := local.open(), ["SET", "a", bytes(200_000)])
    assert local.ask(session, ["APPEND", "a", bytes(100_000)]).startswith(b"-ERR the value would take 300000 bytes")
    assert local.ask(session, "STRLEN a") == b":200000\r\n"


@pytest.mark.parametrize("first", ["WATCH {t}a", "SELECT 9"])
def test_a_watched_or_colocated_transaction_that_changes_more_than_a_node_can_hold_is_refused(first):
    local = Local(value_limit_bytes=2**20)
    node = local.node
    node.catalogue.merge(*node.namespaces.change("9", {"colocated": True}, None, node.turn.timestamp()))
    local.ask(session := local.open(), first, ["SET", "{t}a", bytes(2**20 - 99)], "UNWATCH", first)
    output = local.ask(session, "MULTI", *[f"COPY {{t}}a {{t}}{at}" for at in range(30)], "EXEC")
    assert output.splitlines()[-1].startswith(b"-EXECABORT Transaction discarded because of: ERR the values")
    assert local.ask(session, "DBSIZE", "SET {t}1 1") == b":1\r\n+OK\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        lambda: ["MSET", *[word for at in range(3_000) for word in (f"{{t}}{at}", 1)]],
        lambda: ["SADD", "{t}x", *range(20_000)],
        lambda: ["SUNIONSTORE", "{t}x", "{t}e"],
        lambda: ["RENAME", "{t}e", "{t}x"],
    ],
    ids=["MSET", "SADD", "SUNIONSTORE", "RENAME"],
)
def test_nobody_sees_a_part_of_a_large_command(command):
    local, look = Local(value_limit_bytes=2**22), ["SCARD {t}x", "EXISTS {t}0", "EXISTS {t}2999"]
    session, other, seen = local.open(), local.open(), set()
    local.ask(session, ["SADD", "{t}e", *range(20_000)])
    local.send(session, command())
    while not session.is_idle:
        seen.add(local.ask(other, *look))
    assert session.take_output() in (b"+OK\r\n", b":20000\r\n")
    assert seen - {local.ask(other, *look)} == {b":0\r\n" * 3}


def test_like_writes_in_a_transaction_answer_as_they_do_one_by_one(local):
    commands = """SADD k a b; SADD k b c; SADD k a; LPUSH k a; LPUSH k b; DEL k; INCR k; INCRBY k x; INCRBY k 2
    INCRBY k 9223372036854775800; INCRBY k 9; INCRBY k -9; DEL k; ZADD k 1 a; ZADD k XX 2 b; ZADD k CH 2 a; DEL k
    ZADD k CH 1 a; ZADD k CH 2 a; DEL k; ZADD k 1 a; ZADD k 1 b; ZADD k INCR 1 a; DEL k; HSET k a 1; HSET k a 2 b 3
    HMSET k c 1; HMSET k d 1; HMGET k a b c d; DEL k; LPUSH k a b; LPUSH k c; LRANGE k 0 -1; DEL k"""
    commands, session = commands.replace("\n", ";").split(";"), local.open()
    singly = b"".join(local.ask(session, command) for command in commands)
    assert local.ask(session, "MULTI", *commands, "EXEC").endswith(b"*%d\r\n%b" % (len(commands), singly))


@pytest.mark.parametrize(
    "program",
    [None, [], ["", 4, [], []], ["", 2, [[]], []], ["", 2, [["GET", "a"]], []], ["", 2, [], [1]], ["A!", 2, [], []]]
    + [["", 2, [words.split()], []] for words in (b"FLUSHDB", b"GET", b"KEYS *", b"WATCH a", b"AUTH a", b"EXEC")],
    ids=repr,
)
def test_a_program_that_no_connection_would_send_is_refused(local, program):
    reply = local.native([TRANSACT, 1, [b"a"], LANGUAGE, program])
    assert (reply[0], reply[2], "has failed" in reply[3]) == (ERROR, InvalidRequest.code, False)


@pytest.mark.parametrize("later_s", [0.03, 5])
@pytest.mark.parametrize("then", ["GET k", "DEL k"])
@pytest.mark.parametrize("write", ["SET k 1 PX 20", "INCR k;PEXPIRE k 20", "RPUSH k a;PEXPIRE k 20"])
def test_a_value_that_came_and_expired_aborts_only_an_earlier_watch(local, write, then, later_s):
    early, late, other = local.open(), local.open(), local.open()
    for _ in range(2):
        local.ask(early, "WATCH k")
        local.ask(other, *write.split(";"))
        local.turn(later_s)
        local.ask(late, "WATCH k")
        local.ask(other, then)
        for _ in range(3):
            local.turn(1)
        assert local.ask(early, "MULTI", "EXISTS k", "EXEC").endswith(ABORTED)
        assert local.ask(late, "MULTI", "EXISTS k", "EXEC").endswith(b"*1\r\n:0\r\n")


def test_removing_the_tombstone_of_a_watched_key_is_no_change(local):
    session = local.open()
    local.ask(session, "SET k 1", "DEL k", "FLUSHDB")
    local.turn(2)
    local.ask(session, "SET k 1", "DEL k")
    local.turn(2)
    local.ask(session, "FLUSHDB", "WATCH k")
    store = local.node.engine.store
    assert store.tombstones.count == 1
    for _ in range(15):
        local.turn(1)
    assert store.tombstones.count == 0
    assert local.ask(session, "MULTI", "EXISTS k", "EXEC").endswith(b"*1\r\n:0\r\n")


@pytest.mark.parametrize("before", [["DEL k"], ["SETBIT k 5 1", "EXPIRE k 900"], ["SET k text"], ["SADD k a"]])
@pytest.mark.parametrize("first", ["SETBIT k 5 1", "SETBIT k 5 0", "SETBIT k 5 2"])
def test_bits_that_are_set_together_answer_as_they_do_one_by_one(local, before, first):
    random, session = Random(1), local.open()
    offsets = [4096 * random.randrange(3) + random.randrange(8) for _ in range(30)]
    commands = [first, *(f"SETBIT k {offset} 1" for offset in offsets), "GET k", "PERSIST k", "DEL k"]
    local.ask(session, *before)
    singly = b"".join(local.ask(session, command) for command in commands)
    local.ask(session, *before)
    assert local.ask(session, "MULTI", *commands, "EXEC").endswith(b"*%d\r\n%b" % (len(commands), singly))
    local.ask(session, *before)
    assert local.ask(session, *commands[:-3]) + b"".join(local.ask(session, each) for each in commands[-3:]) == singly


def test_the_bits_of_a_bloom_filter_are_set_in_a_few_writes():
    local = Local(value_limit_bytes=1 << 20)
    commands = [f"SETBIT k {7 * number} 1" for number in range(2_000)]
    assert local.ask(local.open(), "MULTI", *commands, "EXEC", "BITCOUNT k").endswith(b":0\r\n" * 2_000 + b":2000\r\n")
    ((_, version_count),) = decode(local.node.engine.peek(local.partition_of(b"k"), b"k")).dots
    assert version_count == 2


@pytest.mark.parametrize(("offsets", "aborts"), [((1, 1), False), ((1, 2), True), ((2, 2), True)])
def test_bits_that_are_set_together_abort_a_watcher_only_if_one_changes(local, offsets, aborts):
    local.ask(session := local.open(), "SETBIT k 1 1", "WATCH k")
    local.ask(local.open(), "MULTI", *(f"SETBIT k {offset} 1" for offset in offsets), "EXEC")
    assert local.ask(session, "MULTI", "DEL k", "EXEC").endswith(ABORTED if aborts else b":1\r\n")


def test_each_of_several_like_writes_has_its_event(local):
    events, session = [], local.open()
    node = local.node
    node.catalogue.merge(*node.namespaces.change("", {"key_events": True}, None, node.turn.timestamp()))
    local.native([SUBSCRIBE, 1, b""])
    node.sampling.key_events.on_event = lambda change, key: events.append(change)
    local.ask(session, "MULTI", "INCR {t}n", "INCR {t}n", *["RPUSH {t}l a"] * 3, "EXEC", *["LPOP {t}l"] * 5, "GET a")
    assert events == [KeyChange.SET] * 7 + [KeyChange.DELETE]
    events.clear()
    local.ask(session, "MULTI", *(f"SETBIT b {offset} 1" for offset in (1, 2, 1, 3, 2)), "EXEC")
    assert events == [KeyChange.SET] * 3
