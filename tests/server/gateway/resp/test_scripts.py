"""Behavior of scripts that has no counterpart in Redis: partitions, limits, permissions and upgrades."""

import pytest

import dynacache
from dynacache.common.wire.credentials import format_token, verifier_of
from dynacache.core.redis.lua import budget
from dynacache.core.redis.lua.sources import Source
from tests.core.redis.local import Local
from tests.processes.nodes import HOST, free_ports, until
from tests.server.gateway.resp.link import NIL, OK, Link, error_of, port_of

SET_BOTH = "redis.call('set', ARGV[1], 1) return redis.call('set', ARGV[2], 2)"
SHA_OF_7 = Source(b"return 7").sha
SECRET = "a secret for one node of this test"


@pytest.fixture
def ask(monkeypatch):
    monkeypatch.setattr(budget, "INSTRUCTIONS_LIMIT", 100_000)
    local = Local()
    session = local.open()
    return lambda *commands: local.ask(session, *commands)


@pytest.mark.parametrize("keys", [["a", "b"], ["a"], []])
def test_the_error_for_a_cross_partition_script_explains_the_fix(ask, keys):
    reply = ask(["EVAL", f"pcall(function() {SET_BOTH} end)", len(keys), *keys, "a", "b"])
    assert reply.startswith(b"-CROSSSLOT")
    assert (b"--colocated" in reply, b"must declare its keys" in reply) == (True, not keys)
    assert ask("EXISTS a b") == b":0\r\n"


@pytest.mark.parametrize(
    ("first", "reply"), [(["EVAL", "return 7", 0], b":7"), (["SCRIPT", "LOAD", "return 7"], b"$40\r\n" + SHA_OF_7)]
)
def test_a_transaction_can_run_a_script_that_it_has_loaded(ask, first, reply):
    by_digest = ["EVALSHA", SHA_OF_7.upper(), 0]
    output = ask("MULTI", by_digest, first, by_digest, "EXEC")
    assert output.endswith(b"*3\r\n-NOSCRIPT No matching script. Please use EVAL.\r\n%b\r\n:7\r\n" % reply)


def test_a_script_without_keys_runs_where_the_watched_keys_are(ask):
    commands = "MULTI", ["EVAL", "return redis.call('incr', 'a')", 0], "EXEC"
    assert ask("WATCH a", *commands).endswith(b"*1\r\n:1\r\n")
    assert ask("WATCH a", "INCR a", *commands).endswith(b"*-1\r\n")


def test_undeclared_keys_of_the_partition_may_be_used(ask):
    assert ask(["EVAL", SET_BOTH, 1, "{t}a", "{t}b", "{t}c"], "EXISTS {t}b {t}c") == b"+OK\r\n:2\r\n"


@pytest.mark.parametrize("excess", ["while true do end", "local s = 'a' while true do s = s .. s end"])
def test_a_script_that_exceeds_a_limit_changes_nothing(ask, excess):
    script = ["EVAL", f"redis.call('set', KEYS[1], 'script') pcall(function() {excess} end)", 1, "a"]
    assert b"changed nothing" in ask("SET a before", script)
    assert b"-EXECABORT" in ask("MULTI", "SET a queued", script, "EXEC")
    assert ask("GET a") == b"$6\r\nbefore\r\n"


def test_the_scripts_of_a_transaction_share_one_instruction_limit(ask):
    script = ["EVAL", "for i = 1, 60000 do end return 1", 0]
    assert ask(script, script) == b":1\r\n" * 2
    assert b"100,000 instructions" in ask("MULTI", script, script, "EXEC")


@pytest.mark.slow
@pytest.mark.processes
def test_a_colocated_script_uses_any_keys_and_wakes_clients(cache, connect):
    cache.namespace("jobs").configure({"colocated": True})
    sender, listener, worker = links = [connect(node) for node in range(3)]
    assert [link("SELECT jobs") for link in links] == [OK] * 3
    assert listener("SUBSCRIBE news") == [b"subscribe", b"news", 1]
    worker.send("BLPOP queue 0")
    script = "redis.call('publish', 'news', ARGV[1]) redis.call('rpush', 'queue', ARGV[1]) redis.call('incr', 'sent') "
    assert "instructions" in error_of(sender("EVAL", script + "string.rep('', 1e9)", 0, "abandoned"))
    assert sender("EVAL", script, 0, "kept") == NIL
    assert (listener.read(), worker.read()) == ([b"message", b"news", b"kept"], [b"queue", b"kept"])
    assert sender("GET sent") == b"1"


@pytest.mark.slow
@pytest.mark.processes
def test_a_script_has_its_callers_permissions_and_limited_time(nodes):
    node = nodes.start(*free_ports(1), "--founders", "1", "--resp-port", "0", "--secret", SECRET)
    until(lambda: node.log("node.serving"), 60, "the node serves")
    tokens = {role: format_token(role[0].encode() * 32) for role in ("read", "write")}
    with dynacache.Client(f"{HOST}:{node.port}", secret=SECRET, timeout=30) as cache:
        cache.namespace("1").configure({"colocated": True})
        for role, token in tokens.items():
            grant = {"name": role, "role": role, "namespaces": ["1"], "prefixes": ["mine:"]}
            cache.command("token_create", grant | {"hash": verifier_of(token).hex()})

    def call(link, *words):
        return link("EVAL", "return redis.call(unpack(ARGV))", 1, "mine:a", *words)

    with Link(port_of(node)) as reader, Link(port_of(node)) as writer:
        for link, token in zip((reader, writer), tokens.values(), strict=True):
            assert link.pipeline([["AUTH", token], "SELECT 1"]) == [OK] * 2
        assert (call(writer, "set", "mine:b", 1), call(reader, "get", "mine:b")) == (OK, b"1")
        refused = [call(writer, "get", "other"), call(writer, "publish", "other", 1), call(reader, "del", "mine:b")]
        assert [error_of(reply)[:6] for reply in (*refused, reader("SCRIPT FLUSH"))] == ["NOPERM"] * 4
        assert writer("EVAL", "redis.call('select', 2) return redis.call('get', KEYS[1])", 1, "mine:b")[0] == "-"
        slow = "local a = string.rep('a', 1e6) local b = a .. 'b' while a < b do end"
        assert "CPU time" in error_of(writer("EVAL", slow, 1, "mine:a"))
        assert error_of(writer("SCRIPT FLUSH")).startswith("NOPERM")
        assert (call(reader, "keys", "mine:*"), call(reader, "scan", 0, "match", "mine:*")[1]) == ([b"mine:b"],) * 2
        for words in ("keys *", "keys mine*", "keys [m]ine:*", "scan 0", "scan 0 match other*"):
            assert error_of(call(writer, *words.split())).startswith("NOPERM")
        assert writer.pipeline([["AUTH", SECRET], "SCRIPT FLUSH"]) == [OK] * 2


@pytest.mark.parametrize(
    ("length", "head"), [(31, b"\xbf"), (32, b"\xd9 "), (255, b"\xd9\xff"), (256, b"\xda\x01\x00")]
)
def test_a_string_is_packed_in_its_shortest_form(ask, length, head):
    assert ask(["EVAL", f"return cmsgpack.pack(('x'):rep({length}))", 0]).split(b"\r\n")[1] == head + b"x" * length


@pytest.mark.parametrize("keys", [[], ["k"]])
@pytest.mark.parametrize(
    ("script", "start"),
    [
        ("return {ok = '\\255'}", b"+\xff\r\n"),
        ("return {err = '\\255'}", b"-\xff\r\n"),
        ("return {{err = '\\255'}}", b"*1\r\n-\xff\r\n"),
        ("error('\\255')", b"-ERR user_script:1: \xff script: "),
    ],
)
def test_a_status_or_error_keeps_bytes_that_are_not_utf8(ask, keys, script, start):
    assert ask(["EVAL", script, len(keys), *keys]).startswith(start)
    assert b"\xff" in ask("MULTI", ["EVAL", script, len(keys), *keys], "GET k", "EXEC")


@pytest.mark.parametrize(
    ("expression", "text"),
    [
        ("tostring(cjson.decode('null'))", b"userdata: (nil)"),
        ("string.gfind('a b', '%a')()", b"a"),
        ("redis.call('echo', tonumber('-0'))", b"-0"),
        ("cjson.encode(cjson.decode('[0, [-0]]'))", b"[0,[-0]]"),
    ],
)
def test_values_have_the_text_that_they_have_in_redis(ask, expression, text):
    assert ask(["EVAL", f"return {expression}", 0]) == b"$%d\r\n%b\r\n" % (len(text), text)
