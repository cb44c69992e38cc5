"""The default benchmark: GET and SET against a cluster, and optionally against Redis.

Both systems get the same requests from the same generator. Every key is written first, so any miss is an error.
"""

import contextlib
import os
import platform
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import attrs

from dynacache.bench.load.generator import run_generator
from dynacache.bench.load.job import Job
from dynacache.bench.load.topology import topology_of
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import start_redis
from dynacache.bench.throughput.report import throughput_report
from dynacache.bench.throughput.rounds import Case, run_rounds
from dynacache.cli.output import Result
from dynacache.harness.local_cluster import running_cluster
from dynacache.harness.processes import ProcessGroup, StartFailed
from dynacache.types import Level

__all__ = ["OURS", "REDIS", "REDIS_BATCH", "cases_of", "fill", "job_for", "measure_throughput"]

OURS = "dynacache"
REDIS = "redis"
REDIS_BATCH = "redis, one WAIT for all"
_NODE_MEMORY = "1GiB"


def _value_bytes(options: BenchOptions) -> int:
    if options.value_bytes is not None:
        return options.value_bytes
    return 1024 if options.rate else 512


def measure_throughput(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Run the benchmark. Raises StartFailed."""
    with ProcessGroup() as group, contextlib.ExitStack() as stack:
        jobs = {OURS: _our_job(options, stack)}
        version = ""
        if options.against is not None:
            servers = start_redis(group)
            version = servers.version
            jobs[REDIS] = attrs.evolve(
                jobs[OURS],
                dialect="redis",
                targets=(("127.0.0.1", servers.ports[0]),),
                owners=None,
                secret="",
                watch=tuple(child.pid for child in servers.children),
            )
        for name, job in jobs.items():
            fill(name, job, log)
        cases = cases_of(options, jobs)
        found = run_rounds(cases, options.rounds_wanted, run_generator, log)
    return throughput_report(_settings(options, version), found, bool(options.rate))


def fill(name: str, job: Job, log: Callable[[str], None]) -> None:
    """Write every key of a job once. Raises StartFailed."""
    log(f"filling {name} with {job.key_count:,} keys")
    filled = run_generator(attrs.evolve(job, sequence=True, depth=16, warmup_s=0.0, rate=0.0, requests=0))
    if filled.failures:
        raise StartFailed(f"{filled.failures} writes failed while filling {name}")


def _our_job(options: BenchOptions, stack: contextlib.ExitStack) -> Job:
    """The job for our side, without depth and shares; starts the cluster where none was named."""
    if options.server:
        return job_for(options, options.address, options.read_secret(), str(options.tls_ca or ""))
    cluster = stack.enter_context(running_cluster(options.nodes, _NODE_MEMORY))
    return job_for(options, cluster.addresses[0], watch=[child.pid for child in cluster.children])


def job_for(options: BenchOptions, address: str, secret: str = "", tls_ca: str = "", watch: Sequence[int] = ()) -> Job:
    """Return the job for the cluster at an address, whose nodes have the process ids ``watch``."""
    topology = topology_of(address, secret, tls_ca=tls_ca)
    return Job(
        dialect="dynacache",
        targets=topology.targets,
        owners=topology.owners,
        connections=options.connections,
        value_bytes=_value_bytes(options),
        read_level=Level[options.read_level.upper()],
        write_level=Level[options.write_level.upper()],
        key_count=options.keys_wanted,
        zipf_exponent=options.zipf,
        trace=str(options.trace.resolve()) if options.trace else "",
        seed=options.seed,
        seconds=options.seconds_wanted,
        requests=options.requests,
        watch=tuple(watch),
        secret=secret,
        tls_ca=tls_ca,
    )


def cases_of(options: BenchOptions, jobs: Mapping[str, Job]) -> list[Case]:
    """The shapes of load that the options ask for."""
    if options.rate:
        share = 0.8 if options.read_share is None else options.read_share
        return [
            Case(f"{rate:,.0f} requests/s, {share:.0%} reads", _changed(jobs, rate=rate, read_share=share))
            for rate in options.rate
        ]
    cases = []
    for depth in options.depth or (1, 16):
        if options.read_share is not None:
            name = f"{options.read_share:.0%} reads, depth {depth}"
            cases.append(Case(name, _changed(jobs, depth=depth, read_share=options.read_share)))
            continue
        writes = _changed(jobs, depth=depth, read_share=0.0)
        if REDIS in writes and depth > 1:
            writes[REDIS_BATCH] = attrs.evolve(writes[REDIS], wait="batch")
        cases.append(Case(f"SET, depth {depth}", writes))
        cases.append(Case(f"GET, depth {depth}", _changed(jobs, depth=depth, read_share=1.0)))
    return cases


def _changed(jobs: Mapping[str, Job], **changes: Any) -> dict[str, Job]:
    return {name: attrs.evolve(job, **changes) for name, job in jobs.items()}


def _settings(options: BenchOptions, redis_version: str) -> dict[str, Any]:
    """What the report says about how it came about."""
    settings = {
        "python": platform.python_version(),
        "system": f"{platform.system()} {platform.machine()}",
        "processors": os.cpu_count(),
        "nodes": options.nodes if not options.server else None,
        "connections": options.connections,
        "value_bytes": _value_bytes(options),
        "keys": options.keys_wanted,
        "zipf": options.zipf,
        "read_level": options.read_level,
        "write_level": options.write_level,
        "rounds": options.rounds_wanted,
        "seconds": options.seconds_wanted,
    }
    return settings | ({"redis": redis_version} if redis_version else {})
