"""Random Redis commands, valid and invalid, that stay clear of the documented differences.

A template's words are literals, ``<placeholders>`` and choices such as ``NX|XX``. What stands in ``[brackets]`` is left
out half of the time.
"""

import re

import attrs

from dynacache.core.redis.table import COMMANDS

_KEYS = {
    "string": ["s1", "s2", "{t}s", "\0s"],
    "counter": ["n1", "{t}n"],
    "hash": ["h1", "{t}h"],
    "list": ["l1", "l2", "{t}l"],
    "set": ["e1", "e2", "{t}e"],
    "zset": ["z1", "z2", "{t}z"],
}
_ANY_KEY = [key for keys in _KEYS.values() for key in keys]
_WORDS = {
    "key": _ANY_KEY,
    # Keys that only their own commands touch.
    "floats": ["f1", "f2"],
    "floathash": ["fh"],
    "lex": ["lex"],
    "bits": ["bitmap", "bitstring"],
    "bitsource": ["bitmap", "bitstring", "missing", "h1"],
    "sketch": ["p1", "p2"],
    "numbers": ["numbers"],
    "value": ["", "a", "b", "hello", "é", "a\r\nb", b"\xff\x00", "x" * 300, "7", "-12"],
    "suffix": ["a", "é", b"\xff", "tail"],
    "member": ["", "a", "b", "c", "ab", "é", "5", b"\xff"],
    "lexmember": ["a", "b", "c", "ab", b"a\xff", "é"],
    "lexbound": ["-", "+", "[a", "(a", "[b", "(c", b"[a\xff", b"(\xff", "[", "b"],
    "int": ["0", "1", "-1", "2", "7", "-30", "1000000"],
    "index": ["0", "1", "2", "5", "-1", "-2", "-4", "100", "-100", "9223372036854775807"],
    "small": ["0", "1", "2", "3"],
    "count": ["0", "1", "2", "10", "-1"],
    "float": ["0.5", "-1.25", "3", "1e3"],
    "score": ["0", "1", "2", "1.5", "-3.25", "1e3", "inf", "-inf"],
    "bound": ["-inf", "+inf", "0", "1", "(1", "1.5", "(2", "1000", "nan"],
    "offset": ["0", "1", "7", "8", "63", "100", "198"],
    "bitindex": ["0", "1", "3", "9", "24", "70", "-1", "-2", "-9", "-300"],
    "fieldtype": ["u1", "u8", "i5", "i16", "u63", "i64"],
    "pattern": ["*", "s*", "?1", "{t}*", "[a-h]*", "\\{*", "a*", "*b"],
}
SETUP = [
    "SETBIT bitmap 199 1",  # never cleared, so the bitmap keeps its length
    "SET bitstring foobar",
    "RPUSH numbers 3 1 2.5 -7 10",
    "MSET w3 1 w1 9 w10 5",
]
TEMPLATES = """
GET <string>; GET <key>; MGET <key> <key> [<key>]; STRLEN <string>; STRLEN <counter>; SETNX <string> <value>
SET <string> <value>; SET <key> <value>; SET <counter> <int>; SET <string> <value> [NX|XX] [GET] [EX <ttl>] [KEEPTTL]
SET <string> <value> PX|PXAT|EXAT -1|0; SET <string> <value> EXAT <at> [NX] [XX]
SETEX <string> <ttl> <value>; PSETEX <string> <ttl>000 <value>; GETSET <string> <value>; GETDEL <string>
GETEX <string> [EX <ttl>] [PERSIST]; GETEX <string> PXAT 1; MSET <string> <value> [<key> <value>]
MSETNX <string> <value> [<string> <value>]; APPEND <string> <suffix>; APPEND <counter> <suffix>
SETRANGE <string> <small> <suffix>; GETRANGE|SUBSTR <string> <index> <index>; GETRANGE <counter> <index> <index>
INCR|DECR <counter>; INCRBY|DECRBY <counter> <int>; INCR <string>; GET <counter>
INCRBYFLOAT <floats> <float>; SET <floats> 2.5|10|text; GET|DEL <floats>
DEL|UNLINK <key> [<key>]; EXISTS|TOUCH <key> <key>; TYPE <key>; KEYS <pattern>; DBSIZE
RENAME|RENAMENX <key> <key>; COPY <key> <key> [DB 1] [REPLACE]; MOVE <key> 0|1|16
EXPIRE <key> <ttl> [NX|XX|GT|LT] [XX]; PEXPIRE <key> <ttl>000; EXPIREAT <key> <at> [GT|LT]; PEXPIREAT <key> <at>000
EXPIRE <key> 0|-5 [LT]; PERSIST <key>; TTL|PTTL|EXPIRETIME|PEXPIRETIME <key>
HSET|HMSET <hash> <member> <value> [<member> <value>]; HSET <hash> <member> <int>; HSETNX <hash> <member> <value>
HGET|HEXISTS|HSTRLEN <hash> <member>; HMGET|HDEL <hash> <member> [<member>]; HGETALL|HKEYS|HVALS|HLEN <hash>
HINCRBY <hash> <member> <int>; HRANDFIELD <hash> 0|100 [WITHVALUES]; HSCAN <hash> 0 [MATCH <pattern>] COUNT 1000
HINCRBYFLOAT <floathash> a|b 0.5|-1.25|3; HSET <floathash> a|b 2.5|10|text; HGETALL <floathash>
LPUSH|RPUSH <list> <value> [<value> <value>]; LPUSH|RPUSH <list> a|b a|b; LPUSHX|RPUSHX <list> <value>
LPOP|RPOP <list> [<count>]; LLEN <list>; LRANGE <list> <index> <index>; LRANGE <list> 0 -1; LINDEX <list> <index>
LSET <list> <index> <value>; LINSERT <list> BEFORE|after a|b <value>; LREM <list> <count> a|b
LTRIM <list> 0|1|-3 <index>; LPOS <list> a|b [RANK <count>] [COUNT <count>] [MAXLEN <small>]
LMOVE <list> <list> LEFT|RIGHT left|right; RPOPLPUSH <list> <list>; LMPOP 2 <list> <list> LEFT|RIGHT [COUNT <count>]
BLPOP|BRPOP <list> <list> 0.01|-1; BLMOVE <list> <list> LEFT RIGHT 0.01; BRPOPLPUSH <list> <list> 0.01
BLMPOP 0.01 1 <list> RIGHT [COUNT 2]
SORT <numbers> [DESC] [LIMIT <count> <count>] [BY w*] [GET # GET w*] [STORE <list>]; SORT_RO <set> ALPHA [DESC]
SADD <set> <member> [<member> <member>]; SADD|SREM|SMISMEMBER <set> <member> [<member>]; SISMEMBER <set> <member>
SMEMBERS|SCARD <set>; SPOP|SRANDMEMBER <set> 0|100; SMOVE <set> <set> <member>; SUNION|SINTER|SDIFF <set> [<set>]
SUNIONSTORE|SINTERSTORE|SDIFFSTORE <set> <set> <set>; SINTERCARD 2 <set> <set> [LIMIT <count>]
SSCAN <set> 0 [MATCH <pattern>] COUNT 1000
ZADD <zset> <score> <member> [<score> <member>]; ZADD <zset> [NX|XX] [GT|LT] [CH] <score> <member> [<score> <member>]
ZADD <zset> [NX|XX|GT|LT] INCR <score> <member>; ZINCRBY <zset> <score> <member>; ZCARD <zset>
ZREM|ZMSCORE <zset> <member> [<member>]; ZSCORE|ZRANK|ZREVRANK <zset> <member>; ZCOUNT <zset> <bound> <bound>
ZRANGE <zset> <index> <index> [REV] [WITHSCORES]; ZREVRANGE <zset> <index> <index> [WITHSCORES]
ZRANGE <zset> <bound> <bound> BYSCORE [REV] [LIMIT <count> <count>] [WITHSCORES]; ZRANGE <zset> 0 -1 WITHSCORES
ZRANGEBYSCORE|ZREVRANGEBYSCORE <zset> <bound> <bound> [WITHSCORES] [LIMIT <count> <count>]
ZRANGESTORE <zset> <zset> <index> <index> [REV]; ZREMRANGEBYRANK <zset> <index> <index>
ZREMRANGEBYSCORE <zset> <bound> <bound>; ZPOPMIN|ZPOPMAX <zset> [<count>]; BZPOPMIN|BZPOPMAX <zset> <zset> 0.01
ZMPOP 2 <zset> <zset> MIN|MAX [COUNT <count>]; BZMPOP 0.01 1 <zset> MIN; ZRANDMEMBER <zset> 0|100 [WITHSCORES]
ZSCAN <zset> 0 [MATCH <pattern>] COUNT 1000; ZDIFF 2 <zset> <zset> [WITHSCORES]; ZDIFFSTORE <zset> 2 <zset> <set>
ZUNION|ZINTER 2 <zset> <zset> [WEIGHTS 2 0.5] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]
ZUNIONSTORE|ZINTERSTORE <zset> 2 <zset> <set> [WEIGHTS 1 3]; ZINTERCARD 2 <zset> <zset> [LIMIT <small>]
ZADD <lex> 0 <lexmember> 0 <lexmember>; ZLEXCOUNT|ZREMRANGEBYLEX <lex> <lexbound> <lexbound>
ZRANGEBYLEX|ZREVRANGEBYLEX <lex> <lexbound> <lexbound> [LIMIT <count> <count>]
ZRANGE <lex> <lexbound> <lexbound> BYLEX [REV]
SETBIT <bits> <offset> 0|1; GETBIT <bitsource> <offset>; BITCOUNT <bitsource> [<bitindex> <bitindex> [BIT|BYTE]]
BITPOS <bits> 0|1 [<bitindex> [<bitindex> [BIT|BYTE]]]; BITPOS missing 0|1; GETRANGE <bits> 0 -1; STRLEN|TYPE <bits>
GETRANGE <bits> <bitindex> <bitindex>
BITOP AND|OR|XOR|NOT bitresult <bitsource> [<bitsource>]; GET bitresult; BITFIELD_RO <bitsource> GET <fieldtype> #1
BITFIELD bitstring [OVERFLOW WRAP|SAT|FAIL] SET|INCRBY <fieldtype> <offset> <int> [GET <fieldtype> <offset>]
PFADD <sketch> <member> [<member>]; PFCOUNT <sketch> [<sketch>]
PING [<value>]; ECHO <value>; NOSUCHCOMMAND [a]; CLIENT SETNAME a|b; CLIENT GETNAME; PUBLISH news <value>; EXEC|DISCARD
SPUBLISH news <value>
"""
_STEPS = 89_819
"""A prime with a prime half, so that the powers of any number take long to repeat."""
_TEMPLATES = [template.strip() for template in re.split(r"[;\n]", TEMPLATES) if template.strip()]
_NOT_MUTATED = ("SPOP", "SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER", "PFADD", "MOVE", "COPY")
"""Mutated, these would answer at random or show a documented difference."""


@attrs.frozen
class Drawn:
    """A command. A mutated one has a word more or less than its template, or a wrong one."""

    words: list[bytes]
    is_mutated: bool = False

    @property
    def name(self):
        return self.words[0].upper().decode()


def keys_of(words):
    return COMMANDS[words[0].upper()].keys_in(words)


def tagged(words, tag):
    """The command with a hash tag before each word that is one of its keys."""
    keys = keys_of(words)
    return Drawn([words[0], *(tag + word if word in keys else word for word in words[1:])])


class Commands:
    """Generates random commands from the templates."""

    def __init__(self, random):
        self.random = random
        # No two TTLs are close, so that comparing them does not depend on when they were set.
        self._step = random.randrange(1, _STEPS)

    def draw(self):
        random, template = self.random, self.random.choice(_TEMPLATES)
        while "[" in template:
            template = re.sub(r"\[([^][]*)]", lambda found: found[1] * random.randrange(2), template)
        parts = [random.choice(part.split("|")) for part in template.split()]
        words = [self._word(part) for part in parts]
        if random.random() < 0.3:
            words[0] = words[0].lower()
        if random.random() < 0.9 or len(words) < 3 or parts[0] in _NOT_MUTATED:
            return Drawn(words)
        at = random.randrange(2, len(words))
        return Drawn(random.choice([words[:-1], [*words, b"junk"], [*words[:at], b"junk", *words[at + 1 :]]]), True)

    def transaction(self):
        """MULTI, some commands and its end. A third of them have keys with one hash tag."""
        random = self.random
        inside = [self.draw() for _ in range(random.randrange(5))]
        if random.random() < 0.3:
            writes = ["INCR {t}n", "SET {t}s a", "SETNX {t}s b", "RPUSH {t}l a", "HSET {t}h a b", "SPOP {t}e 100"]
            writes += ["ZADD {t}z 1 a", "DEL {t}e", "EXPIRE {t}l 99000000", "APPEND {t}n a", "GETSET {t}s c"]
            inside = [Drawn(write.encode().split()) for write in random.sample(writes, 3)]
        inside = [each for each in inside if each.name not in ("EXEC", "DISCARD")]
        return [Drawn([b"MULTI"]), *inside, Drawn([b"EXEC" if random.random() < 0.9 else b"DISCARD"])]

    def on_keys(self, tag):
        """A well-formed command on keys of one database, with ``tag`` before each of them."""
        while True:
            drawn = self.draw()
            row = COMMANDS.get(drawn.words[0].upper())
            is_elsewhere = drawn.name == "MOVE" or b"DB" in drawn.words or (tag and drawn.name == "SORT")
            if row is not None and row.has_keys and not drawn.is_mutated and not is_elsewhere:
                return tagged(drawn.words, tag)

    def _word(self, part):
        name, is_placeholder, ending = part[1:].partition(">")
        if not is_placeholder:
            word = part
        elif name in ("ttl", "at"):
            self._step = self._step * 7919 % _STEPS
            word = f"{self._step * 1000 + (4_000_000_000 if name == 'at' else 0)}{ending}"
        elif name in _KEYS:
            word = self.random.choice(_KEYS[name] if self.random.random() < 0.93 else _ANY_KEY)
        else:
            word = self.random.choice(_WORDS[name])
        return word if isinstance(word, bytes) else word.encode()
