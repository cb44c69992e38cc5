"""`dynacache bench --replay TRACE`: a recorded request stream through a cached function, beside cashews on Redis.

One caller makes one call for each line of the trace. The function costs nothing, so the time is the cache's alone. Each
round starts with an empty cache that has room for every key.
"""

import asyncio
import contextlib
import functools
import importlib
import importlib.metadata
import importlib.util
import statistics
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import RedisLink, redis_version, start_server
from dynacache.cli.output import Result, Table
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.client.near import NearCache
from dynacache.harness.local_cluster import running_cluster
from dynacache.harness.processes import Child, ProcessGroup, free_ports
from dynacache.harness.resources import cpu_seconds
from dynacache.harness.traces import read_trace

__all__ = ["measure_replay"]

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


_Replay = Callable[[_Pages], float]
"""Empties a cache, replays the trace through it, and returns the seconds that the replay took."""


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

    with contextlib.closing(RedisLink(port)) as link:
        link.ask("FLUSHALL")
    return asyncio.run(main())


def measure_replay(trace: Path, options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Run the benchmark. Raises StartFailed, or ValueError without cashews."""
    if not all(map(importlib.util.find_spec, ("cashews", "redis"))):
        raise ValueError("--replay needs cashews and redis-py: pip install 'dynacache[bench]'")
    keys = [key.decode("latin-1") for key in read_trace(trace, options.requests or None)]
    body = "v" * (512 if options.value_bytes is None else options.value_bytes)
    with ProcessGroup() as group, running_cluster(options.nodes, "1GiB") as cluster:
        (port,) = free_ports(1)
        redis = [start_server(group, port)]
        with contextlib.closing(RedisLink(port)) as link:
            version = redis_version(link.ask("INFO", "server"))
        sides: dict[str, tuple[_Replay, Sequence[Child]]] = {
            "dynacache, asyncio": (functools.partial(_ours_async, cluster.addresses), cluster.children),
            _BASELINE: (functools.partial(_cashews, port, False), redis),
            "dynacache, synchronous": (functools.partial(_ours, cluster.addresses), cluster.children),
            "cashews, client-side cache": (functools.partial(_cashews, port, True), redis),
        }
        rounds: dict[str, list[dict[str, float]]] = {name: [] for name in sides}
        for _ in range(options.rounds or 1):
            for name, (replay, servers) in sides.items():
                log(f"replaying {len(keys):,} calls through {name}")
                rounds[name].append(_round(replay, _Pages(keys, body), servers))
    medians = {
        name: {figure: statistics.median(one[figure] for one in taken) for figure in taken[0]}
        for name, taken in rounds.items()
    }
    baseline = medians[_BASELINE]["calls_per_s"]
    rows = [
        {"cache": name, "ratio": round(figures["calls_per_s"] / baseline, 2)}
        | {figure: round(value) for figure, value in figures.items()}
        for name, figures in sorted(medians.items())
    ]
    cashews = importlib.metadata.version("cashews")
    title = (
        f"{len(keys):,} calls of {len(set(keys)):,} keys; nodes: {options.nodes}; cashews {cashews}, Redis {version}"
    )
    columns = ("cache", "ratio", "calls/s", "loads", "client CPU µs", "server CPU µs")
    table = Table(title, columns, tuple(tuple(map(str, row.values())) for row in rows))
    return Result({"replay": rows, "nodes": options.nodes, "cashews": cashews, "redis": version}, tables=(table,))


def _round(replay: _Replay, pages: _Pages, servers: Sequence[Child]) -> dict[str, float]:
    client_s, server_s = time.process_time(), sum(cpu_seconds(server.pid) or 0.0 for server in servers)
    seconds, count = replay(pages), len(pages.keys)
    return {
        "calls_per_s": count / seconds,
        "loads": pages.loads,
        "client_cpu_us": (time.process_time() - client_s) * 1e6 / count,
        "server_cpu_us": (sum(cpu_seconds(server.pid) or 0.0 for server in servers) - server_s) * 1e6 / count,
    }
