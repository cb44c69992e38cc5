"""The rules for the command table, and what is said about the commands that it lacks."""

import pytest

from dynacache.core.redis.programs import is_allowed
from dynacache.core.redis.table import COMMANDS, UNSUPPORTED, Group
from tests.core.redis.local import Local

RELEASED = """
APPEND BITCOUNT BITFIELD BITFIELD_RO BITOP BITPOS BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX BZPOPMIN COPY
DUMP RESTORE
DECR DECRBY DEL ECHO EVAL EVALSHA EVALSHA_RO EVAL_RO EXISTS EXPIRE EXPIREAT EXPIRETIME GET GETBIT GETDEL GETEX
GETRANGE GETSET HDEL HEXISTS HGET HGETALL HINCRBY HINCRBYFLOAT HKEYS HLEN HMGET HMSET HRANDFIELD HSCAN HSET HSETNX
HSTRLEN HVALS INCR INCRBY INCRBYFLOAT LINDEX LINSERT LLEN LMOVE LMPOP LPOP LPOS LPUSH LPUSHX LRANGE LREM LSET LTRIM
MEMORY|USAGE MGET MOVE MSET MSETNX PERSIST PEXPIRE PEXPIREAT PEXPIRETIME PFADD PFCOUNT PFMERGE PING PSETEX PTTL
PUBLISH RENAME RENAMENX RPOP RPOPLPUSH RPUSH RPUSHX SADD SCARD SDIFF SDIFFSTORE SELECT SET SETBIT SETEX SETNX
SETRANGE SINTER SINTERCARD SINTERSTORE SISMEMBER SMEMBERS SMISMEMBER SMOVE SORT SORT_RO SPOP SPUBLISH SRANDMEMBER
SREM SSCAN STRLEN SUBSTR SUNION SUNIONSTORE TIME TOUCH TTL TYPE UNLINK ZADD ZCARD ZCOUNT ZDIFF ZDIFFSTORE ZINCRBY
ZINTER ZINTERCARD ZINTERSTORE ZLEXCOUNT ZMPOP ZMSCORE ZPOPMAX ZPOPMIN ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE
ZRANGESTORE ZRANK ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE
ZREVRANK ZSCAN ZSCORE ZUNION ZUNIONSTORE
"""
"""What every coordinator with transactions can run. Never add to it: a new command names its feature in ``since``."""


def test_a_new_command_that_can_run_at_a_coordinator_waits_for_every_node():
    ungated = {command.name for command in COMMANDS.values() if is_allowed(command) and command.since is None}
    assert ungated == set(RELEASED.split())


@pytest.mark.parametrize("name", ["LCS", "OBJECT|ENCODING"])
def test_a_command_cannot_be_both_supported_and_refused(name):
    with pytest.raises(AssertionError, match="UNSUPPORTED"):
        Group("Strings")(name, -3)(lambda client: None)
    assert name.encode() not in COMMANDS


@pytest.mark.parametrize("function", ["call", "pcall"])
def test_a_script_is_told_why_a_command_is_unsupported(function):
    local = Local()
    session = local.open()
    script = f"return redis.{function}(unpack(ARGV))"
    assert b"unsupported subcommand" in local.ask(session, "CLIENT PAUSE")
    for feature, names in UNSUPPORTED.items():
        for name in names.split():
            reply = local.ask(session, ["EVAL", script, 1, "k", name.lower(), "k"])
            assert f"'{name.lower()}': {feature} are not supported by dynacache".encode() in reply
    assert b"unsupported subcommand 'PAUSE' of CLIENT" in local.ask(
        session, ["EVAL", script, 1, "k", "CLIENT", "PAUSE"]
    )
    assert b"Unknown Redis command called from script" in local.ask(session, ["EVAL", script, 1, "k", "NONSENSE"])


def test_readonly_is_accepted_outside_the_cluster_port():
    """``valkey-cli --bigkeys`` begins with it."""
    local = Local()
    assert local.ask(local.open(), "READONLY", "SET k v", "READWRITE") == 3 * b"+OK\r\n"
