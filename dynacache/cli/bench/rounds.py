"""Run the sides of a comparison in alternating order, and summarise the rounds.

Ratios pair runs that were adjacent in time, so a slow period of the machine affects both sides.
"""

import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

import attrs

from dynacache.cli.bench.load.connect import routed
from dynacache.cli.bench.load.generator import run_generator
from dynacache.cli.bench.load.job import Job, Outcome
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.report import log
from dynacache.cli.harness.local_cluster import LocalCluster
from dynacache.cli.harness.processes import Child
from dynacache.cli.harness.resources import cpu_seconds

K = TypeVar("K")
S = TypeVar("S")
T = TypeVar("T")

OURS = "dynacache"
REDIS = "redis"


def job_for(options: BenchOptions, port: int, servers: Sequence[Child], **fields: Any) -> Job:
    """Return a job for one local server, with the options that all benchmarks take."""
    job = Job(
        "dynacache",
        (("127.0.0.1", port),),
        connections=options.connections,
        value_bytes=options.value_size(),
        key_count=options.keys_wanted,
        warmup_s=min(0.3, options.seconds_wanted / 4),
        seconds=options.seconds_wanted,
        watch=tuple(server.pid for server in servers),
    )
    return attrs.evolve(job, **fields)


def cluster_job(options: BenchOptions, cluster: LocalCluster, **fields: Any) -> Job:
    """Return a job for all nodes of a local cluster."""
    return routed(job_for(options, cluster.ports[0], cluster.children, **fields))


def changed(jobs: Mapping[str, Job], **fields: Any) -> dict[str, Job]:
    """Change the same fields in several jobs."""
    return {name: attrs.evolve(job, **fields) for name, job in jobs.items()}


def run_rounds(cases: Mapping[str, Mapping[K, S]], rounds: int, run: Callable[[S], T]) -> dict[str, dict[K, list[T]]]:
    """Run every side of every case in each round. Return the results by case and side."""
    found: dict[str, dict[K, list[T]]] = {case: {name: [] for name in sides} for case, sides in cases.items()}
    for number in range(rounds):
        for case, sides in cases.items():
            for name in reversed(list(sides)) if number % 2 else sides:
                log(f"round {number + 1} of {rounds}: {case}, {name}")
                found[case][name].append(run(sides[name]))
    return found


@attrs.frozen
class Spread:
    """A median and the extremes."""

    median: float
    lowest: float
    highest: float

    def __str__(self) -> str:
        digits = 0 if self.median >= 20 else 1 if self.median >= 2 else 2
        return f"{self.median:,.{digits}f} ({self.lowest:,.{digits}f} to {self.highest:,.{digits}f})"


def spread_of(values: Sequence[float]) -> Spread:
    """Summarise at least one value."""
    return Spread(statistics.median(values), min(values), max(values))


def ratio_of(ours: Sequence[Any], theirs: Sequence[Any], figure: str = "rate") -> Spread:
    """Divide an attribute of two sides, round by round. Raises ValueError if a round had no replies."""
    if not all(getattr(each, figure) for each in theirs):
        raise ValueError("a round had no replies")
    return spread_of([getattr(mine, figure) / getattr(other, figure) for mine, other in zip(ours, theirs, strict=True)])


@attrs.frozen
class Summary:
    """The rounds of one job. CPU times are medians, per request."""

    rate: Spread
    p50_ms: Spread
    p99_ms: Spread
    p999_ms: Spread
    server_cpu_us: float | None
    generator_cpu_us: float
    generator_share: float
    """The share of one core that the load generator used."""
    failures: int
    misses: int
    unanswered: int
    late_ms: float


def summarise(outcomes: Sequence[Outcome]) -> Summary:
    """Summarise the rounds of one job. Raises ValueError if there was no reply at all."""
    served = [outcome for outcome in outcomes if outcome.requests]
    if not served:
        raise ValueError("no request was answered in any round")
    return Summary(
        rate=spread_of([each.rate for each in served]),
        p50_ms=spread_of([each.p50_ms for each in served]),
        p99_ms=spread_of([each.p99_ms for each in served]),
        p999_ms=spread_of([each.p999_ms for each in served]),
        server_cpu_us=statistics.median(each.server_cpu_s / each.requests * 1e6 for each in served) or None,
        generator_cpu_us=statistics.median(each.generator_cpu_s / each.requests * 1e6 for each in served),
        generator_share=statistics.median(each.generator_cpu_s / each.seconds for each in served),
        failures=sum(each.failures for each in outcomes),
        misses=sum(each.misses for each in outcomes),
        unanswered=sum(each.unanswered for each in outcomes),
        late_ms=statistics.median(each.late_ms for each in served),
    )


@attrs.frozen
class Calls:
    """One round of calls through a client library in this process. CPU times are per call."""

    rate: float
    client_cpu_us: float
    server_cpu_us: float


def measure_calls(run: Callable[[], tuple[int, float]], server_pids: Sequence[int]) -> Calls:
    """Measure a function that returns how many calls it made, and the seconds that they took."""

    def used_s() -> tuple[float, float]:
        return time.process_time(), sum(cpu_seconds(pid) or 0.0 for pid in server_pids)

    before = used_s()
    count, seconds = run()
    return Calls(count / seconds, *((end - start) * 1e6 / count for start, end in zip(before, used_s(), strict=True)))


def median_of(rounds: Sequence[Any], figure: str) -> float:
    """Return the median of an attribute."""
    return float(statistics.median(getattr(each, figure) for each in rounds))


def run_checked(job: Job) -> Outcome:
    """Run a job. Raises ValueError unless every request was served."""
    outcome = run_generator(job)
    if outcome.failures or outcome.misses or outcome.unanswered or not outcome.requests:
        raise ValueError(f"not every request was served: {outcome}")
    return outcome
