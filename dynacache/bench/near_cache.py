"""`dynacache bench --near-cache`: a near-cache hit beside a redis-py ``get``, and the spread of a hot key's reads."""

import asyncio
import contextlib
import importlib
import importlib.util
import statistics
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import start_redis
from dynacache.cli.output import Result, Table
from dynacache.client.io.asynchronous.client import connect
from dynacache.client.io.blocking.client import Client
from dynacache.client.near import NearCache
from dynacache.harness.local_cluster import running_cluster
from dynacache.harness.processes import ProcessGroup

__all__ = ["hot_key_shares", "measure_near_cache"]

_KEYS: Final = [f"user:{number}" for number in range(1000)]
_RECORD: Final = {"id": 7, "name": "Ada Lovelace", "email": "ada@example.org", "roles": ["admin", "author"]}
_HOT_READS: Final = 10_000
_SETTLE_S: Final = 0.3
"""The invalidations of the writes arrive within this time."""


def measure_near_cache(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Run the benchmark. Raises StartFailed, or ValueError without redis-py."""
    if importlib.util.find_spec("redis") is None:
        raise ValueError("--near-cache needs redis-py: pip install 'dynacache[bench]'")
    redis = importlib.import_module("redis")
    data = b"v" * (512 if options.value_bytes is None else options.value_bytes)
    seconds, rounds = options.seconds or 0.3, options.rounds or 7
    hits = []
    with ProcessGroup() as group, contextlib.ExitStack() as stack:
        servers = start_redis(group)
        addresses = stack.enter_context(running_cluster(options.nodes, "1GiB")).addresses
        theirs = stack.enter_context(redis.Redis("127.0.0.1", servers.ports[0]))
        theirs.mset(dict.fromkeys(_KEYS, data))
        cache = stack.enter_context(Client(addresses, near_cache=NearCache()))
        runs: dict[str, tuple[object, Callable[[], float]]] = {
            f"get, {len(data)} bytes": (data, lambda: _time_us(cache.get, seconds)),
            f"asyncio get, {len(data)} bytes": (data, lambda: asyncio.run(_time_async_us(addresses, seconds))),
            "get, a dict of 4 fields": (_RECORD, lambda: _time_us(cache.get, seconds)),
        }
        for name, (value, run) in runs.items():
            log(f"measuring {name}")
            cache.set_many(dict.fromkeys(_KEYS, value))
            time.sleep(_SETTLE_S)
            hits.append(_hit_row(name, [(run(), _time_us(theirs.get, seconds)) for _ in range(rounds)]))
        log("measuring hot keys")
        hot = [hot_key_shares(addresses, _HOT_READS, every) for every in (0, 100)]
    has_hiredis = importlib.util.find_spec("hiredis") is not None
    title = f"Near-cache hits, and redis-py {redis.__version__} {'with' if has_hiredis else 'without'} hiredis"
    tables = (
        _table(title, ("call", "µs", "redis-py get µs", "times faster (target 50)"), hits),
        _table("One hot key", ("reads", "own writes", "shares of the nodes", "largest (target at most 0.5)"), hot),
    )
    return Result({"near_cache": hits, "hot_key": hot, "redis": servers.version, "hiredis": has_hiredis}, tables=tables)


def hot_key_shares(addresses: Sequence[str], reads: int, write_every: int) -> dict[str, Any]:
    """Read a key that is not hot yet, and return the share of the reads that each node served, by its own count."""
    key = f"hot:{write_every}"
    with Client(addresses) as cache:

        def served() -> list[int]:
            return [cache.report("statistics", address=address)["reads"] for address in addresses]

        cache.set(key, 0, level="all")
        before, writes = served(), 0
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
    passes, began_s = 0, time.perf_counter()
    while not passes or time.perf_counter() - began_s < seconds:
        for key in _KEYS:
            get(key)
        passes += 1
    return (time.perf_counter() - began_s) * 1e6 / (passes * len(_KEYS))


async def _time_async_us(addresses: Sequence[str], seconds: float) -> float:
    async with connect(addresses, near_cache=NearCache()) as cache:
        await cache.get_many(_KEYS)
        passes, began_s = 0, time.perf_counter()
        while not passes or time.perf_counter() - began_s < seconds:
            for key in _KEYS:
                await cache.get(key)
            await asyncio.sleep(0)
            passes += 1
        return (time.perf_counter() - began_s) * 1e6 / (passes * len(_KEYS))


def _hit_row(name: str, rounds: list[tuple[float, float]]) -> dict[str, Any]:
    """Return medians. Each ratio is of two rounds that were adjacent in time."""
    return {
        "call": name,
        "hit_us": round(statistics.median(ours for ours, _ in rounds), 2),
        "redis_us": round(statistics.median(theirs for _, theirs in rounds), 1),
        "ratio": round(statistics.median(theirs / ours for ours, theirs in rounds), 1),
    }


def _table(title: str, columns: tuple[str, ...], rows: list[dict[str, Any]]) -> Table:
    return Table(title, columns, tuple(tuple(map(str, row.values())) for row in rows))
