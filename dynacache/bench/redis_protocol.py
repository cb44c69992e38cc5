"""`dynacache bench --resp`: the Redis protocol against the native one through the same node, and redis-benchmark."""

import shutil

import attrs

from dynacache.bench.load.generator import fill, run_generator
from dynacache.bench.load.job import Outcome
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_benchmark import run_redis_benchmark
from dynacache.bench.redis_servers import has_redis, start_redis
from dynacache.bench.report import Record, Target, log, table, with_targets
from dynacache.bench.rounds import changed, job_for, run_rounds, without_errors
from dynacache.bench.systems import our_cluster
from dynacache.cli.output import Result
from dynacache.harness.local_cluster import LocalCluster

_SLOWDOWN_LIMIT = round(1 / 0.7, 2)
_TOOL_REQUESTS = 20_000


def measure_resp(options: BenchOptions) -> Result:
    """Start a cluster and measure its first node. Raises ValueError if a request fails."""
    options = attrs.evolve(options, seconds=options.seconds or 1.0, depth=options.depth or (1, 16))
    with our_cluster(options, resp=True) as cluster:
        # Level 0 is the node's default, which is what RESP gets.
        native = job_for(options, cluster.ports[0], cluster.children, read_level=0, write_level=0)
        resp = job_for(options, cluster.resp_ports[0], cluster.children, dialect="redis", wait="none")
        fill(native)
        cases = {
            f"{name}, depth {depth}": changed({"native": native, "resp": resp}, depth=depth, read_share=share)
            for depth in options.depth
            for name, share in (("GET", 1.0), ("SET", 0.0))
        }
        found = run_rounds(cases, options.rounds_wanted, run_generator)
        tool = _with_tool(options, cluster) if has_redis() and shutil.which("redis-benchmark") else []
    rows = [_row(name, sides["resp"], sides["native"]) for name, sides in found.items()]
    tables = [table("Through one node, at the default levels", rows)]
    if tool:
        tables.append(table("redis-benchmark, beside one Redis server", tool))
    targets = [Target(f"native over RESP: {row['load']}", round(1 / row["ratio"], 2), _SLOWDOWN_LIMIT) for row in rows]
    return with_targets({"resp": rows, "redis_benchmark": tool}, tables, targets)


def _row(name: str, resp: list[Outcome], native: list[Outcome]) -> Record:
    ours = without_errors(name, resp)
    theirs = without_errors(name, native)
    return {
        "load": name,
        "resp_per_s": round(ours.rate.median),
        "native_per_s": round(theirs.rate.median),
        "ratio": round(ours.rate.median / theirs.rate.median, 2),
        "resp_cpu_us": round(ours.server_cpu_us or 0, 1),
        "native_cpu_us": round(theirs.server_cpu_us or 0, 1),
    }


def _with_tool(options: BenchOptions, cluster: LocalCluster) -> list[Record]:
    ports = (cluster.resp_ports[0], start_redis(cluster.group, replicas=0).ports[0])
    rows = []
    for depth in options.depth:
        log(f"redis-benchmark, depth {depth}")
        ours, theirs = (_redis_benchmark(options, port, depth) for port in ports)
        rows += [
            {"command": name, "depth": depth, "dynacache_per_s": rate, "redis_per_s": theirs[name]}
            for name, rate in ours.items()
        ]
    return rows


def _redis_benchmark(options: BenchOptions, port: int, depth: int) -> dict[str, int]:
    """Return the requests per second by command. One list or hash takes all values, so they keep the tool's size."""
    requests = options.requests or _TOOL_REQUESTS * min(depth, 2)
    tests = ("-t", "set,get,incr,lpush,hset")
    rates = run_redis_benchmark(
        port, *tests, connections=options.connections, depth=depth, keys=options.keys_wanted, requests=requests
    )
    return {command: round(rate) for command, rate in rates.items()}
