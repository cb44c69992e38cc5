"""`dynacache bench --replay TRACE`: a recorded request stream through a cached function, beside cashews on Redis.

One caller makes one call for each line of the trace. The function costs nothing, so the time is the cache's alone. Each
round starts with an empty cache that has room for every key.
"""

import asyncio
import importlib
import importlib.metadata
import statistics
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import attrs

from dynacache.bench.application import require
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import ask, start_redis
from dynacache.bench.report import describe, table
from dynacache.bench.rounds import compare, measure_calls
from dynacache.cli.output import Result
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.client.near import NearCache
from dynacache.harness.local_cluster import running_cluster
from dynacache.harness.processes import Child
from dynacache.harness.traces import read_trace

_TTL_S: Final = 3600
_BASELINE: Final = "cashews"


@attrs.define
class _Pages:
    """The function behind the cache, and the replay of one round."""

    keys: Sequence[str]
    body: str
    loads: int = 0

    def render(self, key: str) -> dict[str, str]:
        self.loads += 1
        return {"key": key, "body": self.body}

    def replay(self, decorator: Callable[[Any], Any]) -> float:
        @decorator
        def page(key: str) -> dict[str, str]:
            return self.render(key)

        began_s = time.perf_counter()
        for key in self.keys:
            _check(page(key), key)
        return time.perf_counter() - began_s

    async def replay_async(self, decorator: Callable[[Any], Any]) -> float:
        @decorator
        async def page(key: str) -> dict[str, str]:
            return self.render(key)

        began_s = time.perf_counter()
        for key in self.keys:
            _check(await page(key), key)
        return time.perf_counter() - began_s


def _check(page: dict[str, str], key: str) -> None:
    if page["key"] != key:
        raise ValueError(f"the cache returned the page of {page['key']!r} for {key!r}")


def _ours(addresses: Sequence[str], pages: _Pages) -> float:
    with Client(addresses, near_cache=NearCache(), namespace=f"replay{time.time_ns()}") as cache:
        return pages.replay(cache.cached(ttl=_TTL_S))


def _ours_async(addresses: Sequence[str], pages: _Pages) -> float:
    async def main() -> float:
        async with connect(addresses, near_cache=NearCache(), namespace=f"replay{time.time_ns()}") as cache:
            return await pages.replay_async(cache.cached(ttl=_TTL_S))

    return asyncio.run(main())


def _cashews(port: int, client_side: bool, pages: _Pages) -> float:
    async def main() -> float:
        cache = importlib.import_module("cashews").Cache()
        local = importlib.import_module("cashews.backends.memory").Memory(size=NearCache().max_entries)
        options = {"client_side": True, "local_cache": local} if client_side else {}
        cache.setup(f"redis://127.0.0.1:{port}", suppress=False, **options)
        await cache.init()
        try:
            return await pages.replay_async(cache(ttl=_TTL_S))
        finally:
            await cache.close()

    ask(port, "FLUSHALL")
    return asyncio.run(main())


def measure_replay(options: BenchOptions) -> Result:
    """Run the benchmark. Raises ValueError without cashews."""
    assert options.replay is not None
    for module in ("cashews", "redis"):
        require("--replay", module)
    keys = [key.decode("latin-1") for key in read_trace(options.replay, options.requests or None)]

    def run(replay: Callable[[_Pages], float], servers: Sequence[Child]) -> dict[str, float]:
        pages = _Pages(keys, "v" * options.value_size())
        figures = attrs.asdict(measure_calls(lambda: (len(keys), replay(pages)), servers))
        return {"calls_per_s": figures.pop("rate"), "loads": pages.loads, **figures}

    with running_cluster(options.nodes, "1GiB") as cluster:
        redis = start_redis(cluster.group, replicas=0)
        sides = {
            "dynacache, asyncio": partial(run, partial(_ours_async, cluster.addresses), cluster.children),
            _BASELINE: partial(run, partial(_cashews, redis.ports[0], False), redis.children),
            "dynacache, synchronous": partial(run, partial(_ours, cluster.addresses), cluster.children),
            "cashews, client-side cache": partial(run, partial(_cashews, redis.ports[0], True), redis.children),
        }
        rounds = compare(f"{len(keys):,} calls", sides, options.rounds or 1)
    medians = {
        name: {figure: statistics.median(one[figure] for one in taken) for figure in taken[0]}
        for name, taken in rounds.items()
    }
    rows = [
        {"cache": name, "ratio": round(figures["calls_per_s"] / medians[_BASELINE]["calls_per_s"], 2)}
        | {figure: round(value) for figure, value in figures.items()}
        for name, figures in sorted(medians.items())
    ]
    settings = {"nodes": options.nodes, "cashews": importlib.metadata.version("cashews"), "redis": redis.version}
    title = f"{len(keys):,} calls of {len(set(keys)):,} keys; {describe(settings)}"
    return Result({"replay": rows, **settings}, tables=(table(title, rows),))
