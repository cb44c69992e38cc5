"""`dynacache bench --application`: what a Python program gets, one call at a time, beside redis-py.

dynacache runs three nodes at the default levels. Redis runs a primary with two replicas, and each write is followed by
``WAIT 1`` in the same round trip, so both have two copies when a write returns. Neither client caches anything.
"""

import asyncio
import contextlib
import functools
import importlib
import importlib.util
import itertools
import statistics
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import start_redis
from dynacache.cli.output import Result, Table
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.harness.local_cluster import running_cluster
from dynacache.harness.processes import Child, ProcessGroup
from dynacache.harness.resources import cpu_seconds

__all__ = ["KEYS", "TARGETS", "measure_application", "our_calls"]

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


@attrs.frozen
class _Round:
    calls_per_s: float
    client_cpu_us: float
    server_cpu_us: float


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


def measure_application(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Run the benchmark. Raises StartFailed, or ValueError without redis-py."""
    if importlib.util.find_spec("redis") is None:
        raise ValueError("--application needs redis-py: pip install 'dynacache[bench]'")
    redis, redis_asyncio = importlib.import_module("redis"), importlib.import_module("redis.asyncio")
    value = b"v" * (512 if options.value_bytes is None else options.value_bytes)
    rows = []
    with ProcessGroup() as group, contextlib.ExitStack() as stack:
        servers = start_redis(group)
        cluster = stack.enter_context(running_cluster(options.nodes, "1GiB"))
        place = {"host": "127.0.0.1", "port": servers.ports[0]}
        ours = _runs(our_calls(stack.enter_context(cluster.connect()), value), lambda: connect(cluster.addresses))
        theirs = _runs(
            _redis_calls(stack.enter_context(redis.Redis(**place)), value), lambda: redis_asyncio.Redis(**place)
        )
        for name in TARGETS:
            log(f"measuring {name}")
            sides = (ours[name], cluster.children), (theirs[name], servers.children)
            rounds = [
                [_round(run, on, options.seconds or 0.3) for run, on in sides] for _ in range(options.rounds or 7)
            ]
            rows.append(_row(name, rounds))
    has_hiredis = importlib.util.find_spec("hiredis") is not None
    title = f"Redis {servers.version}, redis-py {redis.__version__} {'with' if has_hiredis else 'without'} hiredis"
    columns = ("call", "calls/s", "Redis calls/s", "ratio", "target", "client CPU µs", "nodes' CPU µs")
    table = Table(title, columns, tuple(tuple(map(str, row.values())) for row in rows))
    return Result({"application": rows, "redis": servers.version, "hiredis": has_hiredis}, tables=(table,))


def _runs(calls: _Calls, opened: Callable[[], Any]) -> dict[str, _Run]:
    runs: dict[str, _Run] = {name: functools.partial(_repeat, call) for name, call in calls.items()}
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


def _round(run: _Run, servers: Sequence[Child], seconds: float) -> _Round:
    def used_s() -> tuple[float, float]:
        return time.process_time(), sum(cpu_seconds(server.pid) or 0.0 for server in servers)

    before = used_s()
    count, spent_s = run(seconds)
    client_us, server_us = ((end - start) * 1e6 / count for start, end in zip(before, used_s(), strict=True))
    return _Round(count / spent_s, client_us, server_us)


def _row(name: str, rounds: list[list[_Round]]) -> dict[str, object]:
    """Return medians. Each ratio is of two rounds that were adjacent in time."""
    median = statistics.median
    return {
        "call": name,
        "calls_per_s": round(median(ours.calls_per_s for ours, _ in rounds)),
        "redis_calls_per_s": round(median(theirs.calls_per_s for _, theirs in rounds)),
        "ratio": round(median(ours.calls_per_s / theirs.calls_per_s for ours, theirs in rounds), 2),
        "target": TARGETS[name],
        "client_cpu_us": round(median(ours.client_cpu_us for ours, _ in rounds)),
        "server_cpu_us": round(median(ours.server_cpu_us for ours, _ in rounds)),
    }
