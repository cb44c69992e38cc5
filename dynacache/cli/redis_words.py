"""Commands of Redis, with those that do the same here.

What: `counterpart` names the command for a word that is none here: ``hset`` is ``hash set``.

Invariant: every command named exists, and every word stands in the table of docs/collections.md.

Why not take the words themselves: their arguments are others, and a stop is counted there.
"""

from collections.abc import Mapping
from typing import Final

__all__ = ["COUNTERPARTS", "counterpart"]

COUNTERPARTS: Final[Mapping[str, str]] = {
    "bitcount": "bitmap count",
    "bitpos": "bitmap find",
    "dbsize": "namespaces list",
    "decr": "counter decrement",
    "decrby": "counter decrement",
    "del": "delete",
    "expire": "touch",
    "flushdb": "flush",
    "getbit": "bitmap get",
    "getdel": "delete --previous",
    "getrange": "range",
    "getset": "set --previous",
    "hdel": "hash remove",
    "hexists": "hash contains",
    "hget": "hash get",
    "hgetall": "hash get-all",
    "hincrby": "hash increment",
    "hincrbyfloat": "hash increment",
    "hkeys": "hash fields",
    "hlen": "hash size",
    "hmget": "hash get-many",
    "hset": "hash set",
    "hsetnx": "hash set-if-absent",
    "hvals": "hash values",
    "incr": "increment",
    "incrby": "increment",
    "info": "cluster status",
    "keys": "scan --pattern",
    "lindex": "list get",
    "linsert": "list insert-before",
    "llen": "list size",
    "lpop": "list pop-left",
    "lpos": "list position",
    "lpush": "list push-left",
    "lrange": "list range",
    "lrem": "list remove",
    "lset": "list set",
    "ltrim": "list trim",
    "multi": "atomic",
    "pfadd": "hyperloglog add",
    "pfcount": "hyperloglog count",
    "pfmerge": "hyperloglog merge",
    "rpop": "list pop-right",
    "rpush": "list push-right",
    "sadd": "set-of add",
    "scard": "set-of size",
    "sdiff": "set-of difference",
    "setbit": "bitmap set",
    "setex": "set --ttl",
    "setnx": "set --if-absent",
    "sinter": "set-of intersection",
    "sismember": "set-of contains",
    "smembers": "set-of members",
    "smismember": "set-of contains-many",
    "spop": "set-of pop",
    "srandmember": "set-of random",
    "srem": "set-of remove",
    "strlen": "length",
    "sunion": "set-of union",
    "type": "fetch",
    "zadd": "sorted-set add",
    "zcard": "sorted-set size",
    "zcount": "sorted-set count",
    "zincrby": "sorted-set increment",
    "zmscore": "sorted-set scores",
    "zpopmax": "sorted-set pop-max",
    "zpopmin": "sorted-set pop-min",
    "zrange": "sorted-set range",
    "zrangebylex": "sorted-set range-by-member",
    "zrangebyscore": "sorted-set range-by-score",
    "zrank": "sorted-set rank",
    "zrem": "sorted-set remove",
    "zremrangebyrank": "sorted-set remove-range",
    "zremrangebyscore": "sorted-set remove-by-score",
    "zrevrange": "sorted-set range --reverse",
    "zrevrank": "sorted-set rank --reverse",
    "zscore": "sorted-set score",
}


def counterpart(word: str) -> str | None:
    """The command that does what a command of Redis does, None for any other word."""
    return COUNTERPARTS.get(word.lower())
