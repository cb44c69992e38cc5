"""Clients that are blocked on a key of a node are served before that node's other clients."""

import pytest

from dynacache.core.redis.blocking import STALL_TIMEOUT_MS
from tests.core.redis.local import Local


@pytest.fixture
def local():
    return Local()


def blocked(local, *commands):
    sessions = [local.open() for _ in commands]
    for session, command in zip(sessions, commands, strict=True):
        local.send(session, command)
        assert local.settle(session, 5) == b""
    return sessions


def test_blocked_clients_are_served_in_order_and_a_closed_one_takes_nothing(local):
    gone, *waiting = blocked(local, "BLPOP jobs 0", "BLPOP none jobs 0", "BLMOVE jobs done LEFT LEFT 0", "BLPOP jobs 0")
    local.close(gone)
    local.ask(local.open(), "RPUSH jobs 1 2 3")
    assert [local.settle(each, 10)[-3:] for each in waiting] == [b"1\r\n", b"2\r\n", b"3\r\n"]
    assert not local.shared.blocked


@pytest.mark.parametrize("waiter", ["BLPOP {t}q 0", "BLMOVE {t}q {t}d LEFT LEFT 0", "BRPOPLPUSH {t}q elsewhere 0"])
@pytest.mark.parametrize(
    ("later", "reply"),
    [
        ("LPOP {t}q", b"$-1\r\n"),
        ("LMOVE {t}q {t}x LEFT LEFT", b"$-1\r\n"),
        ("LMPOP 1 {t}q LEFT", b"*-1\r\n"),
        ("BLPOP {t}q 0.02", b"*-1\r\n"),
        ("LLEN {t}q", b":0\r\n"),
        ("DEL {t}q", b":0\r\n"),
        ("RENAME {t}q {t}x", b"-ERR no such key\r\n"),
        ("MULTI;LPOP {t}q;LLEN {t}q;EXEC", b"*2\r\n$-1\r\n:0\r\n"),
    ],
)
def test_a_blocked_client_pops_before_a_later_command_runs(local, waiter, later, reply):
    (waiting,) = blocked(local, waiter)
    assert local.ask(local.open(), "RPUSH {t}q job", *later.split(";")).endswith(reply)
    assert local.settle(waiting, 10).endswith(b"job\r\n")
    assert not local.shared.blocked


def test_a_later_pop_takes_what_the_blocked_clients_leave(local):
    (waiting,) = blocked(local, "BZPOPMIN z 0")
    assert local.ask(local.open(), "ZADD z 1 a 2 b", "ZPOPMIN z 5").split()[1:4] == [b"*2", b"$1", b"b"]
    assert b"\r\na\r\n" in local.settle(waiting)


@pytest.mark.parametrize("turns", range(3))
def test_a_pop_that_races_with_the_push_takes_nothing(local, turns):
    (waiting,), popper, pusher = blocked(local, "BLPOP q 0"), local.open(), local.open()
    local.sessions = dict(reversed(local.sessions.items()))  # the push is served first in a turn
    local.send(popper, "LPOP q")
    for _ in range(turns):
        local.turn()
    local.send(pusher, "RPUSH q job")
    assert (local.settle(popper), local.settle(waiting)[-5:]) == (b"$-1\r\n", b"job\r\n")


def test_a_transaction_is_not_interrupted_and_wakes_the_blocked_client(local):
    (waiting,) = blocked(local, "BLPOP {t}q 0")
    local.settle(waiting, 100)
    replies = local.ask(local.open(), "MULTI", "RPUSH {t}q 1 2", "LPOP {t}q", "EXEC")
    assert (replies[-3:], local.settle(waiting, 4)[-3:]) == (b"1\r\n", b"2\r\n")


def test_a_blocked_client_that_cannot_pop_delays_the_others_only_briefly(local):
    (stuck,) = blocked(local, "BLPOP q 0")
    del local.sessions[stuck.client.number]
    local.send(session := local.open(), "RPUSH q job", "LPOP q")
    assert local.settle(session, STALL_TIMEOUT_MS // 2) == b":1\r\n"
    assert local.settle(session, STALL_TIMEOUT_MS) == b"$3\r\njob\r\n"


@pytest.mark.parametrize(
    ("waiter", "other", "push"),
    [
        *((each, "SET q 1", "RPUSH q job") for each in ("BLPOP q 0", "BLMPOP 0 1 q LEFT", "BRPOPLPUSH q d 0")),
        *((each, "RPUSH q 1", "ZADD q 1 job") for each in ("BZPOPMIN q 0", "BZMPOP 0 1 q MAX")),
        ("BRPOP none q 0", "SADD q 1", "RPUSH q job"),
    ],
)
def test_a_blocked_client_keeps_waiting_while_its_key_has_another_type(local, waiter, other, push):
    (waiting,), writer = blocked(local, waiter), local.open()
    local.ask(writer, other)
    assert local.settle(waiting, 100) == b""
    assert b"q" not in local.shared.blocked
    assert local.ask(writer, waiter).startswith(b"-WRONGTYPE")
    local.ask(writer, "DEL q", push)
    assert b"job" in local.settle(waiting, 100)


def test_a_blocked_move_fails_for_a_target_of_another_type(local):
    (waiting,), writer = blocked(local, "BLMOVE q d LEFT LEFT 0"), local.open()
    local.ask(writer, "SET d 1", "RPUSH q job")
    assert local.settle(waiting, 100).startswith(b"-WRONGTYPE")
    assert local.ask(writer, "LLEN q") == b":1\r\n"
