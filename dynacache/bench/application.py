"""`dynacache bench --application`: what a Python program gets, one call at a time, beside redis-py.

dynacache runs three nodes at the default levels. Redis runs a primary with two replicas, and each write is followed by
``WAIT 1`` in the same round trip, so both have two copies when a write returns. Neither client caches anything.
"""

import asyncio
import importlib
import importlib.util
import itertools
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import RedisServers, start_redis
from dynacache.bench.report import Record, describe, table
from dynacache.bench.rounds import Calls, compare, measure_calls, median_of, ratio_of
from dynacache.cli.output import Result
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.harness.local_cluster import running_cluster

KEYS: Final = [f"user:{number}" for number in range(2000)]
_FIELDS: Final = {f"f{number}": "x" * 20 for number in range(20)}
_TASKS: Final = 50
_ASYNCIO: Final = f"asyncio get, {_TASKS} tasks"

TARGETS: Final = {
    "get": 1.0,
    "get, miss": 0.5,
    "set": 0.8,
    "get_many of 100": 0.5,
    "set_many of 100": 0.4,
    "increment": 0.7,
    "hash set": 0.5,
    "hash get_all": 0.6,
    "sorted set increment": 0.5,
    _ASYNCIO: 2.0,
}
"""The ratio to Redis that each row aims for."""

_Calls = dict[str, Callable[[], object]]
_Run = Callable[[float], tuple[int, float]]
"""Makes calls for some seconds, and returns their number and the seconds that they took."""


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
    """Run the benchmark. Raises ValueError without redis-py."""
    redis, value, rows = require("--application", "redis"), b"v" * options.value_size(), []
    with running_cluster(options.nodes, "1GiB") as cluster, cluster.connect() as cache:
        servers = start_redis(cluster.group)
        with redis.Redis("127.0.0.1", servers.ports[0]) as client:
            ours = _runs(our_calls(cache, value), partial(connect, cluster.addresses))
            asynchronous = require("--application", "redis.asyncio").Redis
            theirs = _runs(_redis_calls(client, value), partial(asynchronous, host="127.0.0.1", port=servers.ports[0]))
            for name in TARGETS:
                sides = {
                    "dynacache": partial(measure_calls, partial(ours[name], options.seconds or 0.3), cluster.children),
                    "redis": partial(measure_calls, partial(theirs[name], options.seconds or 0.3), servers.children),
                }
                rows.append(_row(name, *compare(name, sides, options.rounds or 7).values()))
    versions = redis_versions(servers)
    title = describe(versions | {"redis-py": redis.__version__})
    return Result({"application": rows, **versions}, tables=(table(title, rows),))


def require(flag: str, module: str) -> Any:
    """Import a module of the ``bench`` extra. Raises ValueError if it is missing."""
    try:
        return importlib.import_module(module)
    except ImportError as error:
        raise ValueError(f"{flag} needs the package {error.name}: pip install 'dynacache[bench]'") from error


def redis_versions(servers: RedisServers) -> Record:
    """Return the server's version, and whether redis-py has its fast parser."""
    return {"redis": servers.version, "hiredis": importlib.util.find_spec("hiredis") is not None}


def _runs(calls: _Calls, opened: Callable[[], Any]) -> dict[str, _Run]:
    runs: dict[str, _Run] = {name: partial(_repeat, call) for name, call in calls.items()}
    runs[_ASYNCIO] = lambda seconds: asyncio.run(_in_tasks(opened(), seconds))
    return runs


def _repeat(call: Callable[[], object], seconds: float) -> tuple[int, float]:
    count, began_s = 0, time.perf_counter()
    while (spent_s := time.perf_counter() - began_s) < seconds or not count:
        call()
        count += 1
    return count, spent_s


async def _in_tasks(opened: Any, seconds: float) -> tuple[int, float]:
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
        return sum(await asyncio.gather(*(work() for _ in range(_TASKS)))), time.perf_counter() - began_s


def _row(name: str, ours: list[Calls], theirs: list[Calls]) -> Record:
    return {
        "call": name,
        "calls_per_s": round(median_of(ours, "rate")),
        "redis_calls_per_s": round(median_of(theirs, "rate")),
        "ratio": round(ratio_of(ours, theirs).median, 2),
        "target": TARGETS[name],
        "client_cpu_us": round(median_of(ours, "client_cpu_us")),
        "server_cpu_us": round(median_of(ours, "server_cpu_us")),
    }
