"""Members above 65,535 bytes, which need protocol version 10."""

import pytest

from dynacache.datatypes.arguments import MEMBER_LIMIT_BYTES, OLD_MEMBER_LIMIT_BYTES
from tests.redis.local import Local

LONGEST = b"m" * (MEMBER_LIMIT_BYTES - 1)
TOO_LONG_FOR_OLD = b"m" * OLD_MEMBER_LIMIT_BYTES
COMMANDS = {
    "set": lambda member: (["SADD", "k", member], ["SISMEMBER", "k", member], ["SREM", "k", member]),
    "hash": lambda member: (["HSET", "k", member, 1], ["HEXISTS", "k", member], ["HDEL", "k", member]),
    "sorted set": lambda member: (["ZADD", "k", 1, member], ["ZCARD", "k"], ["ZREM", "k", member]),
}


@pytest.fixture
def local():
    return Local(value_limit_bytes=2 << 20)


@pytest.mark.parametrize("kind", COMMANDS)
def test_a_member_can_have_one_mebibyte(local, kind):
    session = local.open()
    assert local.ask(session, *COMMANDS[kind](LONGEST)) == b":1\r\n" * 3
    add, _, _ = COMMANDS[kind](LONGEST + b"m")
    assert b"the limit is 1048577" in local.ask(session, add)


@pytest.mark.parametrize("kind", COMMANDS)
def test_beside_an_older_node_a_large_member_can_only_be_read_and_removed(local, kind):
    session = local.open()
    add, find, remove = COMMANDS[kind](TOO_LONG_FOR_OLD)
    assert local.ask(session, add) == b":1\r\n"
    local.node.cluster.version = 9
    assert local.ask(session, find, remove) == b":1\r\n" * 2
    assert b"until every node has release 0.11.0" in local.ask(session, add)
    assert local.ask(session, *COMMANDS[kind](TOO_LONG_FOR_OLD[1:])) == b":1\r\n" * 3
