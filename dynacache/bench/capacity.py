"""`dynacache bench --capacity`: the nodes that a request rate needs, from CPU time measured on real sockets.

The CPU time of all nodes is divided by the requests that they served, so it includes system calls, replication and
background work. It depends on how many requests share a turn, so three kinds of load are measured.
"""

import math
from collections.abc import Callable
from typing import Any, Final

import attrs

from dynacache.bench.load.generator import run_generator
from dynacache.bench.load.job import Job
from dynacache.bench.load.topology import topology_of
from dynacache.bench.options import BenchOptions
from dynacache.bench.throughput.rounds import Case, run_rounds, summarise
from dynacache.cli.output import Result, Table
from dynacache.harness.local_cluster import running_cluster
from dynacache.types import Level

__all__ = ["measure_capacity", "nodes_for"]

_RATES: Final = (100_000.0, 1_000_000.0)
_CORE_SHARE: Final = 0.6
"""The share of its core that the busiest node may use."""
_SKEW: Final = 1.25
"""The load of the busiest node over the mean."""
_REPLICAS: Final = 3


def nodes_for(requests_per_s: float, cpu_us: float) -> int:
    """Return the nodes that serve a rate with one of them down, if a request costs all nodes together ``cpu_us``."""
    cores = requests_per_s * cpu_us / 1e6
    return max(_REPLICAS, math.ceil(cores * _SKEW / _CORE_SHARE)) + 1


def measure_capacity(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Run the benchmark. Raises StartFailed, or ValueError if a request fails or CPU time cannot be read."""
    share, rates = 0.8 if options.read_share is None else options.read_share, options.rate or _RATES
    many = options.connections
    loads = {"one request at a time": (1, 1), f"{many} connections": (many, 1), f"{many} pipelines of 16": (many, 16)}
    with running_cluster(options.nodes, "1GiB") as cluster:
        topology = topology_of(cluster.addresses[0], "")
        job = Job(
            "dynacache",
            topology.targets,
            owners=topology.owners,
            value_bytes=1024 if options.value_bytes is None else options.value_bytes,
            read_level=Level[options.read_level.upper()],
            write_level=Level[options.write_level.upper()],
            key_count=options.keys_wanted,
            seconds=options.seconds_wanted,
            watch=tuple(child.pid for child in cluster.children),
        )
        run_generator(attrs.evolve(job, sequence=True, depth=16, warmup_s=0.0))
        cases = [
            _case(name, attrs.evolve(job, connections=count, depth=depth)) for name, (count, depth) in loads.items()
        ]
        found = run_rounds(cases, options.rounds_wanted, run_generator, log)
    records: list[dict[str, Any]] = []
    for name, outcomes in found.items():
        read, write = summarise(outcomes["read"]), summarise(outcomes["write"])
        if read.failures or read.misses or write.failures:
            raise ValueError(f"{name}: {read.failures + write.failures} requests failed and {read.misses} missed")
        if read.server_cpu_us is None or write.server_cpu_us is None:
            raise ValueError("this system does not report the CPU time of other processes")
        mix_us = share * read.server_cpu_us + (1 - share) * write.server_cpu_us
        costs = {"read_cpu_us": read.server_cpu_us, "write_cpu_us": write.server_cpu_us, "mix_cpu_us": mix_us}
        sizes = {f"nodes_for_{rate:.0f}": nodes_for(rate, mix_us) for rate in rates}
        records.append({"load": name, **{what: round(us, 1) for what, us in costs.items()}, **sizes})
    columns = ("load", "read µs", "write µs", f"{share:.0%} reads µs", *(f"nodes for {rate:,.0f}/s" for rate in rates))
    rows = tuple(tuple(record.values()) for record in records)
    return Result({"capacity": records}, tables=(Table("CPU time of all nodes per request", columns, rows),))


def _case(name: str, job: Job) -> Case:
    return Case(name, {"read": attrs.evolve(job, read_share=1.0), "write": attrs.evolve(job, read_share=0.0)})
