"""`dynacache bench --replay TRACE`: a recorded request stream through a cached function, beside cashews on Redis.

One caller makes one call for each line of the trace. The function costs nothing, so the time is the cache's
alone. Each cache starts empty and has room for every key. The caches take turns on consecutive parts of the trace.
"""

import asyncio
import contextlib
import importlib
import importlib.metadata
import queue
import statistics
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from dynacache.bench.application import require
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import start_redis
from dynacache.bench.report import Record, describe, table
from dynacache.bench.rounds import OURS, compare
from dynacache.bench.running import worker
from dynacache.bench.systems import our_cluster
from dynacache.cli.output import Result
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.client.near import NearCache
from dynacache.harness.processes import Child, ProcessGroup
from dynacache.harness.resources import cpu_seconds
from dynacache.harness.traces import read_trace

_TTL_S: Final = 3600
_BASELINE: Final = "cashews"
_PARTS: Final = 10


def measure_replay(options: BenchOptions) -> Result:
    """Run the benchmark. Raises ValueError without cashews."""
    rounds = [run_replay(options) for _ in range(options.rounds or 1)]
    case, sides, redis = rounds[0]
    medians = {}
    for side in sides:
        totals = [_total(found[side]) for _, found, _ in rounds]
        name = f"{side}, asyncio" if side == OURS else side
        medians[name] = {figure: statistics.median(one[figure] for one in totals) for figure in totals[0]}
    rows = [
        {"cache": name, "ratio": round(figures["calls_per_s"] / medians[_BASELINE]["calls_per_s"], 2)}
        | {figure: round(value) for figure, value in figures.items()}
        for name, figures in sorted(medians.items())
    ]
    settings = {"nodes": options.nodes, "cashews": importlib.metadata.version("cashews"), "redis": redis}
    return Result({"replay": rows, **settings}, tables=(table(f"{case}; {describe(settings)}", rows),))


def run_replay(options: BenchOptions) -> tuple[str, dict[str, list[Record]], str]:
    """Replay the trace once. Return its description, what each part took on each side, and the version of Redis."""
    assert options.replay is not None
    for module in ("cashews", "redis"):
        require("--replay", module)
    if not (keys := _keys(options.replay, options.requests)):
        raise ValueError(f"--replay: {options.replay} has no keys")
    parts = min(_PARTS, len(keys))
    case = f"{len(keys):,} calls of {len(set(keys)):,} keys"
    replaying = partial(worker, _replaying, options.replay, len(keys), parts, "v" * options.value_size())
    sides = {}
    with our_cluster(options) as cluster, ProcessGroup() as group, contextlib.ExitStack() as stack:

        def add(name: str, servers: Sequence[Child], *opening: Any) -> None:
            sides[name] = stack.enter_context(replaying([server.pid for server in servers], *opening))

        add(OURS, cluster.children, _ours, cluster.addresses)
        add(f"{OURS}, synchronous", cluster.children, _ours_synchronous, cluster.addresses)
        for name, client_side in ((_BASELINE, False), ("cashews, client-side cache", True)):
            redis = start_redis(group, replicas=0)
            add(name, redis.children, _cashews, redis.ports[0], client_side)
        return case, compare(case, sides, parts), redis.version


def _total(parts: Sequence[Record]) -> dict[str, float]:
    total = {name: sum(part[name] for part in parts) for name in parts[0]}
    costs = {name: total[name] / total["calls"] for name in ("client_cpu_us", "server_cpu_us")}
    return {"calls_per_s": total["calls"] / total["seconds"], "loads": total["loads"], **costs}


def _keys(trace: Path, count: int) -> list[str]:
    return [key.decode("latin-1") for key in read_trace(trace, count or None)]


@contextlib.contextmanager
def _replaying(
    trace: Path, count: int, parts: int, body: str, pids: Sequence[int], opened: Callable[..., Any], *arguments: Any
) -> Iterator[Callable[[], Record]]:
    """Yield a function that replays the next part, and returns what that took. The loop runs in between too."""
    keys = _keys(trace, count)
    loads = 0
    is_async = opened is not _ours_synchronous
    turns = threading.Semaphore(0)
    results = queue.SimpleQueue[Record | Exception]()

    def page(key: str) -> dict[str, str]:
        nonlocal loads
        loads += 1
        return {"key": key, "body": body}

    async def async_page(key: str) -> dict[str, str]:
        return page(key)

    def used() -> Record:
        cpu = {
            "client_cpu_us": 1e6 * time.process_time(),
            "server_cpu_us": 1e6 * sum(cpu_seconds(pid) or 0 for pid in pids),
        }
        return {"seconds": time.perf_counter(), "loads": loads, **cpu}

    async def replay() -> None:
        async with opened(*arguments) as cached:
            call = cached(ttl=_TTL_S)(async_page if is_async else page)
            for number in range(parts):
                await asyncio.to_thread(turns.acquire)
                part = keys[count * number // parts : count * (number + 1) // parts]
                before = used()
                for key in part:
                    if (found := (await call(key) if is_async else call(key))["key"]) != key:
                        raise ValueError(f"the cache returned the page of {found!r} for {key!r}")
                results.put({"calls": len(part)} | {name: now - before[name] for name, now in used().items()})

    def run() -> None:
        try:
            asyncio.run(replay())
        except Exception as error:
            results.put(error)

    def next_part() -> Record:
        turns.release()
        if isinstance(result := results.get(), Exception):
            raise result
        return result

    threading.Thread(target=run, daemon=True).start()
    try:
        yield next_part
    finally:
        turns.release(parts)  # Python waits for the thread of `to_thread` at exit


@contextlib.asynccontextmanager
async def _ours(addresses: Sequence[str]) -> AsyncIterator[Any]:
    async with connect(addresses, near_cache=NearCache()) as cache:
        yield cache.cached


@contextlib.asynccontextmanager
async def _ours_synchronous(addresses: Sequence[str]) -> AsyncIterator[Any]:
    with Client(addresses, near_cache=NearCache(), namespace="synchronous") as cache:
        yield cache.cached


@contextlib.asynccontextmanager
async def _cashews(port: int, client_side: bool) -> AsyncIterator[Any]:
    cache = importlib.import_module("cashews").Cache()
    local = importlib.import_module("cashews.backends.memory").Memory(size=NearCache().max_entries)
    options = {"client_side": True, "local_cache": local} if client_side else {}
    cache.setup(f"redis://127.0.0.1:{port}", suppress=False, **options)
    await cache.init()
    try:
        yield cache
    finally:
        await cache.close()
