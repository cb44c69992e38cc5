"""``bench --memory``: bytes per entry beyond its key and value, and the longest pauses of a full engine.

Reports both resident memory and the engine's own accounting. Each fill runs in a fresh process.
"""

import gc
import random
import time
from collections.abc import Callable, Sequence
from typing import Any

import attrs

from dynacache.bench.isolation import run_isolated
from dynacache.bench.memory import redis_overhead
from dynacache.bench.memory.redis_overhead import RedisMemory
from dynacache.bench.redis_servers import NOT_INSTALLED, is_installed
from dynacache.cli.output import Result, Table
from dynacache.cluster.placement.partitions import key_hash, partition_of
from dynacache.config import StorageSettings
from dynacache.harness.resources import resident_bytes
from dynacache.server.collector import calm
from dynacache.storage.engine import Engine
from dynacache.versioning import packed
from dynacache.versioning.actors import ActorIssuer

__all__ = ["DEFAULT_EVICTION", "MemoryFigures", "fill", "measure_overhead", "memory_report"]

DEFAULT_EVICTION = StorageSettings().eviction

_PARTITIONS = 1024
_START_MS = 1_700_000_000_000
_RAW = 1
_COLLECTIONS = 5
_KEY_BYTES = 39
_TTLS_S = (0.0, 3600.0)
_BUDGET_BYTES = 400
"""Memory limit granted for each entry, so that nothing is evicted."""


@attrs.frozen
class MemoryFigures:
    """The cost of one fill. Bytes are for each entry, above key and value."""

    entries: int
    key_bytes: int
    value_bytes: int
    ttl_s: float
    resident_overhead_bytes: float
    accounted_overhead_bytes: float
    longest_insert_ms: float
    longest_insert_cpu_ms: float
    longest_collection_ms: float
    longest_collection_cpu_ms: float
    evicted: int
    eviction: str = DEFAULT_EVICTION


def fill(
    entries: int, key_bytes: int, value_bytes: int, ttl_s: float, eviction: str = DEFAULT_EVICTION
) -> MemoryFigures:
    """Fill an engine in this process and look at what that cost."""
    draws = random.Random(7)
    gc.collect()
    limit_bytes = 64 * 2**20 + entries * (_BUDGET_BYTES + key_bytes + value_bytes)
    engine = Engine(StorageSettings(limit_bytes=limit_bytes, eviction=eviction), _PARTITIONS, draws)
    calm()
    resident, accounted = resident_bytes() or 0, engine.usage().total_bytes
    insert_ms, insert_cpu_ms = _insert_all(engine, entries, key_bytes, value_bytes, ttl_s, draws)
    resident, accounted = (resident_bytes() or 0) - resident, engine.usage().total_bytes - accounted
    collections = [_timed(gc.collect) for _ in range(_COLLECTIONS)]
    payload = entries * (key_bytes + value_bytes)
    return MemoryFigures(
        entries=entries,
        key_bytes=key_bytes,
        value_bytes=value_bytes,
        ttl_s=ttl_s,
        resident_overhead_bytes=round((resident - payload) / entries, 1),
        accounted_overhead_bytes=round((accounted - payload) / entries, 1),
        longest_insert_ms=round(insert_ms, 3),
        longest_insert_cpu_ms=round(insert_cpu_ms, 3),
        longest_collection_ms=round(max(wall for wall, _ in collections), 3),
        longest_collection_cpu_ms=round(max(cpu for _, cpu in collections), 3),
        evicted=engine.evicted,
        eviction=eviction,
    )


def _insert_all(
    engine: Engine, entries: int, key_bytes: int, value_bytes: int, ttl_s: float, draws: random.Random
) -> tuple[float, float]:
    """Insert everything; return the longest insert in wall and in processor milliseconds."""
    issuer = ActorIssuer(1)
    ttl_ms = int(ttl_s * 1000)
    wall, cpu = time.perf_counter_ns, time.thread_time_ns
    longest_wall = longest_cpu = 0
    for number in range(entries):
        key = b"%0*d" % (key_bytes, number)
        value = b"%0*d" % (value_bytes, number)
        expire_ms = _START_MS + 1 + int(ttl_ms * draws.random()) if ttl_ms else 0
        hybrid_time = (_START_MS << 16) + number
        record, _ = packed.write(None, issuer, hybrid_time, expire_ms, _RAW, value, _START_MS)
        partition = partition_of(key_hash(key), _PARTITIONS)
        before, before_cpu = wall(), cpu()
        engine.put(partition, key, record)
        taken_cpu, taken = cpu() - before_cpu, wall() - before
        longest_wall = max(taken, longest_wall)
        longest_cpu = max(taken_cpu, longest_cpu)
    return longest_wall / 1e6, longest_cpu / 1e6


def _timed(work: Any) -> tuple[float, float]:
    before, before_cpu = time.perf_counter(), time.thread_time()
    work()
    return (time.perf_counter() - before) * 1000, (time.thread_time() - before_cpu) * 1000


def measure_overhead(entries: int, value_bytes: int, log: Callable[[str], None]) -> Result:
    """Measure each policy that keeps per-entry data, and Redis if it is installed, with and without a TTL."""
    figures: list[MemoryFigures] = []
    for eviction in ("lru", "lfu", "s3fifo"):
        log(f"filling an engine with {entries:,} entries under {eviction}")
        figures += [run_isolated(fill, entries, _KEY_BYTES, value_bytes, ttl_s, eviction) for ttl_s in _TTLS_S]
    if not is_installed():
        log(f"skipping Redis: {NOT_INSTALLED}")
        return memory_report(figures)
    log(f"filling Redis with {entries:,} entries")
    return memory_report(
        figures, [redis_overhead.measure(entries, _KEY_BYTES, value_bytes, ttl_s) for ttl_s in _TTLS_S]
    )


def memory_report(figures: Sequence[MemoryFigures], redis: Sequence[RedisMemory] = ()) -> Result:
    """The report of fills without and with expiry, by policy, and of the same in Redis where it was measured."""
    columns = (
        "system",
        "eviction",
        "entries",
        "TTL",
        "resident B/entry",
        "accounted B/entry",
        "longest insert",
        "longest GC",
    )
    rows = tuple(
        (
            "dynacache",
            each.eviction,
            f"{each.entries:,}",
            f"{each.ttl_s:g} s" if each.ttl_s else "none",
            f"{each.resident_overhead_bytes:.1f}",
            f"{each.accounted_overhead_bytes:.1f}",
            f"{each.longest_insert_ms:.2f} ms (CPU {each.longest_insert_cpu_ms:.2f})",
            f"{each.longest_collection_ms:.2f} ms (CPU {each.longest_collection_cpu_ms:.2f})",
        )
        for each in figures
    )
    rows += tuple(
        (
            f"redis {each.version}",
            each.eviction,
            f"{each.entries:,}",
            f"{each.ttl_s:g} s" if each.ttl_s else "none",
            f"{each.resident_overhead_bytes:.1f}",
            f"{each.accounted_overhead_bytes:.1f}",
            "-",
            "-",
        )
        for each in redis
    )
    title = f"overhead per entry; keys of {figures[0].key_bytes}, values of {figures[0].value_bytes} bytes"
    record = {"fills": [attrs.asdict(each) for each in figures], "redis": [attrs.asdict(each) for each in redis]}
    return Result(record, tables=(Table(title, columns, rows),))
