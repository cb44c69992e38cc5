"""`dynacache bench --near-cache`: a near-cache hit beside a redis-py ``get``, and the spread of a hot key's reads."""

import asyncio
import statistics
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

from dynacache.bench.application import redis_versions, require
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import start_redis
from dynacache.bench.report import describe, log, table
from dynacache.bench.rounds import compare
from dynacache.cli.output import Result
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.client.near import NearCache
from dynacache.harness.local_cluster import running_cluster

_KEYS: Final = [f"user:{number}" for number in range(1000)]
_RECORD: Final = {"id": 7, "name": "Ada Lovelace", "email": "ada@example.org", "roles": ["admin", "author"]}
_HOT_READS: Final = 10_000
_ALWAYS_SPREAD: Final = "observability.hot_key_reads_per_s=250"
"""One caller does not make a node busy."""
_SETTLE_S: Final = 0.3
"""The invalidations of the writes arrive within this time."""


def measure_near_cache(options: BenchOptions) -> Result:
    """Run the benchmark. Raises ValueError without redis-py."""
    redis = require("--near-cache", "redis")
    data = b"v" * options.value_size()
    seconds = options.seconds or 0.3
    with (
        running_cluster(options.nodes, "1GiB", [_ALWAYS_SPREAD]) as cluster,
        Client(cluster.addresses, near_cache=NearCache()) as cache,
    ):
        servers = start_redis(cluster.group)
        addresses = cluster.addresses
        hits = []
        runs: dict[str, tuple[object, Callable[[], float]]] = {
            f"get, {len(data)} bytes": (data, lambda: _time_us(cache.get, seconds)),
            f"asyncio get, {len(data)} bytes": (data, lambda: asyncio.run(_time_async_us(addresses, seconds))),
            "get, a dict of 4 fields": (_RECORD, lambda: _time_us(cache.get, seconds)),
        }
        with redis.Redis("127.0.0.1", servers.ports[0]) as theirs:
            theirs.mset(dict.fromkeys(_KEYS, data))
            for name, (value, run) in runs.items():
                cache.set_many(dict.fromkeys(_KEYS, value))
                time.sleep(_SETTLE_S)
                sides = {"dynacache": run, "redis": lambda: _time_us(theirs.get, seconds)}
                hits.append(_hit_row(name, *compare(name, sides, options.rounds or 7).values()))
        log("measuring hot keys")
        hot = [hot_key_shares(addresses, _HOT_READS, every) for every in (0, 100)]
    versions = redis_versions(servers)
    title = f"Near-cache hits (target ratio 50), {describe(versions)}, redis-py {redis.__version__}"
    tables = table(title, hits), table("One hot key (target for the largest share: at most 0.5)", hot)
    return Result({"near_cache": hits, "hot_key": hot, **versions}, tables=tables)


def hot_key_shares(addresses: Sequence[str], reads: int, write_every: int) -> dict[str, Any]:
    """Read a key that is not hot yet, and return the share of the reads that each node served, by its own count."""
    key = f"hot:{write_every}"
    with Client(addresses) as cache:

        def served() -> list[int]:
            return [cache.report("statistics", address=address)["reads"] for address in addresses]

        cache.set(key, 0, level="all")
        before = served()
        writes = 0
        for number in range(1, reads + 1):
            if write_every and not number % write_every:
                writes += 1
                cache.set(key, writes)
            if cache.get(key) != writes:
                raise ValueError("a read of a hot key missed the client's own write")
        counts = [end - start for start, end in zip(before, served(), strict=True)]
    shares = sorted((round(count / reads, 3) for count in counts), reverse=True)
    return {"reads": reads, "writes": writes, "shares": shares, "largest_share": shares[0]}


def _time_us(get: Callable[[str], object], seconds: float) -> float:
    """Return the mean time of a call. The first pass over the keys fills the near cache and is not timed."""
    for key in _KEYS:
        get(key)
    passes = 0
    began_s = time.perf_counter()
    while not passes or time.perf_counter() - began_s < seconds:
        for key in _KEYS:
            get(key)
        passes += 1
    return (time.perf_counter() - began_s) * 1e6 / (passes * len(_KEYS))


async def _time_async_us(addresses: Sequence[str], seconds: float) -> float:
    async with connect(addresses, near_cache=NearCache()) as cache:
        await cache.get_many(_KEYS)
        passes = 0
        began_s = time.perf_counter()
        while not passes or time.perf_counter() - began_s < seconds:
            for key in _KEYS:
                await cache.get(key)
            await asyncio.sleep(0)
            passes += 1
        return (time.perf_counter() - began_s) * 1e6 / (passes * len(_KEYS))


def _hit_row(name: str, ours_us: list[float], theirs_us: list[float]) -> dict[str, Any]:
    return {
        "call": name,
        "hit_us": round(statistics.median(ours_us), 2),
        "redis_us": round(statistics.median(theirs_us), 1),
        "ratio": round(statistics.median(theirs / ours for ours, theirs in zip(ours_us, theirs_us, strict=True)), 1),
    }
