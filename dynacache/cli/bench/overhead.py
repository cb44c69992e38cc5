"""`dynacache bench --memory`: bytes per entry beyond its key and value, and the longest pauses of a full engine.

Reports both resident memory and the engine's own accounting. Each fill runs in a fresh process.
"""

import contextlib
import gc
import random
import time
from collections.abc import Callable
from typing import Any

from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.redis_servers import RedisLink, has_redis, start_redis
from dynacache.cli.bench.report import Record, log, table
from dynacache.cli.bench.running import run_isolated
from dynacache.cli.bench.server_overhead import KEY_BYTES, entry, measure_servers, room
from dynacache.cli.bench.store import START_MS, Store
from dynacache.cli.harness.processes import ProcessGroup, StartFailed
from dynacache.cli.harness.resources import resident_bytes
from dynacache.cli.output import Result
from dynacache.common.versioning.hybrid_clock import timestamp_at
from dynacache.config import StorageSettings
from dynacache.server.collector import calm

_TTLS_S = (0.0, 3600.0)
_REDIS_POLICY = "allkeys-lru"
_REDIS_BATCH = 500


def measure_overhead(options: BenchOptions) -> Result:
    """Measure each policy that keeps per-entry data, and Redis if it is installed, with and without a TTL, and
    then whole servers."""
    entries = options.entries
    value_bytes = options.value_size(64)
    fills = []
    for eviction in ("lru", "lfu", "s3fifo"):
        log(f"filling an engine with {entries:,} entries under {eviction}")
        fills += [run_isolated(fill_engine, entries, value_bytes, ttl_s, eviction) for ttl_s in _TTLS_S]
    redis = [_fill_redis(entries, value_bytes, ttl_s) for ttl_s in _TTLS_S] if has_redis() else []
    tables = [table("overhead per entry", fills)] + ([table("Redis", redis)] if redis else [])
    servers = measure_servers(options)
    tables.append(table("whole servers, with a TTL", servers))
    return Result({"fills": fills, "redis": redis, "servers": servers}, tables=tuple(tables))


def fill_engine(entries: int, value_bytes: int, ttl_s: float, eviction: str) -> Record:
    """Fill an engine in this process, and return what that cost."""
    draws = random.Random(7)
    settings = StorageSettings(limit_bytes=room(entries, value_bytes), eviction=eviction)
    gc.collect()
    store = Store(settings, 1024, draws)
    calm()
    before = resident_bytes() or 0, store.engine.store.usage().total_bytes
    insert_ms = insert_cpu_ms = 0.0
    for number in range(entries):
        expire_ms = START_MS + 1 + int(ttl_s * 1000 * draws.random()) if ttl_s else 0
        wall_ms, cpu_ms = _timed(store.put, *entry(number, value_bytes), timestamp_at(START_MS) + number, expire_ms)
        insert_ms = max(insert_ms, wall_ms)
        insert_cpu_ms = max(insert_cpu_ms, cpu_ms)
    after = resident_bytes() or 0, store.engine.store.usage().total_bytes
    collections = [_timed(gc.collect) for _ in range(5)]
    return {
        "eviction": eviction,
        "key_bytes": KEY_BYTES,
        "value_bytes": value_bytes,
        **_overheads(entries, value_bytes, ttl_s, before, after),
        "longest_insert_ms": round(insert_ms, 3),
        "longest_insert_cpu_ms": round(insert_cpu_ms, 3),
        "longest_collection_ms": round(max(wall_ms for wall_ms, _ in collections), 3),
        "longest_collection_cpu_ms": round(max(cpu_ms for _, cpu_ms in collections), 3),
        "evicted": store.engine.evicted,
    }


def _fill_redis(entries: int, value_bytes: int, ttl_s: float) -> Record:
    """Resident memory is read from the system, because Redis's own figure can be 100 ms old."""

    def memory() -> tuple[int, int]:
        if (resident := resident_bytes(redis.children[0].pid)) is None:
            raise StartFailed("cannot read the resident memory of redis-server on this system")
        return resident, int(link.info("used_memory"))

    log(f"filling Redis with {entries:,} entries")
    limit = ("--maxmemory", str(room(entries, value_bytes)), "--maxmemory-policy", _REDIS_POLICY)
    ttl = (b"PX", b"%d" % (ttl_s * 1000)) if ttl_s else ()
    with ProcessGroup() as group:
        redis = start_redis(group, *limit, replicas=0)
        with contextlib.closing(RedisLink(redis.ports[0])) as link:
            before = memory()
            for first in range(0, entries, _REDIS_BATCH):
                numbers = range(first, min(first + _REDIS_BATCH, entries))
                link.pipeline([(b"SET", *entry(number, value_bytes), *ttl) for number in numbers], len(numbers))
            overheads = _overheads(entries, value_bytes, ttl_s, before, memory())
            if (held := link.ask("DBSIZE")) != f":{entries}":
                raise StartFailed(f"redis-server holds {held[1:]} of {entries} entries")
    return {"version": redis.version, "eviction": _REDIS_POLICY, **overheads}


def _overheads(entries: int, value_bytes: int, ttl_s: float, before: tuple[int, int], after: tuple[int, int]) -> Record:
    resident, accounted = (
        round((new - old) / entries - KEY_BYTES - value_bytes, 1) for old, new in zip(before, after, strict=True)
    )
    return {
        "entries": entries,
        "ttl_s": ttl_s,
        "resident_overhead_bytes": resident,
        "accounted_overhead_bytes": accounted,
    }


def _timed(work: Callable[..., object], *arguments: Any) -> tuple[float, float]:
    """Return the wall and CPU milliseconds of a call."""
    wall_s = time.perf_counter()
    cpu_s = time.thread_time()
    work(*arguments)
    return (time.perf_counter() - wall_s) * 1000, (time.thread_time() - cpu_s) * 1000
