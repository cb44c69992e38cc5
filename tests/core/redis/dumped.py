"""A key of each type, for the tests of DUMP and RESTORE."""

from typing import NamedTuple


class Kind(NamedTuple):
    write: str | list[str]
    read: str


KINDS = {
    "string": Kind("SET key text", "GET key"),
    "empty string": Kind(["APPEND", "key", ""], "GET key"),
    "counter": Kind("INCRBY key 7", "GET key"),
    "hash": Kind("HSET key a 1 b two", "HMGET key a b other"),
    "hash of counters": Kind("HINCRBY key a 7", "HGETALL key"),
    "list": Kind("RPUSH key c a c b", "LRANGE key 0 -1"),
    "set": Kind("SADD key a 1", "SORT key ALPHA"),
    "sorted set": Kind("ZADD key 1.5 a -inf b 3 c", "ZRANGE key 0 -1 WITHSCORES"),
    "bitmap": Kind("SETBIT key 70000 1", "BITPOS key 1"),
    "hyperloglog": Kind("PFADD key a b c", "PFCOUNT key"),
}


def dump_of(local, session, key="key"):
    """The payload of a key on a `Local` node."""
    header, _, rest = local.ask(session, ["DUMP", key]).partition(b"\r\n")
    assert header == b"$%d" % (len(rest) - 2)
    return rest[:-2]
