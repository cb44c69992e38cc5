"""Random dynacache operations, each with the result that a real Redis gives for it.

Every adjustment of a Redis result in this file is an intended difference. The methods' docstrings give their results,
and docs/reference/redis.md lists the main differences.
"""

import random
from collections.abc import Callable

import attrs
import redis

from dynacache import Written
from dynacache.errors import InvalidRequest, WrongType

TTL_UNIT = 1000
"""Long TTLs are multiples of this, and are compared after rounding to it."""
SHORT_TTL = 0.02
VALUES = ["", "a", "tea", "7", "-3", "42", 0, 5, -8, 100, 5.5, -0.25]
MEMBERS = ["a", "b", "c", "d", "é", "10", "9", ""]
HANDLES = ["", "set_of", "hash", "sorted_set", "list", "bitmap", "hyperloglog"]
"""Client methods that return a handle. The empty name stands for plain values."""
READ_ALL = dict(zip(HANDLES, ["get", "members", "get_all", "range", "range", "count", "count"], strict=True))


@attrs.define
class Operation:
    method: str
    args: tuple
    options: dict
    in_redis: Callable
    handle: str = ""
    key: str = ""
    expected: object = None

    def call(self, target):
        """Call it on a client or a pipeline."""
        if self.handle:
            return getattr(getattr(target, self.handle)(self.key), self.method)(*self.args, **self.options)
        return getattr(target, self.method)(self.key, *self.args, **self.options)

    def agrees(self, result):
        if isinstance(result, Exception):
            return type(result) is self.expected
        if self.method == "ttl" and result:
            result = round(result / TTL_UNIT) * TTL_UNIT
        if self.method in ("fields", "values", "random", "pop_many"):
            return isinstance(self.expected, list) and sorted(as_text(list(result))) == sorted(self.expected)
        return as_text(result) == as_text(self.expected)

    def __str__(self):
        arguments = [*map(repr, self.args), *(f"{name}={value!r}" for name, value in self.options.items())]
        return f"{self.handle or 'cache'}.{self.method}({', '.join(arguments)}) -> {self.expected!r}"


def op(method, *args, **options):
    """An operation whose last positional argument does the same in Redis."""
    return Operation(method, args[:-1], options, args[-1])


def as_text(value):
    """Redis stores numbers as text, and returns 0 and 1 for false and true."""
    match value:
        case Written() | bool():
            return str(int(bool(value)))
        case int() | float():
            return str(value).removesuffix(".0")
        case list() | tuple():
            return [as_text(each) for each in value]
        case dict():
            return {name: as_text(each) for name, each in value.items()}
    return value


def present(names, values):
    return {name: value for name, value in zip(names, values, strict=True) if value is not None}


class Oracle:
    """Draws operations on a few keys, and runs each in Redis as it is drawn."""

    def __init__(self, server, seed):
        self.redis = server
        self.random = random.Random(seed)
        self.keys = {f"{seed}:{n}": handle for n, handle in enumerate([*HANDLES, "", ""])}
        """The handle that each key is mostly used with."""
        self.string_types = {}
        """For keys that hold a string in Redis: text, number, bitmap or hyperloglog."""
        self.history = []

    def draw(self, key):
        chance = self.random.random()
        if chance < 0.25:
            return self.run(key, "", self.random.choice(self.any_type(key)))
        handle = self.random.choice(HANDLES) if chance < 0.35 else self.keys[key]
        if chance > 0.8 and self.handle_of(key) != handle:
            return self.run(key, "", op("delete", lambda: self.redis.delete(key)))
        return self.run(key, handle, self.random.choice(getattr(self, handle or "plain")(key)))

    def expire_soon(self, key):
        return self.run(key, "", op("touch", SHORT_TTL, lambda: self.redis.pexpire(key, int(SHORT_TTL * 1000))))

    def inspect(self, key):
        """Operations that read the whole value and the TTL of a key."""
        handle = self.handle_of(key)
        operations = getattr(self, handle or "plain")(key)
        read = next(each for each in operations if each.method == READ_ALL[handle] and not each.args)
        return [self.run(key, handle, read), self.run(key, "", op("ttl", lambda: self.ttl(key)))]

    def handle_of(self, key):
        kind = self.redis.type(key)
        if kind == "string":
            return self.string_types[key] if self.string_types[key] in HANDLES else ""
        return {"none": self.keys[key], "set": "set_of", "zset": "sorted_set"}.get(kind, kind)

    def run(self, key, handle, operation):
        operation.key, operation.handle = key, handle
        try:
            if handle in ("bitmap", "hyperloglog"):
                self.require(key, handle)
                self.string_types[key] = handle
            operation.expected = operation.in_redis()
            if handle and operation.options.get("ttl"):
                self.redis.expire(key, operation.options["ttl"])
        except redis.ResponseError as error:
            if any(words in str(error) for words in ("WRONGTYPE", "not an integer", "not a float", "valid float")):
                operation.expected = WrongType
            elif str(error) in ("no such key", "index out of range"):
                operation.expected = InvalidRequest
            else:
                raise
        self.history.append(operation)
        return operation

    def require(self, key, *types):
        """Return Redis, unless the key holds another of the four types that are all strings there."""
        if self.redis.type(key) == "string" and self.string_types[key] not in types:
            raise redis.ResponseError("WRONGTYPE")
        return self.redis

    def ttl(self, key):
        seconds = self.redis.ttl(key)
        return {-1: None, -2: 0}.get(seconds, round(seconds / TTL_UNIT) * TTL_UNIT)

    def draw_ttl(self):
        return self.random.choice([None, None, self.random.randint(1, 9) * TTL_UNIT])

    def draw_members(self):
        return self.random.choices(MEMBERS, k=self.random.randint(1, 5))

    def draw_slice(self):
        """The start and stop of a Python slice, and the inclusive end that Redis takes."""
        start, end = self.random.randint(-4, 3), self.random.randint(-3, 6)
        return start, end + 1 or None, end

    def store(self, key, value, **options):
        result = self.redis.set(key, value, **options)
        if result or options.get("get"):
            self.string_types[key] = "text" if isinstance(value, str) else "number"
        return result

    def any_type(self, key):
        r, ttl = self.redis, self.random.randint(1, 9) * TTL_UNIT
        return [
            op("exists", lambda: r.exists(key)),
            op("delete", lambda: r.delete(key)),
            op("persist", lambda: r.persist(key) or r.exists(key)),
            *2 * [op("touch", ttl, lambda: r.expire(key, ttl)), op("ttl", lambda: self.ttl(key))],
        ]

    def plain(self, key):
        r, ttl, value, by = self.redis, self.draw_ttl(), self.random.choice(VALUES), self.random.randint(-5, 9)
        suffix, start, length = self.random.choice("x1"), self.random.randrange(3), self.random.randint(1, 4)

        def scalar():
            return self.require(key, "text", "number")

        def increment(ttl, on_create=False):
            before = scalar().get(key)
            total = r.incrbyfloat(key, by) if "." in (before or "") else r.incrby(key, by)
            self.string_types[key] = "number"
            if ttl and (before is None or not on_create):
                r.expire(key, ttl)
            return total

        def append():
            size = self.require(key, "text").append(key, suffix)
            self.string_types[key] = "text"
            return size

        def substring():
            return self.require(key, "text").getrange(key, start, start + length - 1)

        return [
            op("get", lambda: scalar().get(key)),
            op("set", value, lambda: self.store(key, value, ex=ttl), ttl=ttl),
            op("add", value, lambda: bool(self.store(key, value, ex=ttl, nx=True)), ttl=ttl),
            op("replace", value, lambda: bool(self.store(key, value, ex=ttl, xx=True)), ttl=ttl),
            op("get_and_set", value, lambda: scalar() and self.store(key, value, ex=ttl, get=True), ttl=ttl),
            op("get_and_delete", lambda: scalar().getdel(key)),
            *3 * [op("increment", by, lambda: increment(ttl), ttl=ttl)],
            op("increment", by, lambda: increment(TTL_UNIT, on_create=True), ttl=TTL_UNIT, ttl_on_create=True),
            op("append", suffix, append),
            op("length", lambda: self.require(key, "text").strlen(key)),
            op("range", start, start + length, substring, default=""),
        ]

    def set_of(self, key):
        r, some, everything = self.redis, self.draw_members(), len(MEMBERS)
        return [
            *4 * [op("add", *some, lambda: r.sadd(key, *some), ttl=self.draw_ttl())],
            *2 * [op("remove", *some, lambda: r.srem(key, *some))],
            op("contains", some[0], lambda: r.sismember(key, some[0])),
            op("contains_many", some, lambda: {each for each in some if r.sismember(key, each)}),
            op("members", lambda: set(r.smembers(key))),
            op("size", lambda: r.scard(key)),
            op("random", everything, lambda: list(r.srandmember(key, everything))),
            op("pop_many", everything, lambda: list(r.spop(key, everything))),
        ]

    def hash(self, key):
        r, some, ttl = self.redis, self.draw_members(), self.draw_ttl()
        values = {field: self.random.choice(VALUES) for field in some}
        field, value, by = some[0], values[some[0]], self.random.choice([1, -4, 0, 0.5])
        return [
            op("set", field, value, lambda: r.hset(key, field, value), ttl=ttl),
            *3 * [op("set_many", values, lambda: r.hset(key, mapping=values), ttl=ttl)],
            op("set_if_absent", field, value, lambda: r.hsetnx(key, field, value)),
            *3 * [op("increment", field, by, lambda: r.hincrbyfloat(key, field, by), ttl=ttl)],
            *2 * [op("remove", *some, lambda: r.hdel(key, *some))],
            op("get", field, lambda: r.hget(key, field)),
            op("get_many", some, lambda: present(some, r.hmget(key, some))),
            op("get_all", lambda: r.hgetall(key)),
            op("contains", field, lambda: r.hexists(key, field)),
            op("fields", lambda: r.hkeys(key)),
            op("values", lambda: r.hvals(key)),
            op("size", lambda: r.hlen(key)),
        ]

    def sorted_set(self, key):
        r, some, ttl, count = self.redis, self.draw_members(), self.draw_ttl(), self.random.randint(1, 3)
        scores = {member: self.random.randint(-4, 6) / 2 for member in some}
        member, score = some[0], scores[some[0]]
        start, stop, end = self.draw_slice()
        reverse, changed, above, below = (self.random.random() < 0.5 for _ in range(4))
        low, high, exclusive = self.random.randint(-3, 1), self.random.randint(0, 3), {"above": above, "below": below}
        bounds = "(" * above + str(low), "(" * below + str(high)
        conditions = [("only_new", "nx"), ("only_present", "xx"), ("only_higher", "gt"), ("only_lower", "lt")]
        name, flag = self.random.choice(conditions)
        ours, theirs = {name: True, "changed": changed}, {flag: True, "ch": changed}

        def page():
            return r.zrevrangebyscore(key, high, low, 1, count, withscores=True)

        return [
            op("add", member, score, lambda: r.zadd(key, {member: score}), ttl=ttl),
            *5 * [op("add_many", scores, lambda: r.zadd(key, scores), ttl=ttl)],
            *3 * [op("add_many", scores, lambda: r.zadd(key, scores, **theirs), **ours)],
            *2 * [op("increment", member, score, lambda: r.zincrby(key, score, member), ttl=ttl)],
            op("remove", *some, lambda: r.zrem(key, *some)),
            op("remove_range", start, stop, lambda: r.zremrangebyrank(key, start, end)),
            op("remove_by_score", low, high, lambda: r.zremrangebyscore(key, *bounds), **exclusive),
            op("pop_min", lambda: next(iter(r.zpopmin(key)), None)),
            op("pop_max", lambda: next(iter(r.zpopmax(key)), None)),
            op("pop_min_many", count, lambda: r.zpopmin(key, count)),
            op("pop_max_many", count, lambda: r.zpopmax(key, count)),
            op("score", member, lambda: r.zscore(key, member)),
            op("scores", some, lambda: present(some, r.zmscore(key, some))),
            op("rank", member, lambda: (r.zrevrank if reverse else r.zrank)(key, member), reverse=reverse),
            op("range", lambda: r.zrange(key, 0, -1, withscores=True)),
            op("range", start, stop, lambda: r.zrange(key, start, end, reverse, withscores=True), reverse=reverse),
            op("range_by_score", low, high, lambda: r.zrangebyscore(key, *bounds, withscores=True), **exclusive),
            op("range_by_score", low, high, page, reverse=True, offset=1, count=count),
            op("count", low, high, lambda: r.zcount(key, *bounds), **exclusive),
            op("size", lambda: r.zcard(key)),
        ]

    def list(self, key):
        r, some, ttl = self.redis, self.draw_members(), self.draw_ttl()
        value, pivot, index, count = some[0], some[-1], self.random.randint(-3, 3), self.random.randint(1, 3)
        start, stop, end = self.draw_slice()

        def insert(where):
            return max(0, r.linsert(key, where, pivot, value)) or None

        return [
            *3 * [op("push_left", *some, lambda: r.lpush(key, *some), ttl=ttl)],
            *3 * [op("push_right", *some, lambda: r.rpush(key, *some), ttl=ttl)],
            op("pop_left", lambda: r.lpop(key)),
            op("pop_right", lambda: r.rpop(key)),
            op("pop_left_many", count, lambda: r.lpop(key, count) or []),
            op("pop_right_many", count, lambda: r.rpop(key, count) or []),
            op("insert_before", pivot, value, lambda: insert("before")),
            op("insert_after", pivot, value, lambda: insert("after")),
            op("set", index, value, lambda: r.lset(key, index, value) and None),
            op("remove", value, index, lambda: r.lrem(key, index, value)),
            op("trim", start, stop, lambda: r.ltrim(key, start, end) and r.llen(key)),
            op("get", index, lambda: r.lindex(key, index)),
            op("position", value, lambda: r.lpos(key, value)),
            op("range", lambda: r.lrange(key, 0, -1)),
            op("range", start, stop, lambda: r.lrange(key, start, end)),
            op("size", lambda: r.llen(key)),
        ]

    def bitmap(self, key):
        r, offset, size = self.redis, self.random.choice([0, 1, 9, 4095, 4096, 70_000]), self.random.choice([1, 512])

        def clear():
            before = r.setbit(key, offset, 0)
            if not r.bitcount(key):
                r.delete(key)
            return before

        return [
            *3 * [op("set", offset, lambda: r.setbit(key, offset, 1), ttl=self.draw_ttl())],
            *2 * [op("set", offset, False, clear)],
            op("get", offset, lambda: r.getbit(key, offset)),
            op("count", lambda: r.bitcount(key)),
            op("count", 0, 8 * size, lambda: r.bitcount(key, 0, size - 1)),
            op("find", lambda: r.bitpos(key, 1) if r.exists(key) else None),
            op("find", False, lambda: r.bitpos(key, 0)),
        ]

    def hyperloglog(self, key):
        r, some = self.redis, self.draw_members()  # both estimates are exact for these few members
        return [op("add", *some, lambda: r.pfadd(key, *some), ttl=self.draw_ttl()), op("count", lambda: r.pfcount(key))]
