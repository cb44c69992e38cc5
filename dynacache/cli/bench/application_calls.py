"""The calls of `dynacache bench --application`, for our client and for redis-py.

Calls go round many keys. Values have a TTL, and their size changes from one write of a key to the next.
"""

import itertools
import pickle
import random
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeVar

from dynacache.client.io.blocking.client import Client

PREFIX: Final = "user:"
SET_NEW: Final = "set of a new key"
SET_HUNDRED: Final = "set_many of 100"
DELETE: Final = "delete"
MIXED: Final = {"ten gets to a set": 10, "four gets to a set": 4}
CACHED_HIT: Final = "cached function, hit"
CACHED_MISS: Final = "cached function, miss"
CACHED_MIX: Final = "cached function, 90% hits"
WRITES_PER_NEW_KEY: Final = 10
"""One in so many increments and hash sets creates its key, as the windows of a rate limiter and new sessions do."""
TTL_S: Final = 900
_ZIPF_EXPONENT: Final = 1.4
_SKEWED_DRAWS: Final = 10_000
_SIZE_COUNT: Final = 37
"""A prime, so that the cycles of keys and sizes do not coincide."""
_FIELDS: Final = {f"f{number}": "x" * 20 for number in range(20)}

T = TypeVar("T")
CallsByName = dict[str, Callable[[], object]]


class Data:
    """Keys, and values of half to one and a half times a mean size. Half as many keys hold counters, and hashes."""

    def __init__(self, key_count: int, mean_bytes: int) -> None:
        self.keys = [f"{PREFIX}{number}" for number in range(key_count)]
        self.hashes = [f"{key}:fields" for key in self.keys[::2]]
        sizes = [mean_bytes // 2 + mean_bytes * step // (_SIZE_COUNT - 1) for step in range(_SIZE_COUNT)]
        self.next_value = itertools.cycle([b"v" * size for size in sizes]).__next__
        self.next_key = itertools.cycle(self.keys).__next__
        self.next_new_key = (f"{PREFIX}new:{number}" for number in itertools.count()).__next__
        self.next_hash = itertools.cycle(self.hashes).__next__
        self.next_counter = itertools.cycle([f"{key}:count" for key in self.keys[::2]]).__next__
        self.next_written_counter = self._with_new_keys(self.next_counter)
        self.next_written_hash = self._with_new_keys(self.next_hash)
        self.hundreds = [self.keys[first : first + 100] for first in range(0, key_count, 100)]
        self.next_hundred = itertools.cycle(self.hundreds).__next__
        self.next_five = itertools.cycle([self.keys[first : first + 5] for first in range(0, key_count, 5)]).__next__
        weights = [rank**-_ZIPF_EXPONENT for rank in range(1, key_count + 1)]
        self.next_skewed_key = itertools.cycle(random.Random(1).choices(self.keys, weights, k=_SKEWED_DRAWS)).__next__

    def _with_new_keys(self, next_existing: Callable[[], str]) -> Callable[[], str]:
        return _in_turn(*[next_existing] * (WRITES_PER_NEW_KEY - 1), self.next_new_key)

    def entries(self, keys: list[str]) -> dict[str, bytes]:
        """Return some keys with the next values."""
        return {key: self.next_value() for key in keys}

    def load(self, key: str) -> dict[str, object]:
        """The function to cache. It costs nothing, so the time is the cache's alone."""
        return {"key": key, "body": self.next_value()}


def our_calls(cache: Client, data: Data) -> CallsByName:
    """Write the data that the rows read, and return the call of each synchronous row."""
    for key in data.hashes:
        cache.hash(key).set_many(_FIELDS)
        cache.increment(data.next_counter())
    for _ in data.hundreds:
        cache.set_many(data.entries(data.next_hundred()), ttl=TTL_S)
    scores = cache.sorted_set(f"{PREFIX}scores")

    @cache.cached(ttl=TTL_S, ignore="data")
    def page(key: str) -> dict[str, object]:
        return data.load(key)

    calls: CallsByName = {
        "get": lambda: cache.get(data.next_key()),
        "get, skewed keys": lambda: cache.get(data.next_skewed_key()),
        "get, miss": lambda: cache.get(data.next_key() + ":absent"),
        "set": lambda: cache.set(data.next_key(), data.next_value(), ttl=TTL_S),
        SET_NEW: lambda: cache.set(data.next_new_key(), data.next_value(), ttl=TTL_S),
        "add": lambda: _expect_change(cache.add(data.next_new_key(), data.next_value(), ttl=TTL_S)),
        DELETE: lambda: _expect_change(cache.delete(data.next_key())),
        "get_many of 5": lambda: cache.get_many(data.next_five()),
        "set_many of 5": lambda: cache.set_many(data.entries(data.next_five()), ttl=TTL_S),
        "get_many of 100": lambda: cache.get_many(data.next_hundred()),
        SET_HUNDRED: lambda: cache.set_many(data.entries(data.next_hundred()), ttl=TTL_S),
        "increment": lambda: cache.increment(data.next_written_counter()),
        "hash set": lambda: cache.hash(data.next_written_hash()).set("f1", "y"),
        "hash get_all": lambda: cache.hash(data.next_hash()).get_all(),
        "sorted set increment": lambda: scores.increment(data.next_key(), 1),
    }
    return calls | _mixed_calls(calls) | _cached_calls(page, data)


def redis_calls(redis: Any, data: Data) -> CallsByName:
    """As ``our_calls``. Each write is followed by ``WAIT 1`` in the same round trip."""

    def waited(*words: object) -> object:
        return redis.pipeline(False).execute_command(*words).wait(1, 1000).execute()[0]

    def page(key: str) -> object:
        """As it is usually written by hand: with no lock, and without waiting for a replica."""
        if (found := redis.get(f"page:{key}")) is not None:
            return pickle.loads(found)
        result = data.load(key)
        redis.set(f"page:{key}", pickle.dumps(result), ex=TTL_S)
        return result

    def set_many(next_keys: Callable[[], list[str]]) -> object:
        pipeline = redis.pipeline(False)  # MSET takes no TTL
        for key, value in data.entries(next_keys()).items():
            pipeline.execute_command("SET", key, value, "EX", TTL_S)
        return pipeline.wait(1, 1000).execute()

    for key in data.hashes:
        redis.hset(key, mapping=_FIELDS)
        redis.incr(data.next_counter())
    for _ in data.hundreds:
        set_many(data.next_hundred)
    calls: CallsByName = {
        "get": lambda: redis.get(data.next_key()),
        "get, skewed keys": lambda: redis.get(data.next_skewed_key()),
        "get, miss": lambda: redis.get(data.next_key() + ":absent"),
        "set": lambda: waited("SET", data.next_key(), data.next_value(), "EX", TTL_S),
        SET_NEW: lambda: waited("SET", data.next_new_key(), data.next_value(), "EX", TTL_S),
        "add": lambda: _expect_change(waited("SET", data.next_new_key(), data.next_value(), "NX", "EX", TTL_S)),
        DELETE: lambda: _expect_change(waited("DEL", data.next_key())),
        "get_many of 5": lambda: redis.mget(data.next_five()),
        "set_many of 5": partial(set_many, data.next_five),
        "get_many of 100": lambda: redis.mget(data.next_hundred()),
        SET_HUNDRED: partial(set_many, data.next_hundred),
        "increment": lambda: waited("INCR", data.next_written_counter()),
        "hash set": lambda: waited("HSET", data.next_written_hash(), "f1", "y"),
        "hash get_all": lambda: redis.hgetall(data.next_hash()),
        "sorted set increment": lambda: waited("ZINCRBY", f"{PREFIX}scores", 1, data.next_key()),
    }
    return calls | _mixed_calls(calls) | _cached_calls(page, data)


def _expect_change(result: object) -> None:
    if not result:
        raise ValueError("an add or a delete changed nothing")


def _mixed_calls(calls: CallsByName) -> CallsByName:
    return {row: _in_turn(*[calls["get"]] * gets, calls["set"]) for row, gets in MIXED.items()}


def _cached_calls(function: Callable[[str], object], data: Data) -> CallsByName:
    return {
        CACHED_HIT: lambda: function(data.next_key()),
        CACHED_MISS: lambda: function(data.next_new_key()),
        CACHED_MIX: mostly_hits(function, data),
    }


def mostly_hits(function: Callable[[str], object], data: Data) -> Callable[[], object]:
    """Return a call of a cached function in which every tenth key is new."""
    next_key = _in_turn(*[data.next_key] * 9, data.next_new_key)
    return lambda: function(next_key())


def _in_turn(*calls: Callable[[], T]) -> Callable[[], T]:
    turns = itertools.cycle(calls)
    return lambda: next(turns)()
