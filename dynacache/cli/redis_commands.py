"""The dynacache equivalents of Redis commands, suggested when a user types one.

They are not aliases, because the arguments differ: Redis ranges include their stop index, for example.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

EQUIVALENTS: Final[Mapping[str, str]] = {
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
    "info": "stats",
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
    "memory": "stats",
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

_STOP: Final = "STOP is excluded, so `0 -1` misses the last {}: leave both out for the whole {}."

DIFFERENCES: Final[Mapping[str, str]] = {
    "bitcount": "START and STOP count bits, and STOP is excluded: leave both out for the whole bitmap.",
    "bitpos": "START counts bits.",
    "getrange": _STOP.format("character", "string"),
    "info": "`dynacache cluster status` shows the nodes.",
    "lrange": _STOP.format("element", "list"),
    "lrem": "The value comes before the count.",
    "ltrim": "STOP is excluded, so `0 99` keeps 99 elements: leave STOP out to keep the end of the list.",
    "memory": "`dynacache scan --sizes` lists the largest keys.",
    "setex": "The order is `set KEY VALUE --ttl SECONDS`.",
    "zadd": "The member comes before its score.",
    "zincrby": "The member comes before the amount.",
    "zrange": _STOP.format("member", "set"),
    "zremrangebyrank": _STOP.format("member", "set"),
    "zrevrange": _STOP.format("member", "set"),
}
"""Where the arguments of Redis could be accepted with another meaning, or another command does part of the job."""

_SET_FLAGS: Final[Mapping[str, str]] = {"nx": "--if-absent", "xx": "--if-present", "get": "--previous"}
_TTL_UNITS: Final[Mapping[str, str]] = {"ex": "", "px": "ms"}
_NEEDS_DURATION: Final = ("exat", "pxat", "keepttl")
_ADDRESS_OPTION: Final = re.compile(r"(-p|--port|--host|-u)(?:=(.*)|(\d+))?")


def set_advice(words: Sequence[str]) -> str:
    """Return a sentence that translates the options of Redis's SET, or nothing if there are none."""
    options = []
    for word, following in zip(map(str.lower, words), [*words[1:], ""], strict=True):
        if word in _SET_FLAGS:
            options.append(_SET_FLAGS[word])
        elif word in _TTL_UNITS and following.isdigit():
            options.append(f"--ttl {following}{_TTL_UNITS[word]}")
        elif word in _TTL_UNITS or word in _NEEDS_DURATION:
            options.append("--ttl DURATION")
    return f". Use `{' '.join(options)}` instead" if options else ""


def option_advice(words: Sequence[str]) -> str:
    """Return a sentence if the first word is one of redis-cli's options for the address, or else nothing."""
    found = _ADDRESS_OPTION.fullmatch(words[0]) if words else None
    if found is None:
        return ""
    value = found[2] or found[3] or "".join(words[1:2])
    address = f"127.0.0.1:{value}" if value.isdigit() else "HOST:PORT"
    return f"there is no option {found[1]}. Use `--server {address}` instead"
