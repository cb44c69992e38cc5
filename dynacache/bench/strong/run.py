"""Measures sets in a strong namespace: in memory beside quorum sets, with disk sync beside etcd, and on one key."""

import contextlib
import statistics
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final

import attrs

from dynacache.bench.isolation import run_isolated
from dynacache.bench.load.generator import run_generator
from dynacache.bench.load.job import Job, Latencies
from dynacache.bench.load.topology import topology_of
from dynacache.bench.options import BenchOptions
from dynacache.bench.strong import etcd
from dynacache.bench.targets import Target, with_targets
from dynacache.cli.output import Result, Table
from dynacache.harness.local_cluster import LocalCluster
from dynacache.harness.processes import Child, ProcessGroup

__all__ = ["measure_strong"]

_NAMESPACE: Final = "strong"
_CONTENDERS: Final = 16
_QUORUM, _STRONG, _SYNCED = "quorum set", "strong set", "strong set, disk sync"
_Load = Callable[[], tuple[float, Latencies]]


@attrs.define(eq=False)
class _DurableCluster(LocalCluster):
    def _start(self, position: int, options: Sequence[str], seeds: Sequence[str]) -> Child:
        return super()._start(position, [*options, "--data-dir", str(self.group.folder / f"data{position}")], seeds)


def measure_strong(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Run the benchmark. Raises StartFailed, or ValueError if a request fails."""
    with _started(LocalCluster, options) as (cluster, job):
        plain = attrs.evolve(job, namespace="")
        _run(attrs.evolve(plain, sequence=True, depth=16, warmup_s=0.0))
        before = _counted(cluster)
        rows = _rounds({_QUORUM: partial(_run, plain), _STRONG: partial(_run, job)}, options, log)
        writes, prepares = (after - earlier for after, earlier in zip(_counted(cluster), before, strict=True))
        rows |= _rounds({"strong get": partial(_run, attrs.evolve(job, read_share=1.0))}, options, log)
        log(f"{_CONTENDERS} clients on one key")
        counts = _contend(cluster, options.seconds_wanted)
    with _started(_DurableCluster, options) as (cluster, job):
        loads: dict[str, _Load] = {_SYNCED: partial(_run, job)}
        if etcd.is_installed() and job.value_bytes <= etcd.VALUE_LIMIT_BYTES:
            port, version = etcd.start_etcd(cluster.group)
            to_leader = attrs.evolve(job, namespace="", targets=(("127.0.0.1", port),))
            loads[f"etcd {version} put, disk sync"] = partial(run_isolated, etcd.put_load, to_leader)
        else:
            log(f"skipping etcd: it must be on the path, and values at most {etcd.VALUE_LIMIT_BYTES} bytes")
        rows |= _rounds(loads, options, log)
    shown = tuple((name, *map(str, row.values())) for name, row in rows.items())
    spread = ((str(sum(counts)), str(min(counts)), str(max(counts))),)
    tables = (
        Table(f"{options.connections} connections, median round", ("load", "per second", "p50 ms", "p99 ms"), shown),
        Table(f"increments of {_CONTENDERS} clients on one key", ("total", "slowest client", "fastest client"), spread),
    )
    targets = (
        Target("round_trips", round(1 + prepares / writes, 2), 1.0, "round trips per uncontended write"),
        Target("slowdown", round(rows[_QUORUM]["per_s"] / rows[_STRONG]["per_s"], 2), 2, "quorum sets per strong set"),
        Target("starved", counts.count(0), 0, "clients on one key without progress"),
    )
    return with_targets({"strong": rows, "increments_by_client": counts}, tables, targets)


@contextlib.contextmanager
def _started(kind: type[LocalCluster], options: BenchOptions) -> Iterator[tuple[LocalCluster, Job]]:
    """Start a cluster with a strong namespace in which every key has been written once."""
    with ProcessGroup() as group, contextlib.closing(kind(group, options.nodes, "1GiB")) as cluster:
        cluster.start()
        cluster.wait_until_agreed()
        with cluster.connect(30.0) as client:
            client.namespace(_NAMESPACE).configure({"mode": "strong"})
        topology = topology_of(cluster.addresses[0], "")
        job = Job(
            "dynacache",
            topology.targets,
            options.connections,
            value_bytes=512 if options.value_bytes is None else options.value_bytes,
            key_count=options.keys_wanted,
            owners=tuple(owners[:1] for owners in topology.owners),  # as the clients route
            seconds=options.seconds_wanted,
            namespace=_NAMESPACE,
        )
        _run(attrs.evolve(job, sequence=True, depth=16, warmup_s=0.0))
        yield cluster, job


def _run(job: Job) -> tuple[float, Latencies]:
    outcome = run_generator(job)
    if outcome.failures or outcome.misses:
        raise ValueError(f"{outcome.failures} requests failed and {outcome.misses} missed")
    return outcome.rate, outcome.latencies


def _rounds(loads: Mapping[str, _Load], options: BenchOptions, log: Callable[[str], None]) -> dict[str, dict[str, Any]]:
    """Run the loads in turn, and return the round of each with the median rate."""
    found: dict[str, dict[float, Latencies]] = {name: {} for name in loads}
    for number in range(1, options.rounds_wanted + 1):
        for name, load in loads.items():
            log(f"{name}, round {number}")
            found[name].update([load()])
    medians = {name: (rate := statistics.median_low(rounds), rounds[rate]) for name, rounds in found.items()}
    return {
        name: {"per_s": round(rate), "p50_ms": round(latencies.p50_ms, 2), "p99_ms": round(latencies.p99_ms, 2)}
        for name, (rate, latencies) in medians.items()
    }


def _counted(cluster: LocalCluster) -> list[int]:
    reports = [cluster.report(position, "statistics") for position in range(cluster.count)]
    return [sum(report.get(name, 0) for report in reports) for name in ("strong_operations", "strong_prepares")]


def _contend(cluster: LocalCluster, seconds: float) -> list[int]:
    """Return how often each of several clients incremented one key."""

    def increment(_: int) -> int:
        with cluster.connect(30.0) as client:
            counter, count, until_s = client.namespace(_NAMESPACE), 0, time.monotonic() + seconds
            while time.monotonic() < until_s:
                counter.increment("contended")
                count += 1
        return count

    with ThreadPoolExecutor(_CONTENDERS) as threads:
        return list(threads.map(increment, range(_CONTENDERS)))
