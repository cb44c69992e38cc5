"""Gives the same requests to full nodes, to nodes with free memory and to a full Redis, one system at a time."""

import asyncio
import contextlib
import gc
import importlib.util
from collections.abc import Sequence
from typing import Any, Final

import attrs

from dynacache.cli.bench.aged.load import age, offer
from dynacache.cli.bench.aged.redis_cache import connect_redis
from dynacache.cli.bench.aged.traffic import Traffic
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.redis_servers import RedisLink, has_redis, start_redis
from dynacache.cli.bench.report import Record, describe, log, table, with_errors
from dynacache.cli.bench.rounds import OURS, REDIS
from dynacache.cli.bench.systems import invalidate_once
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.processes import Child, ProcessGroup
from dynacache.cli.harness.resources import cpu_seconds, resident_bytes
from dynacache.cli.output import Result
from dynacache.client.io.asynchronous.client import connect

ROOMY: Final = "dynacache, not full"
_MIB: Final = 2**20
_REPLICAS: Final = 3
_ENTRY_OVERHEAD_BYTES: Final = 100
_ENTRIES_LIMIT: Final = 5_000_000
_VALUE_LIMIT_BYTES: Final = 65_536
_AGING_REQUESTS_PER_ENTRY: Final = 6
_ROOMY_FACTOR: Final = 5
_REDIS_PROCESS_BYTES: Final = 12 * _MIB
"""``maxmemory`` leaves out the process itself."""


@attrs.frozen
class _Plan:
    entries: int
    value_bytes: int
    aging_requests: int
    rate: float
    seconds: float
    seed: int


def measure_aged(options: BenchOptions) -> Result:
    """Run the benchmark."""
    plan = _plan(options)
    rows = [
        _measure_nodes(OURS, plan, options.nodes, options.limit_bytes),
        _measure_nodes(ROOMY, plan, options.nodes, _ROOMY_FACTOR * options.limit_bytes),
    ]
    if not importlib.util.find_spec("redis"):
        log("skipping Redis: it needs the `bench` extra")
    elif has_redis():
        rows.append(_measure_redis(plan, _capacity_bytes(options)))
    errors = [f"{row['system']}: {count} x {text}" for row in rows for text, count in row.pop("errors").items()]
    title = describe({"nodes": options.nodes, "limit": options.limit, "requests_per_second": f"{plan.rate:,.0f}"})
    return with_errors({"aged": rows}, [table(title, rows)], errors)


def _capacity_bytes(options: BenchOptions) -> int:
    return options.limit_bytes * max(options.nodes, _REPLICAS) // _REPLICAS


def _plan(options: BenchOptions) -> _Plan:
    if options.server:
        raise ValueError("--aged starts its own nodes, and cannot be combined with --server")
    value_bytes = options.value_size(1024)
    if value_bytes > _VALUE_LIMIT_BYTES:
        raise ValueError(f"--value-bytes: got {value_bytes}, expected at most {_VALUE_LIMIT_BYTES} with --aged")
    entries = _capacity_bytes(options) // (value_bytes + _ENTRY_OVERHEAD_BYTES)
    if entries > _ENTRIES_LIMIT:
        raise ValueError(f"--limit: the nodes would hold {entries:,} entries, and --aged allows {_ENTRIES_LIMIT:,}")
    return _Plan(
        entries=entries,
        value_bytes=value_bytes,
        aging_requests=_AGING_REQUESTS_PER_ENTRY * entries,
        rate=options.rate[0] if options.rate else 1000.0,
        seconds=options.seconds or 20.0,
        seed=options.seed,
    )


def _measure_nodes(system: str, plan: _Plan, nodes: int, limit_bytes: int) -> Record:
    with running_cluster(nodes, str(limit_bytes)) as cluster:
        invalidate_once(cluster)
        row = asyncio.run(_measure(system, plan, connect(cluster.addresses), cluster.children))
        with cluster.connect() as client:
            statistics = client.report("statistics")
    return row | {"entries": statistics["storage_entries"], "evicted": statistics["storage_evicted"]}


def _measure_redis(plan: _Plan, limit_bytes: int) -> Record:
    memory = ["--maxmemory", str(limit_bytes - _REDIS_PROCESS_BYTES), "--maxmemory-policy", "allkeys-lfu"]
    with ProcessGroup() as group:
        servers = start_redis(group, *memory)
        row = asyncio.run(_measure(REDIS, plan, connect_redis(servers.ports[0]), servers.children))
        with contextlib.closing(RedisLink(servers.ports[0])) as link:
            return row | {"entries": int(link.ask("DBSIZE").lstrip(":")), "evicted": int(link.info("evicted_keys"))}


async def _measure(
    system: str, plan: _Plan, connection: contextlib.AbstractAsyncContextManager[Any], servers: Sequence[Child]
) -> Record:
    traffic = Traffic(plan.entries, plan.value_bytes, plan.seed)
    requests = max(1, round(plan.rate * plan.seconds))
    idle_s = plan.seconds / 4
    async with connection as cache:
        log(f"{system}: aging with {plan.aging_requests:,} requests")
        await age(cache, traffic, plan.aging_requests, batch_size=_MIB // max(2048, plan.value_bytes))
        log(f"{system}: measuring")
        gc.freeze()  # A full collection in this process would count as latency.
        await offer(cache, traffic, requests // 2, plan.rate)
        before_s = _cpu_s(servers)
        tally = await offer(cache, traffic, requests, plan.rate)
        after_s = _cpu_s(servers)
        gc.unfreeze()
    await asyncio.sleep(idle_s)
    return {
        "system": system,
        "p50_ms": round(tally.latencies.percentile_ms(0.5), 2),
        "p99_ms": round(tally.latencies.percentile_ms(0.99), 2),
        "hit_percent": round(100 * tally.hits / max(1, tally.latencies.count), 1),
        "cpu_us": round(1e6 * (after_s - before_s) / requests),
        "idle_cores": round((_cpu_s(servers) - after_s) / idle_s, 3),
        "resident_mib": max(resident_bytes(server.pid) or 0 for server in servers) // _MIB,
        "failed": tally.errors.total(),
        "errors": dict(tally.errors),
    }


def _cpu_s(servers: Sequence[Child]) -> float:
    return sum(cpu_seconds(server.pid) or 0.0 for server in servers)
