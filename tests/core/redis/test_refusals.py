"""Operators learn which commands a node refuses, but nothing of their arguments."""

import re

import pytest

from dynacache.core.observability.refused_commands import (
    COMMANDS_LIMIT,
    OTHER,
    REPLACED_AFTER_S,
    REPORTED_S,
    merge_refused_commands,
)
from dynacache.core.redis.statistics import CommandTimer
from tests.core.redis.local import Local
from tests.core.redis.reports import report


def refused(local):
    return {row["command"]: row for row in merge_refused_commands({"node": report(local)})}


@pytest.mark.parametrize(
    ("commands", "name", "reason"),
    [
        (["xadd private * a 1"], "XADD", "Streams are not supported"),
        (["JSON.SET private"], "JSON.SET", "unknown or unsupported"),
        (["CLIENT pause private"], "CLIENT|PAUSE", "unknown or unsupported"),
        (["HGET private"], "HGET", "wrong number of arguments"),
        (["SET private b EX 0"], "SET", "invalid or unsupported"),
        (["CONFIG SET maxmemory private"], "CONFIG|SET", "invalid or unsupported"),
        (["MULTI", "XLEN private", "EXEC"], "XLEN", "Streams are not supported"),
        ([("EVAL", "return redis.call('xlen', KEYS[1])", 1, "private")], "XLEN", "a script has called it"),
    ],
)
def test_a_command_is_named_with_its_reason_and_last_client(commands, name, reason):
    local = Local()
    local.shared.timer = CommandTimer(lambda: 0.0, 1.0, print)  # as in a server, which keeps the words for it
    local.ask(local.open(), *commands)
    local.ask(local.open(), "CLIENT SETNAME worker", *commands)
    (row,) = refused(local).values()
    assert (row["command"], row["count"]) == (name, 2)
    assert reason in row["summary"]
    assert "from worker at test" in row["summary"]
    assert "private" not in str(row).lower()


def test_ordinary_errors_and_strangers_are_not_named():
    local = Local()
    session = local.open()
    local.ask(session, "CLIENT MAINT_NOTIFICATIONS ON", f"EVALSHA {'0' * 40} 0", "SET a b", "LPOP a", "RENAME none b")
    session.client.is_authenticated = False
    session.is_plain = False
    local.ask(session, "XADD a")
    assert refused(local) == {}


def test_the_table_is_bounded_and_makes_room_when_a_command_is_quiet():
    local = Local()
    session = local.open()
    local.ask(session, *(f"WORD{number}" for number in range(COMMANDS_LIMIT + 10)))
    assert len(refused(local)) == COMMANDS_LIMIT + 1
    assert refused(local)[OTHER]["count"] == 10
    local.turn(REPLACED_AFTER_S + 1)
    local.ask(session, "XADD a")
    assert len(refused(local)) == COMMANDS_LIMIT + 1
    assert next(iter(refused(local))) == "XADD"
    local.turn(REPORTED_S + 1)
    assert refused(local) == {}


@pytest.mark.parametrize("word", [b"", b"a\r\nb:c,d=e", b"\x1b[31m`\xff\\", b"x" * 5000])
def test_any_word_becomes_short_plain_text(word):
    local = Local()
    local.ask(local.open(), (word, b"a"))
    (name,) = refused(local)
    assert re.fullmatch(r"[!-~]{1,200}", name)
    assert set(name).isdisjoint(",:=`")
