"""A command runs in the mode that it began in, whatever changes between its steps."""

import pytest

from dynacache.common.wire.messages import ERROR, TRANSACT
from dynacache.errors import CrossPartition, TransactionTooLarge
from tests.core.redis.local import Local

SETUP = [
    *(f"RPUSH {{t}}l{at} a b c" for at in (1, 2)),
    *(f"SADD {{t}}e{at} a b {at}" for at in (1, 2)),
    *(f"ZADD {{t}}z{at} 1 a 2 b" for at in (1, 2)),
    "SET {t}s1 text",
    "INCR {t}n1",
    "HSET {t}h1 a 1",
]
MOVES = [
    "LMOVE {t}l1 {t}l2 LEFT RIGHT",
    "LMOVE {t}l1 {t}l1 LEFT RIGHT",
    "LMOVE {t}l1 other LEFT RIGHT",
    "RPOPLPUSH {t}l1 {t}l2",
    "BLMOVE {t}l1 {t}l2 LEFT RIGHT 1",
    "BRPOPLPUSH {t}l1 {t}l2 1",
]


def prepared():
    local = Local()
    session = local.open()
    local.ask(session, *SETUP)
    return local, session


@pytest.mark.parametrize("refusal", [CrossPartition, TransactionTooLarge])
@pytest.mark.parametrize("command", [MOVES[1], MOVES[4].replace("l2", "l1")])
def test_a_move_that_its_coordinator_refuses_is_not_sent_there_again(command, refusal):
    local, session = prepared()
    local.send(session, command)
    while session.requests[0][0] != TRANSACT:
        local.turn()
    session.answer([(ERROR, session.requests.pop()[1], refusal.code, "refused")])
    assert local.settle(session) == b"$1\r\na\r\n"
    assert local.ask(session, "LRANGE {t}l1 0 -1").split()[2::2] == [b"b", b"c", b"a"]


def test_a_move_keeps_running_from_its_connection_when_its_keys_come_to_share_a_partition():
    local, session = prepared()
    local.ask(session, "RPUSH a x")
    local.send(session, "LMOVE a b LEFT LEFT")
    local.partition_of = lambda key: 0
    assert local.settle(session) == b"$1\r\nx\r\n"
