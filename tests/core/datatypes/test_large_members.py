"""A member, field, value or element can fill its collection, unless a node is too old for that."""

import pytest

from tests.core.redis.local import Local

MEBIBYTE = 1024 * 1024
MEMBERS = {
    "set member": lambda large: (["SADD", "k", large], ["SISMEMBER", "k", large], ["SREM", "k", large]),
    "hash field": lambda large: (["HSET", "k", large, 1], ["HEXISTS", "k", large], ["HDEL", "k", large]),
    "sorted set member": lambda large: (["ZADD", "k", 1, large], ["ZCARD", "k"], ["ZREM", "k", large]),
}
COMMANDS = MEMBERS | {
    "hash value": lambda large: (["HSET", "k", "f", large], ["HEXISTS", "k", "f"], ["HDEL", "k", "f"]),
    "list element": lambda large: (["RPUSH", "k", large], ["LLEN", "k"], ["LREM", "k", 0, large]),
}
"""The commands that add, find and remove one thing. Each answers 1."""
OLDER_LIMITS = [
    *((9, kind, 65_534, "0.11.0") for kind in MEMBERS),
    *((10, kind, MEBIBYTE - 5 * (kind == "list element"), "0.12.0") for kind in COMMANDS),
]
"""Protocol version, kind, the most bytes from a Redis client, and the release that takes more."""


@pytest.fixture
def local():
    return Local(value_limit_bytes=2 * MEBIBYTE)


@pytest.mark.parametrize("kind", COMMANDS)
def test_one_member_can_fill_its_collection(local, kind):
    session = local.open()
    assert local.ask(session, *COMMANDS[kind](b"m" * (2 * MEBIBYTE - 1024))) == b":1\r\n" * 3
    add, _, _ = COMMANDS[kind](b"m" * 2 * MEBIBYTE)
    assert b"the collection would take" in local.ask(session, add)
