"""Which commands a session joins into one request, and how it answers them when that fails."""

import pytest

from dynacache.common.wire.dates import as_date
from dynacache.common.wire.messages import ERROR
from dynacache.common.wire.requests import ACCUMULATING, RID_AT, field_of
from dynacache.errors import NotReady
from tests.core.redis.local import Local

PAIR = ["INCR k", "EXPIRE k 60"]


def started(commands, local=None):
    local = local or Local()
    session = local.open()
    local.send(session, *commands)
    return session


def carried_ms(session):
    additions = [each for each in session.requests if each[0] in ACCUMULATING]
    return [field_of(each, "ttl_ms") for each in additions if field_of(each, "then_touch")]


@pytest.mark.parametrize(
    "addition", ["INCR k", "incrby k 1", "HSET k a 1 b 2", "HMSET k a 1", "ZADD k 1 a 2 b", "RPUSH k a"]
)
def test_an_addition_carries_its_expire(addition):
    session = started([addition, "EXPIRE k 60", "MULTI", addition, "pexpire k 70", "EXEC", addition, "EXPIRE k 8"])
    assert carried_ms(session) == [60_000, 70, 8_000]
    assert len(session.requests) == 3


def test_an_addition_carries_an_expiry_date():
    local = Local()
    now_ms = local.open().client.now_ms()
    commands = ["MULTI", "HMSET k a 1", f"PEXPIREAT k {now_ms + 70_000}", "EXEC"]
    assert carried_ms(started([*commands, "INCR n", f"expireat n {now_ms // 1000 + 9}"], local)) == [
        as_date(now_ms + 70_000),
        as_date(now_ms - now_ms % 1000 + 9_000),
    ]
    assert local.ask(local.open(), *commands, "PEXPIRETIME k").endswith(
        b"*2\r\n+OK\r\n:1\r\n:%d\r\n" % (now_ms + 70_000)
    )


@pytest.mark.parametrize(
    "commands",
    [
        *(["INCR k", f"EXPIRE {rest}"] for rest in ("other 60", "k 0", "k -1", "k 60 NX", "k x", "k")),
        *(["INCR k", f"EXPIREAT k {date}"] for date in (1, -1, 10**12, "x")),
        ["ZADD k XX 1 a", "EXPIRE k 60"],
        ["MULTI", *PAIR],
        ["MULTI", *PAIR, "DISCARD"],
        ["MULTI", *PAIR, "GET k", "EXEC"],
    ],
)
def test_other_commands_are_not_joined(commands):
    assert carried_ms(started(commands)) == []


def test_a_watched_key_still_aborts_the_transaction():
    local = Local()
    session = local.open()
    local.ask(session, "WATCH k")
    local.ask(local.open(), *PAIR)
    assert local.ask(session, "MULTI", *PAIR, "EXEC").endswith(b"*-1\r\n")


@pytest.mark.parametrize(
    ("commands", "expected"),
    [(PAIR, [b"-LOADING"] * 2), (["MULTI", *PAIR, "EXEC"], [b"+OK", b"+QUEUED", b"+QUEUED", b"-LOADING"])],
)
def test_an_outage_is_worded_as_for_separate_commands(commands, expected):
    local = Local()
    session = started(commands, local)
    local.unavailable = lambda: "starting"
    (request,) = session.requests
    session.answer([(ERROR, request[RID_AT], NotReady.code, "starting")])
    assert [line.split()[0] for line in session.take_output().splitlines()] == expected
