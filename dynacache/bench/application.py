"""`dynacache bench --application`: what a Python program gets, one call at a time, beside redis-py.

dynacache runs three nodes at the default levels. Redis and Valkey run a primary with two replicas, and each write is
followed by ``WAIT 1`` in the same round trip, so all have two copies when a write returns.
"""

import asyncio
import contextlib
import importlib
import importlib.util
import itertools
import operator
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

from dynacache.bench.options import BenchOptions
from dynacache.bench.report import describe
from dynacache.bench.rounds import comparison, run_rounds
from dynacache.bench.running import using_build, worker
from dynacache.bench.systems import clusters, rivals
from dynacache.cli.output import Result
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.client.near import NearCache

KEYS: Final = [f"user:{number}" for number in range(2000)]
_FIELDS: Final = {f"f{number}": "x" * 20 for number in range(20)}
_TASKS: Final = 50
_ASYNCIO: Final = f"asyncio get, {_TASKS} tasks"

_NEAR: Final = "get, near-cache hit"
_COLLECTIONS: Final = ("hash set", "hash get_all", "sorted set increment")
CALLS: Final = ("get", "get, miss", "set", "get_many of 100", "set_many of 100", "increment", *_COLLECTIONS, _ASYNCIO)

_Calls = dict[str, Callable[[], object]]
_Rate = Callable[[str, float], float]
"""Makes the call of a row for some seconds, and returns the calls per second."""


def our_calls(cache: Client, value: bytes) -> _Calls:
    """Write the data that the rows read, and return the call of each synchronous row."""
    key, hundred = itertools.cycle(KEYS).__next__, dict.fromkeys(KEYS[:100], value)
    fields, scores = cache.hash("fields"), cache.sorted_set("scores")
    cache.set_many(dict.fromkeys(KEYS, value))
    fields.set_many(_FIELDS)
    return {
        "get": lambda: cache.get(key()),
        "get, miss": lambda: cache.get("no" + key()),
        "set": lambda: cache.set(key(), value, ttl=900),
        "get_many of 100": lambda: cache.get_many(KEYS[:100]),
        "set_many of 100": lambda: cache.set_many(hundred),
        "increment": lambda: cache.increment("count"),
        "hash set": lambda: fields.set("f1", "y"),
        "hash get_all": fields.get_all,
        "sorted set increment": lambda: scores.increment(key(), 1),
    }


def _redis_calls(redis: Any, value: bytes) -> _Calls:
    def waited(*words: object) -> object:
        return redis.pipeline(False).execute_command(*words).wait(1, 1000).execute()

    key, hundred = itertools.cycle(KEYS).__next__, dict.fromkeys(KEYS[:100], value)
    redis.mset(dict.fromkeys(KEYS, value))
    redis.hset("fields", mapping=_FIELDS)
    return {
        "get": lambda: redis.get(key()),
        "get, miss": lambda: redis.get("no" + key()),
        "set": lambda: waited("SET", key(), value, "EX", 900),
        "get_many of 100": lambda: redis.mget(KEYS[:100]),
        "set_many of 100": lambda: waited("MSET", *itertools.chain(*hundred.items())),
        "increment": lambda: waited("INCR", "count"),
        "hash set": lambda: waited("HSET", "fields", "f1", "y"),
        "hash get_all": lambda: redis.hgetall("fields"),
        "sorted set increment": lambda: waited("ZINCRBY", "scores", 1, key()),
    }


def measure_application(options: BenchOptions) -> Result:
    """Measure every call."""
    return _measure(options, "application", CALLS)


def measure_types(options: BenchOptions) -> Result:
    """Measure the calls on collections."""
    return _measure(options, "types", _COLLECTIONS)


def measure_near_cache(options: BenchOptions) -> Result:
    """Measure a hit in the near cache, beside a ``get`` from the other servers."""
    return _measure(options, "near_cache", (_NEAR,))


def _measure(options: BenchOptions, name: str, calls: Sequence[str]) -> Result:
    """Each system has its own client process, which uses the same build as the nodes. Raises ValueError."""
    redis, value = require(f"--{name.replace('_', '-')}", "redis"), b"v" * options.value_size()
    with clusters(options) as ours, rivals() as theirs, contextlib.ExitStack() as stack:
        clients = {}
        for system, (folder, cluster) in ours.items():
            with using_build(folder):
                clients[system] = stack.enter_context(worker(_our_client, cluster.addresses, value, _NEAR in calls))
        for system, servers in theirs.items():
            clients[system] = stack.enter_context(worker(_redis_client, servers.ports[0], value))
        for client in clients.values():
            client(calls[0], 0.0)  # waits until it has written its data
        seconds = options.seconds or 0.3
        cases = {call: {side: partial(each, call, seconds) for side, each in clients.items()} for call in calls}
        found = run_rounds(cases, options.rounds or 7, operator.call)
    versions = {system: servers.version for system, servers in theirs.items()}
    versions |= {"redis-py": redis.__version__, "hiredis": str(importlib.util.find_spec("hiredis") is not None)}
    return comparison(name, f"calls per second; {describe(versions)}", found)


def require(flag: str, module: str) -> Any:
    """Import a module of the ``bench`` extra. Raises ValueError if it is missing."""
    try:
        return importlib.import_module(module)
    except ImportError as error:
        raise ValueError(f"{flag} needs the package {error.name}: pip install 'dynacache[bench]'") from error


@contextlib.contextmanager
def _our_client(addresses: Sequence[str], value: bytes, is_near: bool) -> Iterator[_Rate]:
    with Client(addresses, near_cache=NearCache() if is_near else None) as cache:
        yield partial(_rate, our_calls(cache, value), partial(connect, addresses))


@contextlib.contextmanager
def _redis_client(port: int, value: bytes) -> Iterator[_Rate]:
    with importlib.import_module("redis").Redis("127.0.0.1", port) as client:
        asynchronous = partial(importlib.import_module("redis.asyncio").Redis, host="127.0.0.1", port=port)
        yield partial(_rate, _redis_calls(client, value), asynchronous)


def _rate(calls: _Calls, asynchronous: Callable[[], Any], name: str, seconds: float) -> float:
    if name == _ASYNCIO:
        return asyncio.run(_in_tasks(asynchronous(), seconds))
    call = calls["get" if name == _NEAR else name]
    for _ in KEYS if name == _NEAR else ():  # fills the near cache
        call()
    count, began_s = 0, time.perf_counter()
    while (spent_s := time.perf_counter() - began_s) < seconds or not count:
        call()
        count += 1
    return count / spent_s


async def _in_tasks(opened: Any, seconds: float) -> float:
    key = itertools.cycle(KEYS).__next__

    async def work() -> int:
        count = 0
        while time.perf_counter() - began_s < seconds or not count:
            await client.get(key())
            count += 1
        return count

    async with opened as client:
        await asyncio.gather(*(client.get(key()) for _ in range(_TASKS)))
        began_s = time.perf_counter()
        return sum(await asyncio.gather(*(work() for _ in range(_TASKS)))) / (time.perf_counter() - began_s)
