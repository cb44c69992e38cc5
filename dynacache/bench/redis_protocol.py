"""`dynacache bench --resp`: the Redis protocol against the native one through the same node, and redis-benchmark."""

import csv
import shutil
import subprocess
from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.bench.load.generator import run_generator
from dynacache.bench.load.job import Job, Outcome
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import is_installed, start_server
from dynacache.bench.targets import Target, with_targets
from dynacache.bench.throughput.rounds import Case, ratio_of, run_rounds, summarise
from dynacache.cli.output import Result, Table
from dynacache.harness.local_cluster import LocalCluster, running_cluster
from dynacache.harness.processes import StartFailed, free_ports

__all__ = ["measure_resp"]

_HOST: Final = "127.0.0.1"
_SLOWDOWN_LIMIT: Final = round(1 / 0.7, 2)
_TOOL_TESTS: Final = "set,get,incr,lpush,hset"
_TOOL_REQUESTS: Final = 20_000
_TOOL_TIMEOUT_S: Final = 300


def measure_resp(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Start a cluster and measure its first node. Raises StartFailed, or ValueError if a request fails."""
    with running_cluster(options.nodes, "1GiB", resp=True) as cluster:
        found = run_rounds(_cases(options, cluster), options.rounds_wanted, run_generator, log)
        tool = _with_tool(options, cluster, log) if is_installed() and shutil.which("redis-benchmark") else []
    compared = [_compared(name, outcomes["resp"], outcomes["native"]) for name, outcomes in found.items()]
    columns = ("load", "RESP/s", "native/s", "ratio", "RESP CPU us", "native CPU us")
    tables = [Table("Through one node, at the default levels", columns, _rows(compared))]
    if tool:
        tables.append(Table("redis-benchmark", ("command", "depth", "dynacache/s", "one Redis/s"), _rows(tool)))
    targets = [
        Target(f"native over RESP: {row['load']}", round(1 / row["ratio"], 2), _SLOWDOWN_LIMIT) for row in compared
    ]
    return with_targets({"resp": compared, "redis_benchmark": tool}, tables, targets)


def _rows(records: list[dict[str, Any]]) -> tuple[tuple[str, ...], ...]:
    return tuple(tuple(map(str, record.values())) for record in records)


def _value_bytes(options: BenchOptions) -> int:
    return 512 if options.value_bytes is None else options.value_bytes


def _cases(options: BenchOptions, cluster: LocalCluster) -> list[Case]:
    """Write every key, and return the loads. Level 0 is the node's default, which is what RESP gets."""
    native = Job(
        dialect="dynacache",
        targets=((_HOST, cluster.ports[0]),),
        connections=options.connections,
        value_bytes=_value_bytes(options),
        read_level=0,
        write_level=0,
        key_count=options.keys_wanted,
        seconds=options.seconds or 1.0,
        watch=tuple(child.pid for child in cluster.children),
    )
    jobs = {
        "native": native,
        "resp": attrs.evolve(native, dialect="redis", wait="none", targets=((_HOST, cluster.resp_ports[0]),)),
    }
    if run_generator(attrs.evolve(native, sequence=True, depth=16, warmup_s=0.0)).failures:
        raise StartFailed("writes failed while filling the cluster")
    return [
        Case(
            f"{name}, depth {depth}",
            {key: attrs.evolve(job, depth=depth, read_share=share) for key, job in jobs.items()},
        )
        for depth in options.depth or (1, 16)
        for name, share in (("GET", 1.0), ("SET", 0.0))
    ]


def _compared(name: str, resp: list[Outcome], native: list[Outcome]) -> dict[str, Any]:
    ours, theirs, ratio = summarise(resp), summarise(native), ratio_of(resp, native, lambda outcome: outcome.rate)
    if ratio is None or ours.failures or ours.misses or theirs.failures or theirs.misses:
        raise ValueError(f"{name}: requests failed or missed")
    return {
        "load": name,
        "resp_per_s": round(ours.rate.median),
        "native_per_s": round(theirs.rate.median),
        "ratio": round(ratio.median, 2),
        "resp_cpu_us": round(ours.server_cpu_us or 0, 1),
        "native_cpu_us": round(theirs.server_cpu_us or 0, 1),
    }


def _with_tool(options: BenchOptions, cluster: LocalCluster, log: Callable[[str], None]) -> list[dict[str, Any]]:
    (port,) = free_ports(1)
    start_server(cluster.group, port)
    rows = []
    for depth in options.depth or (1, 16):
        log(f"redis-benchmark, depth {depth}")
        ours, theirs = (_run_tool(options, each, depth) for each in (cluster.resp_ports[0], port))
        rows += [
            {"command": name, "depth": depth, "dynacache_per_s": rate, "redis_per_s": theirs[name]}
            for name, rate in ours.items()
        ]
    return rows


def _run_tool(options: BenchOptions, port: int, depth: int) -> dict[str, int]:
    """Return the requests per second by command. One list or hash takes all values, so they keep the tool's size."""
    requests = options.requests or _TOOL_REQUESTS * min(depth, 2)
    command = ["redis-benchmark", "-h", _HOST, "-p", str(port), "--csv", "-t", _TOOL_TESTS, "-n", str(requests)]
    command += ["-c", str(options.connections), "-P", str(depth), "-r", str(options.keys_wanted)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=_TOOL_TIMEOUT_S, check=False)
    if done.returncode:
        raise ValueError(f"redis-benchmark failed: {done.stderr.strip()}")
    return {row["test"]: round(float(row["rps"])) for row in csv.DictReader(done.stdout.splitlines())}
