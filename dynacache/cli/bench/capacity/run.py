"""Finds the request rate at which a node with its own core is 60% busy, and from it the size of a cluster.

The other nodes of a large cluster soon saturate their shared cores. So it gets two estimates:

- *Scaled*: the curve of three nodes, times the ratio of both clusters' CPU use at the larger one's highest rate. This
  is somewhat optimistic, because in a busy cluster of three, more writes share their messages.
- *Extended*: the line through its own two highest rates. This is pessimistic, because a request costs less at a busier
  node.
"""

import itertools
import math
import statistics
from collections.abc import Sequence

import attrs

from dynacache.cli.bench.capacity.hit_load import LOAD
from dynacache.cli.bench.capacity.hits import measure_hits
from dynacache.cli.bench.capacity.one_node import Measure, Point, cores, pinned_cluster, protocol_load
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.report import Record, log, table
from dynacache.cli.output import Result

LOADS = {"native": "dynacache", "Redis, behind a balancer": "redis", "HTTP, behind a balancer": "http"}
"""The dialect of each load."""

_FIRST_RATE = 125.0
_STEP_FACTOR = 1.8
_STEPS_LIMIT = 12
_LEAST_PART = 0.2
_LEAST_MARGINAL_SHARE = 1 / 3
"""A further request costs at least this share of the mean. A flatter line is noise, and would promise any rate."""
_RATES = (100_000.0, 1_000_000.0)
_CORE_SHARE = 0.6
"""The share of its core that the busiest node may use."""
SKEW = 1.25
"""The load of the busiest node over the mean."""
_REPLICAS = 3


def nodes_for(requests_per_s: float, cpu_us: float) -> int:
    """Return the nodes that serve a rate with one of them down, if a request costs all nodes together ``cpu_us``."""
    cores = requests_per_s * cpu_us / 1e6
    return max(_REPLICAS, math.ceil(cores * SKEW / _CORE_SHARE)) + 1


def rate_at(curve: Sequence[Point], core_share: float) -> float:
    """Return the rate at which a curve of two or more points reaches a share of the core, between or beyond them."""
    pairs = list(itertools.pairwise(curve))
    low, high = next(((low, high) for low, high in pairs if high.core_share >= core_share), pairs[-1])
    if high.core_share <= low.core_share or high.rate <= low.rate or core_share <= low.core_share:
        return high.rate * core_share / high.core_share
    slope = (high.core_share - low.core_share) / (high.rate - low.rate)
    least_slope = _LEAST_MARGINAL_SHARE * high.core_share / high.rate
    return high.rate + (core_share - high.core_share) / max(slope, least_slope)


def scaled_rate(curve: Sequence[Point], of_three: Sequence[Point]) -> float:
    """Return the scaled estimate. Both curves were measured at the same steps."""
    step = min(len(curve), len(of_three)) - 1
    growth = (curve[step].core_share / curve[step].rate) / (of_three[step].core_share / of_three[step].rate)
    return rate_at(of_three, _CORE_SHARE / growth)


@attrs.frozen
class _Costs:
    """One load on one cluster."""

    curves: list[list[Point]]
    """One for each round."""
    read_us: float
    write_us: float
    """The cost of each kind alone, at its rate in the mix. Both include the node's background work."""


def _curve(measure: Measure, read_share: float) -> list[Point]:
    """Raise the rate until the node is busy enough, or the other cores are too busy. The first two points count."""
    curve: list[Point] = []
    for step in range(_STEPS_LIMIT):
        point = measure(_FIRST_RATE * _STEP_FACTOR**step, read_share)
        if point.is_distorted and len(curve) >= 2:
            break
        if point.is_distorted:
            log("a low rate was not served in time, so the result is unreliable")
        curve.append(point)
        if len(curve) >= 2 and (point.is_distorted or point.core_share >= _CORE_SHARE):
            break
    return curve


def _costs_of(measure: Measure, read_share: float, rounds: int) -> _Costs:
    for _ in range(2):  # a node works out each partition's route when it first needs it
        measure(2 * _FIRST_RATE, read_share)
    curves = [_curve(measure, read_share) for _ in range(rounds)]
    rate = curves[-1][-1].rate
    reads = measure(rate * max(read_share, _LEAST_PART), 1.0)
    writes = measure(rate * max(1 - read_share, _LEAST_PART), 0.0)
    return _Costs(curves, *(1e6 * each.core_share / each.rate for each in (reads, writes)))


def _costs(options: BenchOptions, read_share: float) -> dict[str, _Costs]:
    found = {}
    with pinned_cluster(options) as cluster:
        for load, dialect in LOADS.items():
            log(f"{options.nodes} nodes: {load}")
            with protocol_load(options, cluster, dialect) as measure:
                found[load] = _costs_of(measure, read_share, options.rounds_wanted)
    return found


def measure_capacity(options: BenchOptions) -> Result:
    """Run the benchmark. Raises StartFailed."""
    if not cores()[0]:
        log("a node cannot have a core to itself here, so the result is unreliable")
    costs = measure_costs(options)
    hits = measure_hits(options)
    mix = f"the mix has {_read_share(options):.0%} reads"
    tables = (
        table(f"CPU time of all nodes per request, at {_CORE_SHARE:.0%} of a core each; {mix}", costs),
        table(f"Latency of hits on a server with its own core, at {LOAD['rate']:,.0f} requests/s in all", hits),
    )
    return Result({"capacity": costs, "hit_latency": hits}, tables=tables)


def _read_share(options: BenchOptions) -> float:
    return 0.8 if options.read_share is None else options.read_share


def measure_costs(options: BenchOptions) -> list[Record]:
    """Return the CPU time and the numbers of nodes for each protocol. Raises StartFailed."""
    share = _read_share(options)
    found = _costs(options, share)
    of_three = _costs(attrs.evolve(options, nodes=_REPLICAS), share) if options.nodes > _REPLICAS else found
    rows = []
    for load, costs in found.items():
        if max(curve[-1].core_share for curve in of_three[load].curves) < _CORE_SHARE / 3:
            log(f"{load}: the node never got busy, so the result is unreliable; use an idle machine")
        scaled = list(map(scaled_rate, costs.curves, of_three[load].curves))
        extended = [rate_at(curve, _CORE_SHARE) for curve in costs.curves]
        mix_us, extended_us = (1e6 * _CORE_SHARE / statistics.median(rates) for rates in (scaled, extended))
        row: dict[str, object] = {"load": load}
        cpu_us = {"read_cpu_us": costs.read_us, "write_cpu_us": costs.write_us, "mix_cpu_us": mix_us}
        row |= {name: round(each, 1) for name, each in cpu_us.items()}
        for rate in options.rate or _RATES:
            row[f"nodes_for_{rate:.0f}"] = nodes_for(rate, mix_us)
            row[f"most_for_{rate:.0f}"] = nodes_for(rate, max(mix_us, extended_us))
        rows.append(row)
    return rows
