"""What a node counts, logs and reports about large collections and refused scripts."""

import pytest

from dynacache.common.wire.limits import Limit
from dynacache.core.node.admin import refusals
from dynacache.core.observability.limits import NOTES_LIMIT, limit_notes, merge_limits
from dynacache.core.redis import programs
from dynacache.core.redis.lua import budget
from dynacache.core.security.grants import Grant, TokenRole
from tests.core.redis.local import Local
from tests.core.redis.reports import logged, report, reported

LIMIT_BYTES = 100_000
TENTH = b"x" * (LIMIT_BYTES // 10)
OVERFLOW = ["HSET", "unacked", "last", 2 * TENTH]
ENDLESS = ["EVAL", "while true do end", 1, "jobs"]
MANY_COMMANDS = ["EVAL", "for i = 1, 100 do redis.call('SADD', KEYS[1], i) end", 1, "jobs"]


@pytest.fixture
def local(monkeypatch):
    monkeypatch.setattr(budget, "INSTRUCTIONS_LIMIT", 200_000)
    local = Local(value_limit_bytes=LIMIT_BYTES)
    node = local.node
    node.catalogue.merge(*node.namespaces.change("7", {"colocated": True}, None, node.turn.timestamp()))
    return local


@pytest.fixture
def ask(local):
    session = local.open()
    local.ask(session, "SELECT 7")
    return lambda *commands: local.ask(session, *commands)


def fill(ask, tenths, key="unacked"):
    for number in range(tenths):
        assert b"ERR" not in ask(["HSET", key, number, TENTH])


def figures(local):
    names = ("collections_nearly_full", "collection_size_refusals", "script_size_refusals")
    return tuple(local.node.statistics()[name] for name in names)


@pytest.mark.parametrize("remedy", ["HDEL unacked 0 1", "DEL unacked", "PEXPIRE unacked 1", "FLUSHDB"])
def test_a_collection_is_reported_for_as_long_as_it_is_nearly_full(local, ask, remedy):
    fill(ask, 7)
    assert reported(local) == []
    fill(ask, 8)
    local.turn(later_s=2 * refusals.REMEMBERED_S)
    assert reported(local) == [("collection_nearly_full", "7", "unacked")]
    assert figures(local) == (1, 0, 0)
    ask(remedy)
    for _ in range(30):  # expired and flushed keys are removed in the background
        local.turn(later_s=0.2)
    assert reported(local) == []
    assert figures(local) == (0, 0, 0)


def test_a_restored_collection_is_reported_too(local, ask):
    fill(ask, 9)
    ask("RENAME unacked other")
    assert reported(local) == [("collection_nearly_full", "7", "other")]


@pytest.mark.parametrize(
    ("commands", "count"),
    [
        ([OVERFLOW], 1),
        ([OVERFLOW] * 3, 3),
        (["MULTI", "ZADD index 1 last", OVERFLOW, "GET other", "EXEC"], 1),
        ([OVERFLOW, "EXPIRE unacked 60"], 1),
        (["MULTI", OVERFLOW, "EXPIRE unacked 60", "EXEC"], 1),
        (["MULTI", OVERFLOW, OVERFLOW, "EXEC"], 2),
        ([["EVAL", "redis.pcall('HSET', 'unacked', 'last', ARGV[1]) redis.call('GET', 'k')", 0, 2 * TENTH]], 1),
    ],
    ids=["alone", "pipeline", "transaction", "with a TTL", "atomic with a TTL", "combined", "hidden by a script"],
)
def test_each_write_that_a_full_collection_refuses_is_counted_once(local, ask, commands, count):
    fill(ask, 9)
    ask(*commands)
    assert ask("HLEN unacked") == b":9\r\n"
    assert figures(local) == (1, count, 0)
    assert ("collection_full", "7", "unacked") in reported(local)
    assert set(local.node.turn.errors_by_type) <= {"InvalidRequest", "TransactionTooLarge"}


@pytest.mark.parametrize("database", [0, 7])
def test_an_addition_of_many_members_that_is_refused_in_advance_is_counted_once(local, ask, database):
    assert b"the collection would take" in ask(["SELECT", database], ["SADD", "seen", *range(9_000)])
    assert reported(local) == [("value_too_large", str(database or ""), "seen")]
    assert local.node.statistics()["request_size_refusals"] == 1


@pytest.mark.parametrize(
    ("commands", "key"),
    [
        ([ENDLESS], "jobs"),
        ([["EVAL", "while true do end", 0]], ""),
        ([["EVAL", "return string.rep('x', 2^29)", 1, "jobs"]], "jobs"),
        ([MANY_COMMANDS], "jobs"),
        (["MULTI", ENDLESS, "EXEC"], "jobs"),
        (["MULTI", MANY_COMMANDS, "EXEC"], "jobs"),
    ],
)
def test_a_script_that_exceeds_a_limit_is_counted_once(local, ask, monkeypatch, commands, key):
    new_program = programs.Interpreter._new_program

    def with_little_work(*arguments):
        program = new_program(*arguments)
        program.work_limit = 1000
        return program

    monkeypatch.setattr(programs.Interpreter, "_new_program", with_little_work)
    assert b"ERR" in ask(*commands)
    assert reported(local) == [("script_too_large", "7", key)]
    assert figures(local) == (0, 0, 1)


def test_other_errors_are_not_reported(local, ask):
    imitation = f"return redis.error_reply('{budget.EXCEEDED} nothing')"
    replies = ask(["EVAL", imitation, 0], ["EVAL", "error('no')", 0], ["SET", "", "v"])
    assert replies.count(b"-ERR") == 3
    assert reported(local) == []


def test_the_log_names_the_namespace_the_key_and_the_remedy(local, ask):
    fill(ask, 9)
    ask(OVERFLOW, ENDLESS)
    warnings = dict(logged(local))
    assert {event: (fields["namespace"], fields["key"]) for event, fields in warnings.items()} == {
        "collection.nearly_full": ("7", b"unacked"),
        "collection.full": ("7", b"unacked"),
        "script.too_large": ("7", b"jobs"),
    }
    assert 0.9 < warnings["collection.nearly_full"]["size_bytes"] / LIMIT_BYTES < 1
    assert "--memory" in warnings["collection.full"]["remedy"]
    assert "prefetch" in warnings["script.too_large"]["remedy"]


@pytest.mark.parametrize(
    ("namespaces", "prefixes", "keys", "databases"),
    [
        ((b"7",), (), ["a:1", "b:1", ""], []),
        ((b"7",), (b"a:",), ["a:1", ""], []),
        ((), (b"a:",), ["a:1", "", "a:2", ""], ["0"]),
        ((b"",), (), ["a:2", ""], ["0"]),
        ((b"unused",), (), [], []),
    ],
)
def test_a_limited_token_sees_only_what_it_covers(local, namespaces, prefixes, keys, databases):
    recent = local.node.namespace_admin.refusals
    for namespace, key in [("7", b"a:1"), ("7", b"b:1"), ("7", b""), ("", b"a:2")]:
        recent.add(Limit.SCRIPT_TOO_LARGE, namespace, key)
    recent.add(Limit.CROSS_PARTITION, "")
    grant = Grant("app", TokenRole.READ, b"", namespaces, prefixes)
    assert sorted(key for _, _, key in reported(local, grant)) == sorted(keys)
    assert [
        row["namespace"] or "0" for row in report(local, grant)["limits"] if row["limit"] == Limit.CROSS_PARTITION
    ] == databases


def test_a_new_key_replaces_only_a_quiet_one_when_the_table_is_full(local):
    recent = local.node.namespace_admin.refusals
    for number in range(100):
        recent.add(Limit.SCRIPT_TOO_LARGE, "7", b"%d" % number)
    assert [key for _, _, key in reported(local)] == list(map(str, range(refusals.SUBJECTS_LIMIT)))
    assert figures(local) == (0, 0, 100)
    notes = limit_notes(merge_limits({"node": report(local)}))
    assert notes[NOTES_LIMIT:] == ["54 more like these are listed with --output json"]
    local.turn(later_s=refusals.REPLACED_AFTER_S + 1)
    recent.add(Limit.SCRIPT_TOO_LARGE, "7", b"new")
    assert len(reported(local)) == refusals.SUBJECTS_LIMIT
    assert merge_limits({"node": report(local)})[0]["key"] == "new"


def test_many_refused_scripts_do_not_hide_a_collection(local, ask):
    fill(ask, 9)
    local.turn(later_s=10)
    for number in range(20):
        local.node.namespace_admin.refusals.add(Limit.SCRIPT_TOO_LARGE, "7", b"%d" % number)
    assert "'unacked' in namespace 7 is at 9" in limit_notes(merge_limits({"node": report(local)}))[0]


def test_a_key_stays_short_and_on_one_line(local):
    key = "a\n\x1b[2J\N{RIGHT-TO-LEFT OVERRIDE}".encode() + b"\xff" + b"z" * 900
    local.node.namespace_admin.refusals.add(Limit.COLLECTION_FULL, "", key)
    (note,) = limit_notes(merge_limits({"node": report(local)}))
    assert note.isprintable()
    assert "zz...' in the default namespace" in note
    assert len(note) < 400


def test_the_reports_of_several_nodes_add_up(local):
    local.node.namespace_admin.refusals.add(Limit.CROSS_PARTITION, "")
    local.node.namespace_admin.refusals.add(Limit.COLLECTION_FULL, "7", b"unacked")
    own = report(local)
    merged = merge_limits({"a": own, "b": own})
    assert {row["limit"]: row["count"] for row in merged} == {"cross_partition": 2, "collection_full": 2}
