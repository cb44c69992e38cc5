"""What the rows work on: stored keys that are built once for each size, and arguments that differ in each call."""

import hashlib
import itertools
from random import Random
from typing import NamedTuple

from tests.measure.costs.servers import Connection


class Size(NamedTuple):
    members: int
    value_bytes: int
    keys: int
    """Of a command on many keys."""


SIZES = {
    "small": Size(10, 100, 10),
    "medium": Size(1_000, 10_000, 100),
    "large": Size(100_000, 1_000_000, 1_000),
    "huge": Size(150_000, 8_000_000, 10_000),
}
OTHER_DATABASE = 7
LENGTH_SCRIPT = "return redis.call('STRLEN', KEYS[1])"

_BATCH_COUNT = 1_000
_STRIDE = 7_919
"""A prime, so that successive calls visit members all over a collection."""
_serials = itertools.count()


class Inputs:
    """The inputs of one size on one system. Leaving the block removes them."""

    def __init__(self, servers, size):
        self.servers = servers
        self.size = size
        self._built = {}
        self._removals = []
        self._connections = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for connection in self._connections:
            connection.close()
        for commands in self._removals:
            self.servers.run(commands)

    def get(self, name, number):
        if name in _ARGUMENTS:
            return _ARGUMENTS[name](self.size, number)
        if name not in self._built:
            self._built[name] = _BUILT[name](self, self.size)
        return self._built[name]

    def key(self, kind, command=None, rows=(), batch_count=_BATCH_COUNT):
        """Return a new key, to which a command has added rows of words. Keys of one kind have the same owners."""
        key = f"{{{kind}}}{next(_serials)}"
        for batch in _batches(rows, batch_count):
            self.servers.run([[command, key, *itertools.chain(*batch)]])
        self._removals.append([["DEL", key]])
        return key

    def bits(self, kind, offsets):
        key = self.key(kind)
        for batch in _batches(offsets):
            self.servers.run([["SETBIT", key, offset, 1] for offset in batch])
        return key

    def keys(self, database, names, *options):
        for batch in _batches(names):
            self.servers.run([["SELECT", database], *(["SET", name, "v", *options] for name in batch), ["SELECT", 0]])
            self._removals.append([["SELECT", database], ["DEL", *batch], ["SELECT", 0]])

    def subscribe(self, command, names):
        self._connections.append(connection := Connection(self.servers.port))
        for batch in _batches(names):
            connection.run([[command, name] for name in batch])

    def python_value(self, kind, value):
        """Return a key that the Python client has written, or a plain string on Redis."""
        key = self.key(kind, "SET", [[value]])
        if self.servers.cache is not None:
            self.servers.cache.set(key, value)
        return key

    def script(self, text):
        self.servers.run([["SCRIPT", "LOAD", text]])
        return hashlib.sha1(text.encode()).hexdigest()

    def dump(self, name):
        (dumped,) = self.servers.run([["DUMP", self.get(name, 0)]])
        return dumped


def _batches(items, count=_BATCH_COUNT):
    remaining = iter(items)
    return iter(lambda: list(itertools.islice(remaining, count)), [])


def _name(index):
    return f"m{index:09}"


def _names(size, start=0):
    return [_name(start + index) for index in range(size.members)]


def _random_bytes(count):
    return Random(count).randbytes(count)


def _scattered_bits(size, seed):
    bits = 8 * size.value_bytes
    return [bits - 1, 70, *Random(seed).sample(range(bits), min(size.members, 2_000))]


def _keys(size, prefix="key"):
    return [f"{prefix}:{index}" for index in range(size.keys)]


def _with(names, value):
    return [word for name in names for word in (name, value)]


_ARGUMENTS = {
    "number": lambda size, number: number,
    "new": lambda size, number: f"new{number}",
    "other": lambda size, number: f"other{number}",
    "index": lambda size, number: number * _STRIDE % size.members,
    "member": lambda size, number: _name(number * _STRIDE % size.members),
    "ten": lambda size, number: [_name((number + each) * _STRIDE % size.members) for each in range(10)],
    "first": lambda size, number: _name(0),
    "last": lambda size, number: _name(size.members - 1),
    "middle": lambda size, number: size.members // 2,
    "bit": lambda size, number: number * _STRIDE % (8 * size.value_bytes),
    "seconds": lambda size, number: 10_000 + number,
    "milliseconds": lambda size, number: 1_000 * (10_000 + number),
    "date": lambda size, number: 4_000_000_000 + number,
    "date_ms": lambda size, number: 1_000 * (4_000_000_000 + number),
    "keys": lambda size, number: _keys(size),
    "key_count": lambda size, number: size.keys,
    "pairs": lambda size, number: _with(_keys(size), "v"),
    "new_keys": lambda size, number: _keys(size, f"new{number}"),
    "new_pairs": lambda size, number: _with(_keys(size, f"new{number}"), "v"),
    "tagged_keys": lambda size, number: _keys(size, "{tag}"),
    "tagged_pairs": lambda size, number: _with(_keys(size, "{tag}"), "v"),
    "scored": lambda size, number: list(itertools.chain(*enumerate(_keys(size)))),
    "database": lambda size, number: OTHER_DATABASE,
}

_BUILT = {
    "cache": lambda inputs, size: inputs.servers.cache,
    "request": lambda inputs, size: inputs.servers.request,
    "value": lambda inputs, size: _random_bytes(size.value_bytes),
    "script": lambda inputs, size: inputs.script(LENGTH_SCRIPT),
    # Strings
    "string": lambda inputs, size: inputs.key("string", "SET", [[_random_bytes(size.value_bytes)]]),
    "text": lambda inputs, size: inputs.python_value("text", "é" * (size.value_bytes // 2)),
    "counter": lambda inputs, size: inputs.key("counter", "INCRBY", [[size.members]]),
    "fraction": lambda inputs, size: inputs.key("fraction", "INCRBYFLOAT", [[0.5]]),
    "dumped_string": lambda inputs, size: inputs.dump("string"),
    # Bitmaps and HyperLogLogs
    "bitmap": lambda inputs, size: inputs.bits("bitmap", _scattered_bits(size, 1)),
    "bitmap2": lambda inputs, size: inputs.bits("bitmap2", _scattered_bits(size, 2)),
    "ones": lambda inputs, size: inputs.bits("ones", range(min(size.members, 20_000))),
    "sketch": lambda inputs, size: inputs.key("sketch", "PFADD", zip(_names(size))),
    "sketch2": lambda inputs, size: inputs.key("sketch2", "PFADD", zip(_names(size, size.members // 2))),
    # Other collections
    "hash_": lambda inputs, size: inputs.key("hash", "HSET", [(name, "value") for name in _names(size)]),
    "lopsided": lambda inputs, size: inputs.key("lopsided", "HSET", [("a", 1), ("z", inputs.get("value", 0))]),
    "dumped_hash": lambda inputs, size: inputs.dump("hash_"),
    "list_": lambda inputs, size: inputs.key("list", "RPUSH", zip(_names(size))),
    "repeats": lambda inputs, size: inputs.key("repeats", "RPUSH", [["same"]] * size.members),
    "jobs": lambda inputs, size: inputs.key("jobs", "RPUSH", [[bytes(5_000)]] * min(size.members, 1_000), 100),
    "set_": lambda inputs, size: inputs.key("set", "SADD", zip(_names(size))),
    "set2": lambda inputs, size: inputs.key("set2", "SADD", zip(_names(size, size.members // 2))),
    "urls": lambda inputs, size: inputs.key("urls", "SADD", [["/" * 500 + name] for name in _names(size)[:10_000]]),
    "few": lambda inputs, size: inputs.key("few", "SADD", zip(inputs.get("ten", 0))),
    "zset": lambda inputs, size: inputs.key("zset", "ZADD", enumerate(_names(size))),
    "ties": lambda inputs, size: inputs.key("ties", "ZADD", [(0, name) for name in _names(size)]),
    # What a command works beside
    "stored_keys": lambda inputs, size: inputs.keys(0, [*_keys(size), *_keys(size, "{tag}")]),
    "many_keys": lambda inputs, size: inputs.keys(0, _names(size), "EX", 3_600),
    "few_keys": lambda inputs, size: inputs.keys(OTHER_DATABASE, _keys(SIZES["small"])),
    "other_keys": lambda inputs, size: inputs.keys(OTHER_DATABASE, _names(size)),
    "own_keys": lambda inputs, size: inputs.keys(0, _keys(SIZES["small"])),
    "channels": lambda inputs, size: inputs.subscribe("SUBSCRIBE", _names(size)[:20_000]),
    "patterns": lambda inputs, size: inputs.subscribe("PSUBSCRIBE", [f"{name}*" for name in _names(size)[:500]]),
    "listeners": lambda inputs, size: [inputs.subscribe("SUBSCRIBE", ["crowd"]) for _ in range(size.keys // 5)],
}

INPUTS = {*_ARGUMENTS, *_BUILT}
"""The names that a row may use."""
