"""`dynacache bench --application`: what a Python program gets, one call at a time, beside redis-py.

dynacache runs three nodes at the default levels. Redis and Valkey run a primary with two replicas, and each write is
followed by ``WAIT 1`` in the same round trip, so all have two copies when a write returns.
"""

import asyncio
import contextlib
import importlib
import importlib.util
import math
import operator
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

from dynacache.cli.bench.application_calls import (
    CACHED_HIT,
    CACHED_MISS,
    CACHED_MIX,
    DELETE,
    SET_HUNDRED,
    SET_NEW,
    CallsByName,
    Data,
    our_calls,
    redis_calls,
)
from dynacache.cli.bench.application_libraries import LIBRARIES, LIBRARY_ROWS, Library, Prepare
from dynacache.cli.bench.application_servers import Servers, plain_servers, secured_full_servers
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.redis_servers import RedisServers
from dynacache.cli.bench.report import Record, describe, log, table
from dynacache.cli.bench.rounds import OURS, REDIS, Calls, measure_calls, median_of, run_rounds
from dynacache.cli.bench.running import worker
from dynacache.cli.output import Result
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.client.near import NearCache

_TASKS: Final = {"asyncio get, 1 task": 1, "asyncio get, 50 tasks": 50}
_NEAR: Final = "get, near-cache hit"
_SECURED: Final = {"get; token, TLS, full cache": "get", "set of a new key; token, TLS, full cache": SET_NEW}
"""The call that each row makes on secured servers."""

TARGETS: Final = {
    "get": 1.25,
    "get, skewed keys": 1.2,
    "get, miss": 1.2,
    "set": 0.65,
    "add": None,
    DELETE: 0.4,
    "get_many of 5": 0.6,
    "set_many of 5": 0.5,
    "get_many of 100": 0.8,
    SET_HUNDRED: 0.4,
    "increment": 0.6,
    "hash set": 0.5,
    "hash get_all": 0.6,
    "sorted set increment": 0.5,
    "ten gets to a set": 0.8,
    "four gets to a set": 0.68,
    CACHED_HIT: 0.9,
    CACHED_MISS: 0.35,
    CACHED_MIX: 0.6,
    "asyncio get, 1 task": 1.2,
    "asyncio get, 50 tasks": 3.0,
    "get; token, TLS, full cache": 1.1,
    "set of a new key; token, TLS, full cache": 0.65,
}
"""The rows beside redis-py, and the ratio to Redis that each aims for, if any. Only JSON output has these ratios."""
_AGAINST: Final = {
    **dict.fromkeys((CACHED_HIT, CACHED_MISS, CACHED_MIX), "bare GET and SET"),
    **{row: library.title for row, library in LIBRARY_ROWS.items()},
}
"""How Redis is used in the rows that are more than a call of redis-py."""

_Run = Callable[[str, float], Calls]
"""Makes the call of a row for some seconds."""
_Open = Callable[[BenchOptions, Mapping[str, Any], Sequence[int]], contextlib.AbstractContextManager[_Run]]
"""Opens a client, from its arguments and the ids of its servers' processes."""
_Rounds = dict[str, dict[str, list[Calls]]]
"""By row and system."""


def measure_application(options: BenchOptions) -> Result:
    """Run the benchmark. Raises ValueError without redis-py."""
    found, versions = run_calls(options)
    rows = [
        _row(name, sides[OURS], sides[REDIS])
        | {f"{side}_calls_per_s": round(median_of(sides[side], "rate")) for side in sides.keys() - {OURS, REDIS}}
        for name, sides in found.items()
    ]
    title = describe(versions | {"redis-py": importlib.import_module("redis").__version__})
    shown = [{name: value for name, value in row.items() if name != "target"} for row in rows]
    return Result({"application": rows, **versions}, tables=(table(title, shown),))


def run_calls(options: BenchOptions, *, with_near_cache: bool = False) -> tuple[_Rounds, Record]:
    """Return the rounds and the versions."""
    require("--application", "redis")
    with plain_servers(options) as systems:
        found = run_rows(options, systems, [row for row in TARGETS if row not in _SECURED])
        for library in filter(_is_installed, LIBRARIES):
            ours, theirs = partial(_library_client, library.ours), partial(_library_client, library.theirs)
            found |= _take_turns(options, systems, library.rows, ours, theirs)
        if with_near_cache:
            found |= run_rows(options, systems, [_NEAR])
    with secured_full_servers(options) as systems:
        found |= run_rows(options, systems, list(_SECURED))
    versions = {name: servers.version for name, servers in systems.items() if name != OURS}
    return found, versions | redis_versions(systems[REDIS])


def run_rows(options: BenchOptions, systems: Mapping[str, Servers], rows: Sequence[str]) -> _Rounds:
    """Return the rounds of some rows that need no library but redis-py."""
    return _take_turns(options, systems, rows, partial(_our_client, is_near=_NEAR in rows), _redis_client)


def _take_turns(
    options: BenchOptions, systems: Mapping[str, Servers], rows: Sequence[str], ours: _Open, theirs: _Open
) -> _Rounds:
    """Each system has a client process of its own."""
    seconds = options.seconds or 0.3
    with contextlib.ExitStack() as stack:
        clients = {}
        for name, servers in systems.items():
            opened = ours if name.startswith(OURS) else theirs
            pids = [child.pid for child in servers.children]
            clients[name] = stack.enter_context(worker(opened, options, servers.client_arguments, pids))
        for client in clients.values():
            client(rows[0], 0.0)  # waits until it has written its data
        cases = {row: {side: partial(each, row, seconds) for side, each in clients.items()} for row in rows}
        return run_rounds(cases, options.rounds or 7, operator.call)


def redis_versions(servers: RedisServers | Servers) -> Record:
    """Return the server's version, and whether redis-py has its fast parser."""
    return {"redis": servers.version, "hiredis": importlib.util.find_spec("hiredis") is not None}


def require(flag: str, module: str) -> Any:
    """Import a module of the ``bench`` extra. Raises ValueError if it is missing."""
    try:
        return importlib.import_module(module)
    except ImportError as error:
        raise ValueError(f"{flag} needs the package {error.name}: pip install 'dynacache[bench]'") from error


def _is_installed(library: Library) -> bool:
    try:
        require(f"the comparison with {library.title}", library.package)
    except ValueError as error:
        log(f"skipping rows: {error}")
        return False
    return True


@contextlib.contextmanager
def _library_client(
    prepare: Prepare, options: BenchOptions, arguments: Mapping[str, Any], pids: Sequence[int]
) -> Iterator[_Run]:
    with contextlib.ExitStack() as stack:
        calls = prepare(arguments, _data_for(options), stack)
        yield lambda row, seconds: measure_calls(partial(_repeat, calls[row], seconds), pids)


@contextlib.contextmanager
def _our_client(
    options: BenchOptions, arguments: Mapping[str, Any], pids: Sequence[int], *, is_near: bool
) -> Iterator[_Run]:
    data = _data_for(options)
    with Client(**arguments, near_cache=NearCache() if is_near else None) as cache:
        yield partial(_run, pids, data, our_calls(cache, data), partial(connect, **arguments))


@contextlib.contextmanager
def _redis_client(options: BenchOptions, arguments: Mapping[str, Any], pids: Sequence[int]) -> Iterator[_Run]:
    data = _data_for(options)
    with importlib.import_module("redis").Redis(**arguments) as client:
        asynchronous = partial(importlib.import_module("redis.asyncio").Redis, **arguments)
        yield partial(_run, pids, data, redis_calls(client, data), asynchronous)


def _data_for(options: BenchOptions) -> Data:
    return Data(options.keys or 2000, options.value_size())


def _run(
    pids: Sequence[int], data: Data, calls: CallsByName, asynchronous: Callable[[], Any], row: str, seconds: float
) -> Calls:
    if row in _TASKS:
        return measure_calls(lambda: asyncio.run(_in_tasks(asynchronous(), data, _TASKS[row], seconds)), pids)
    if row == DELETE:
        deletes = measure_calls(partial(_repeat, calls[row], seconds, calls_limit=len(data.keys)), pids)
        for _ in data.hundreds:  # restores the keys
            calls[SET_HUNDRED]()
        return deletes
    if row in (CACHED_HIT, CACHED_MIX):
        for _ in data.keys:  # stores the results in the first round
            calls[CACHED_HIT]()
    if row == _NEAR:
        row = "get"
        for _ in data.keys:  # fills the near cache
            calls[row]()
    return measure_calls(partial(_repeat, calls[_SECURED.get(row, row)], seconds), pids)


def _repeat(call: Callable[[], object], seconds: float, calls_limit: float = math.inf) -> tuple[int, float]:
    count = 0
    began_s = time.perf_counter()
    while True:
        call()
        count += 1
        spent_s = time.perf_counter() - began_s
        if spent_s >= seconds or count >= calls_limit:
            return count, spent_s


async def _in_tasks(opened: Any, data: Data, tasks: int, seconds: float) -> tuple[int, float]:
    key = data.next_key

    async def work() -> int:
        count = 0
        while time.perf_counter() - began_s < seconds or not count:
            await client.get(key())
            count += 1
        return count

    async with opened as client:
        await asyncio.gather(*(client.get(key()) for _ in range(max(_TASKS.values()))))  # opens the connections
        began_s = time.perf_counter()
        return sum(await asyncio.gather(*(work() for _ in range(tasks)))), time.perf_counter() - began_s


def _row(name: str, ours: list[Calls], theirs: list[Calls]) -> Record:
    return {
        "call": name,
        "against": _AGAINST.get(name, "redis-py"),
        "calls_per_s": round(median_of(ours, "rate")),
        "redis_calls_per_s": round(median_of(theirs, "rate")),
        "ratio": round(median_of(ours, "rate") / median_of(theirs, "rate"), 2),
        "target": TARGETS.get(name),
        "client_cpu_us": round(median_of(ours, "client_cpu_us")),
        "server_cpu_us": round(median_of(ours, "server_cpu_us")),
    }
