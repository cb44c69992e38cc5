"""`dynacache bench --replay TRACE`: a recorded request stream through a cached function, beside cashews on Redis.

One asyncio task makes one call for each line of the trace. The function costs nothing, so the time is the cache's
alone. Each cache starts empty and has room for every key. The caches take turns on consecutive parts of the trace.
"""

import asyncio
import contextlib
import importlib
import importlib.metadata
import operator
import queue
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from dynacache.bench.application import require
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import start_redis
from dynacache.bench.rounds import comparison, run_rounds
from dynacache.bench.running import using_build, worker
from dynacache.bench.systems import clusters
from dynacache.cli.output import Result
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.near import NearCache
from dynacache.harness.processes import ProcessGroup
from dynacache.harness.traces import read_trace

_TTL_S: Final = 3600
_BASELINE: Final = "cashews"


def measure_replay(options: BenchOptions) -> Result:
    """Run the benchmark. Raises ValueError without cashews."""
    assert options.replay is not None
    for module in ("cashews", "redis"):
        require("--replay", module)
    if not (keys := _keys(options.replay, options.requests)):
        raise ValueError(f"--replay: {options.replay} has no keys")
    parts = min(options.rounds or 10, len(keys))
    with clusters(options) as ours, ProcessGroup() as group, contextlib.ExitStack() as stack:
        started = partial(worker, _replaying, options.replay, len(keys), parts, "v" * options.value_size())
        sides = {}
        for name, (folder, cluster) in ours.items():
            with using_build(folder):
                sides[name] = stack.enter_context(started(_ours, cluster.addresses))
        for name, client_side in ((_BASELINE, False), ("cashews, client-side cache", True)):
            sides[name] = stack.enter_context(started(_cashews, start_redis(group, replicas=0).ports[0], client_side))
        found = run_rounds({f"{len(keys):,} calls of {len(set(keys)):,} keys": sides}, parts, operator.call)
    return comparison("replay", f"calls per second; cashews {importlib.metadata.version('cashews')}", found, _BASELINE)


def _keys(trace: Path, count: int) -> list[str]:
    return [key.decode("latin-1") for key in read_trace(trace, count or None)]


@contextlib.contextmanager
def _replaying(
    trace: Path, count: int, parts: int, body: str, opened: Callable[..., Any], *arguments: Any
) -> Iterator[Callable[[], float]]:
    """Yield a function that replays the next part, and returns its calls per second. The loop runs in between too."""
    keys = _keys(trace, count)
    turns, rates = threading.Semaphore(0), queue.SimpleQueue[float | Exception]()

    async def replay() -> None:
        async with opened(*arguments) as cached:

            @cached(ttl=_TTL_S)  # type: ignore[untyped-decorator]
            async def page(key: str) -> dict[str, str]:
                return {"key": key, "body": body}

            for number in range(parts):
                await asyncio.to_thread(turns.acquire)
                part, began_s = keys[count * number // parts : count * (number + 1) // parts], time.perf_counter()
                for key in part:
                    if (found := (await page(key))["key"]) != key:
                        raise ValueError(f"the cache returned the page of {found!r} for {key!r}")
                rates.put(len(part) / (time.perf_counter() - began_s))

    def run() -> None:
        try:
            asyncio.run(replay())
        except Exception as error:
            rates.put(error)

    def next_part() -> float:
        turns.release()
        if isinstance(rate := rates.get(), Exception):
            raise rate
        return rate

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
