"""Throughput with metrics on against off, and p99 latency with viewers against without.

Each figure is the median ratio of rounds that ran next to each other, in alternating order.
"""

import contextlib
from collections.abc import Callable, Mapping

import attrs

from dynacache.bench.load.generator import run_generator
from dynacache.bench.load.job import Job, Outcome
from dynacache.bench.load.topology import topology_of
from dynacache.bench.monitoring.viewers import Viewers, http_address
from dynacache.bench.options import BenchOptions
from dynacache.bench.targets import Target, with_targets
from dynacache.bench.throughput.rounds import Case, ratio_of, run_rounds, spread_of
from dynacache.cli.output import Result, Table
from dynacache.harness.local_cluster import LocalCluster, running_cluster
from dynacache.harness.processes import StartFailed

__all__ = ["measure_monitoring"]

_ROUNDS = 7
_ROUND_S = 0.7
_LATENCY_FACTOR = 3
"""Latency rounds are this much longer, because viewers act only once a second."""
_RATE = 2_000.0
_THROUGHPUT_LOSS_PERCENT = 3
_P99_RISE_PERCENT = 20

_Rounds = Mapping[str, list[Outcome]]


def measure_monitoring(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Run the benchmark. Raises StartFailed."""
    rounds = options.rounds or _ROUNDS
    with running_cluster(options.nodes, "1GiB", ["http.port=0"]) as cluster:
        job = _filled(cluster, options)
        with running_cluster(options.nodes, "1GiB", ["http.port=0", "observability.metrics=false"]) as plain:
            jobs = {"with": job, "without": _filled(plain, options)}
            cases = [
                Case(f"metrics, depth {depth}", {name: attrs.evolve(each, depth=depth) for name, each in jobs.items()})
                for depth in options.depth or (1, 16)
            ]
            throughput = run_rounds(cases, rounds, run_generator, log)
        viewers = Viewers([http_address(child) for child in cluster.children])
        unwatched = attrs.evolve(job, rate=(*options.rate, _RATE)[0], seconds=job.seconds * _LATENCY_FACTOR)

        def run(job: Job) -> Outcome:
            with contextlib.nullcontext() if job is unwatched else viewers.watching():
                return run_generator(job)

        case = Case(
            f"viewers, {unwatched.rate:,.0f} requests/s", {"with": attrs.evolve(unwatched), "without": unwatched}
        )
        latency = run_rounds([case], rounds, run, log)
    return _report(throughput, latency, viewers.requests)


def _filled(cluster: LocalCluster, options: BenchOptions) -> Job:
    """Write every key, and return a job of 80 % reads for the cluster."""
    topology = topology_of(cluster.addresses[0], "")
    job = Job(
        "dynacache",
        topology.targets,
        owners=topology.owners,
        connections=options.connections,
        key_count=options.keys_wanted,
        seed=options.seed,
        warmup_s=0.2,
        seconds=options.seconds or _ROUND_S,
    )
    if failures := run_generator(attrs.evolve(job, sequence=True, depth=16, warmup_s=0.0)).failures:
        raise StartFailed(f"{failures} writes failed while filling the cluster")
    return attrs.evolve(job, read_share=0.8)


def _report(throughput: Mapping[str, _Rounds], latency: Mapping[str, _Rounds], requests: Mapping[str, int]) -> Result:
    comparisons, rows, targets, failed = [], [], [], 0
    for name, sides in {**throughput, **latency}.items():
        is_rate = name in throughput
        measure = _rate if is_rate else _p99_ms
        ratio = ratio_of(sides["with"], sides["without"], measure)
        if ratio is None:
            raise StartFailed(f"{name}: a round had no answers")
        medians = {side: spread_of([measure(each) for each in outcomes]).median for side, outcomes in sides.items()}
        unit = "requests/s" if is_rate else "p99 ms"
        comparisons.append({"name": name, "unit": unit, **medians, "ratio": attrs.asdict(ratio)})
        shown = (f"{medians[side]:,.{0 if is_rate else 2}f}" for side in ("with", "without"))
        rows.append((name, unit, *shown, f"{ratio.median:.3f} ({ratio.lowest:.2f} to {ratio.highest:.2f})"))
        if is_rate:
            targets.append(Target(f"{name}: % slower", round(100 - 100 * ratio.median, 1), _THROUGHPUT_LOSS_PERCENT))
        else:
            targets.append(Target(f"{name}: % higher p99", round(100 * ratio.median - 100, 1), _P99_RISE_PERCENT))
        failed += sum(each.failures + each.unanswered for outcomes in sides.values() for each in outcomes)
    table = Table("medians of alternating rounds", ("case", "unit", "with", "without", "ratio (range)"), tuple(rows))
    record = {"comparisons": comparisons, "http_requests": requests}
    return with_targets(record, [table], [*targets, Target("failed requests", failed, 0)])


def _rate(outcome: Outcome) -> float:
    return outcome.rate


def _p99_ms(outcome: Outcome) -> float:
    return outcome.latencies.p99_ms
