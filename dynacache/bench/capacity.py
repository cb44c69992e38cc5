"""`dynacache bench --capacity`: the nodes that a request rate needs, from CPU time measured on real sockets.

The CPU time of all nodes is divided by the requests that they served, so it includes system calls, replication and
background work. It depends on how many requests share a turn, so three kinds of load are measured.
"""

import contextlib
import math
from collections.abc import Sequence

import attrs

from dynacache.bench.load.generator import fill
from dynacache.bench.options import BenchOptions
from dynacache.bench.report import table
from dynacache.bench.rounds import cluster_job, run_checked, run_rounds, summarise
from dynacache.bench.systems import clusters
from dynacache.bench.throughput import level_fields
from dynacache.cli.output import Result

_RATES = (100_000.0, 1_000_000.0)
_CORE_SHARE = 0.6
"""The share of its core that the busiest node may use."""
_SKEW = 1.25
"""The load of the busiest node over the mean."""
_REPLICAS = 3
_LOADS = {"one request at a time": (0, 1), "16 connections per node": (16, 1), "a pipeline of 32 per node": (1, 32)}
"""The connections per node, or 0 for one in all, and their depth."""


def nodes_for(requests_per_s: float, cpu_us: float) -> int:
    """Return the nodes that serve a rate with one of them down, if a request costs all nodes together ``cpu_us``."""
    cores = requests_per_s * cpu_us / 1e6
    return max(_REPLICAS, math.ceil(cores * _SKEW / _CORE_SHARE)) + 1


def measure_capacity(options: BenchOptions, sizes: Sequence[int] = ()) -> Result:
    """Measure clusters of these sizes, or of --nodes. Raises ValueError if a request fails."""
    share = 0.8 if options.read_share is None else options.read_share
    fields = level_fields(options) | {"value_bytes": options.value_size(1024), "read_share": share}
    jobs = {}
    with contextlib.ExitStack() as stack:
        for nodes in sizes or (options.nodes,):
            for name, (_, cluster) in stack.enter_context(clusters(attrs.evolve(options, nodes=nodes))).items():
                jobs[name, nodes] = job = cluster_job(options, cluster, **fields)
                fill(job)
        cases = {
            load: {
                side: attrs.evolve(job, connections=per_node * len(job.targets) or 1, depth=depth)
                for side, job in jobs.items()
            }
            for load, (per_node, depth) in _LOADS.items()
        }
        found = run_rounds(cases, options.rounds_wanted, run_checked)
    rows = []
    for load, sides in found.items():
        for (name, nodes), outcomes in sides.items():
            if (cpu_us := summarise(outcomes).server_cpu_us) is None:
                raise ValueError("this system does not report the CPU time of other processes")
            needed = {f"nodes_for_{rate:.0f}": nodes_for(rate, cpu_us) for rate in options.rate or _RATES}
            rows.append({"load": load, "system": name, "nodes": nodes, "mix_cpu_us": round(cpu_us, 1), **needed})
    title = f"CPU time of all nodes per request, with {share:.0%} reads"
    return Result({"capacity": rows}, tables=(table(title, rows),))
