"""Every refusal for the size of a value, a key or a message names its remedy, and is reported once."""

import pytest

from dynacache.common.namespaces.names import qualify
from dynacache.common.wire.codec import SKIPPED
from dynacache.common.wire.limits import KEY_REMEDY, Limit
from dynacache.common.wire.messages import ERROR, GET, PAYLOAD_RAW, PUBLISH, SET
from dynacache.core.observability.limits import limit_notes, merge_limits
from dynacache.core.redis.table import COMMANDS
from dynacache.core.security.grants import Grant, TokenRole
from dynacache.core.security.rules import authorize
from dynacache.errors import PermissionDenied
from tests.core.redis.local import Local
from tests.core.redis.reports import logged, report, reported

LIMIT_BYTES = 100_000
LARGE = b"x" * (LIMIT_BYTES + 1)
HUGE = b"x" * (17 * LIMIT_BYTES)
"""More than the listener receives."""
HALF = b"x" * (LIMIT_BYTES // 2 + 1)
LONG = b"k" * 1025
SHOWN = "k" * 100 + "..."
CALL_SET = "redis.pcall('SET', KEYS[1], ARGV[1])"


@pytest.fixture
def local():
    return Local(value_limit_bytes=LIMIT_BYTES)


def counts(local):
    statistics = local.node.statistics()
    return statistics["request_size_refusals"], statistics["collection_size_refusals"]


@pytest.mark.parametrize("database", ["", "7"])
@pytest.mark.parametrize(
    "commands",
    [
        [["SET", "k", LARGE]],
        [["SET", "k", HUGE]],
        [["SET", "k", HUGE, "EX", 60]],
        [["SET", "k", LARGE, "NX"]],
        [["MSET", "a", "v", "k", LARGE]],
        [["SET", "k", HALF], ["APPEND", "k", HALF]],
        [["SETRANGE", "k", LIMIT_BYTES, "x"]],
        [["RPUSH", "k", LARGE]],
        ["RPUSH k small", ["RPUSH", "k", LARGE]],
        [["RPUSH", "k", LARGE], "EXPIRE k 60"],
        [["HSET", "k", "f", HALF], ["HSET", "k", "f", LARGE]],
        [["SADD", "k", *range(10_000)]],
        ["MULTI", ["SET", "k", LARGE], "EXEC"],
        ["MULTI", ["SET", "k", HUGE], "EXEC"],
        ["MULTI", *[["SET", "k", HALF]] * 40, "EXEC"],
        [["EVAL", f"return {CALL_SET}", 1, "k", LARGE]],
        [["EVAL", CALL_SET, 1, "k", HUGE]],
    ],
    ids=lambda commands: " ".join(each if type(each) is str else each[0] for each in commands[:3]),
)
def test_an_oversized_write_is_reported_under_its_key(local, database, commands):
    session = local.open()
    replies = local.ask(session, ["SELECT", database or 0], *commands)
    assert b"%d" % LIMIT_BYTES in replies
    assert b"raise the node's --memory" in replies
    assert reported(local) == [("value_too_large", database, "k")]
    assert counts(local) == (1, 0)
    assert local.ask(session, "PING") == b"+PONG\r\n"


@pytest.mark.parametrize("message", [LARGE, HUGE], ids=["large", "huge"])
def test_an_oversized_message_is_reported_under_its_channel(local, message):
    assert b"compress or split" in local.ask(local.open(), "SELECT 7", ["PUBLISH", "news", message])
    assert reported(local) == [("value_too_large", "", "news")]


@pytest.mark.parametrize(
    "commands",
    [[["SADD", "k", *range(20_000)]], [["MGET", *range(20_000)]], ["MULTI", *["INCR k"] * 7_000, "EXEC"]],
    ids=["SADD", "MGET", "MULTI"],
)
def test_too_many_arguments_are_named_as_the_cause(local, commands):
    session = local.open()
    local.send(session, *commands)
    replies = local.settle(session, 10_000)
    assert replies.count(b"-ERR too many arguments: got ") == 1
    assert reported(local) == [("too_many_arguments", "", "")]
    (note,) = limit_notes(merge_limits({"a": report(local)}))
    assert "too many arguments" in note
    assert "compress" not in note + replies.decode()


@pytest.mark.parametrize("name", ["DEL", "unlink"])
@pytest.mark.parametrize("tag", ["", "{t}"])
def test_a_delete_can_have_any_number_of_keys(name, tag):
    local = Local(value_limit_bytes=20_000)
    keys = [f"{tag}{number}" for number in range(4_000)]
    session = local.open()
    local.ask(session, ["SET", name, "kept"], *(["SET", key, 1] for key in keys[::333]))
    assert local.ask(session, [name, *keys], "DBSIZE") == b":13\r\n:1\r\n"
    assert local.ask(session, [name, *keys, LONG]).startswith(b"-UNCERTAIN the command was applied in part: ERR a key")
    assert local.ask(session, "MULTI", [name, *keys], "EXEC").count(b"\n-") == 2
    assert reported(local) == [("too_many_arguments", "", "")]


def test_a_delete_can_remove_more_than_one_turn_may_read(local):
    keys = [f"{{t}}{number}" for number in range(20)]
    local.ask(session := local.open(), *(["SET", key, HALF] for key in keys))
    assert local.ask(session, "DBSIZE", ["DEL", *keys]) == b":20\r\n:20\r\n"
    assert local.ask(session, "DBSIZE") == b":0\r\n"


def test_such_a_delete_is_refused_if_a_later_command_has_overtaken_it(local):
    keys = [f"{{t}}{number}" for number in range(20)]
    local.ask(session := local.open(), *(["SET", key, HALF] for key in keys))
    refusal, *others = local.ask(session, ["DEL", *keys], "SET {t}0 1", "DBSIZE").splitlines()
    assert refusal.startswith(b"-")
    assert others == [b"+OK", b":20"]


def test_a_skipped_command_fails_its_transaction(local):
    replies = local.ask(local.open(), "MULTI", "INCR n", ["SET", "k", HUGE], "EXEC", "EXISTS n")
    assert b"-EXECABORT" in replies
    assert replies.endswith(b":0\r\n")


def test_a_stranger_cannot_have_a_command_skipped_or_reported(local):
    session = local.open()
    session.client.is_authenticated = False
    session.receive(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$9000000\r\n", local.now_s)
    assert b"unauthenticated" in local.settle(session)
    assert session.client.is_closing
    assert counts(local) == (0, 0)


def test_every_command_on_one_key_reports_a_long_key_once(local):
    session = local.open()
    refused = set()
    for command in COMMANDS.values():
        if command.keys.first == 1 and command.words == 1:
            before, _ = counts(local)
            reply = local.ask(session, [command.name, LONG, *[1] * (abs(command.arity) - 2)])
            is_refused = KEY_REMEDY.encode() in reply
            assert counts(local) == (before + is_refused, 0), command.name
            if is_refused:
                refused.add(command.name)
    assert {"GET", "MGET", "SET", "INCR", "HGETALL", "LPUSH", "DEL", "BLPOP"} <= refused
    assert reported(local) == [("key_too_long", "", SHOWN)]


@pytest.mark.parametrize(
    "commands",
    [
        [["PUBLISH", LONG, "m"]],
        [["SUBSCRIBE", LONG]],
        ["MULTI", "SET a 1", ["GET", LONG], "EXEC"],
        [["EVAL", "return redis.pcall('GET', ARGV[1])", 1, "a", LONG]],
    ],
    ids=["publish", "subscribe", "transaction", "script"],
)
def test_a_long_name_is_reported_once(local, commands):
    assert b"1024 bytes long, got 1025; use a shorter" in local.ask(local.open(), *commands)
    assert reported(local) == [("key_too_long", "", SHOWN)]
    assert counts(local) == (1, 0)


@pytest.mark.parametrize("namespace", ["", "app"])
@pytest.mark.parametrize(
    ("kind", "key", "fields", "limit"),
    [
        (SET, b"k", [PAYLOAD_RAW, LARGE], "value_too_large"),
        (SET, b"k", [PAYLOAD_RAW, bytes(17 << 20)], "value_too_large"),
        (PUBLISH, b"k", [PAYLOAD_RAW, LARGE], "value_too_large"),
        (GET, LONG, [], "key_too_long"),
        (SET, LONG, [PAYLOAD_RAW, b"v"], "key_too_long"),
        (PUBLISH, LONG, [PAYLOAD_RAW, b"v"], "key_too_long"),
    ],
    ids=["set", "above every limit", "publish", "get key", "set key", "channel"],
)
def test_a_native_request_is_reported(local, namespace, kind, key, fields, limit):
    assert local.native([kind, 1, qualify(namespace, key), *fields])[0] == ERROR
    assert reported(local) == [(limit, namespace, SHOWN if key is LONG else "k")]
    assert counts(local) == (1, 0)
    assert list(local.node.turn.errors_by_type) == ["InvalidRequest"]


def test_a_request_without_a_known_key_is_reported_only_to_unlimited_tokens(local):
    local.native([SKIPPED, 1, 10**7, b""])
    local.native([SKIPPED, 1, 10**7, b"a:1"])
    assert reported(local, Grant("all", TokenRole.READ, b"", (), ())) == reported(local)
    assert reported(local) == [("value_too_large", None, ""), ("value_too_large", "", "a:1")]
    assert reported(local, Grant("app", TokenRole.READ, b"", (), (b"a:",))) == [("value_too_large", "", "a:1")]
    assert reported(local, Grant("app", TokenRole.READ, b"", (b"other",), ())) == []


def test_a_token_cannot_have_the_key_of_another_reported(local):
    grant = Grant("app", TokenRole.WRITE, b"", (), (b"a:",))
    for key in (b"", b"a:1"):
        authorize(grant, [SKIPPED, 1, 10**7, key], lambda *_: False)
    with pytest.raises(PermissionDenied, match=r"^an oversized request: not allowed"):
        authorize(grant, [SKIPPED, 1, 10**7, b"b:1"], lambda *_: False)
    local.readable = lambda client, keys: list(filter(grant.covers, keys))
    local.ask(local.open(), ["SET", "b:1", HUGE])
    assert reported(local) == [("value_too_large", None, "")]


def test_the_log_and_the_status_name_the_limit_and_the_remedy(local):
    local.ask(local.open(), ["SET", "k", LARGE])
    local.node.turn.count_limit(Limit.BODY_TOO_LARGE, b"")
    (event, fields), _ = logged(local)
    assert event == "request.too_large"
    assert (fields["limit"], fields["limit_bytes"], fields["key"]) == ("value_too_large", LIMIT_BYTES, b"k")
    own = report(local)
    full = {"limit": "collection_full", "namespace": "", "key": "k", "count": 5, "age_s": 9, "remedy": "remove"}
    collection, value, body = limit_notes(merge_limits({"a": own, "b": own, "0.12.0": {"limits": [full]}}))
    assert "because it is full (5 so far" in collection
    assert value.startswith("requests for 'k' in the default namespace were refused for a value, message or request")
    assert "(2 so far" in value
    assert "--memory" in value
    assert body.startswith("requests were refused for an HTTP body above 2.0 MiB")
    assert "http.body_limit_bytes" in body
