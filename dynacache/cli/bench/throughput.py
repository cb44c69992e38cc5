"""The default benchmark: GET and SET against a cluster, and optionally against Redis and Valkey.

All systems get the same requests from the same generator. Every key is written first, so any miss is an error.
"""

import contextlib
import os
import platform
from collections.abc import Iterator, Mapping, Sequence

import attrs

from dynacache.cli.bench.load.connect import routed
from dynacache.cli.bench.load.generator import fill, run_generator
from dynacache.cli.bench.load.job import Job, Outcome
from dynacache.cli.bench.load.requests import TTL_S
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.report import Record, describe, log, table, with_errors
from dynacache.cli.bench.rounds import (
    OURS,
    REDIS,
    Summary,
    changed,
    cluster_job,
    job_for,
    ratio_of,
    run_rounds,
    summarise,
)
from dynacache.cli.bench.systems import our_cluster, rivals
from dynacache.cli.output import Result
from dynacache.common.parsing import parse_address
from dynacache.types import Level


def measure_throughput(options: BenchOptions) -> Result:
    """Run the benchmark. A failed, missed or unanswered request makes the exit code 1."""
    with filled_jobs(options) as (jobs, versions):
        job = jobs[OURS]
        load = {"connections": job.connections, "value_bytes": job.value_bytes, "keys": job.key_count}
        settings = settings_of(options) | load | {"zipf": options.zipf} | versions
        found = run_rounds(cases_of(options, jobs), options.rounds_wanted, run_generator)
    return throughput_report(settings, found, bool(options.rate))


@contextlib.contextmanager
def filled_jobs(options: BenchOptions) -> Iterator[tuple[dict[str, Job], dict[str, str]]]:
    """Start the systems and write every key. Yield a job for each, and the versions of those that are not dynacache."""
    fields = load_fields(options)
    with contextlib.ExitStack() as stack:
        jobs = {OURS: our_job(options, stack)}
        theirs = stack.enter_context(rivals()) if options.against else {}
        for name, servers in theirs.items():
            jobs[name] = job_for(options, servers.ports[0], servers.children, dialect="redis", **fields)
        for name, job in jobs.items():
            log(f"filling {name} with {job.key_count:,} keys")
            fill(job)
        yield jobs, {name: servers.version for name, servers in theirs.items()}


def our_job(options: BenchOptions, stack: contextlib.ExitStack) -> Job:
    """Return the job for the cluster at --server, or start a cluster, which the stack stops."""
    fields = load_fields(options)
    if options.server:
        access = {"secret": options.read_secret(), "tls_ca": str(options.tls_ca or "")}
        targets = (parse_address(options.address, "--server"),)
        return routed(job_for(options, 0, (), targets=targets, **access, **fields))
    return cluster_job(options, stack.enter_context(our_cluster(options)), **fields)


def settings_of(options: BenchOptions) -> Record:
    """Describe the machine, the cluster and the rounds."""
    return {
        "python": platform.python_version(),
        "system": f"{platform.system()} {platform.machine()}",
        "processors": os.cpu_count(),
        "nodes": None if options.server else options.nodes,
        "read_level": options.read_level,
        "write_level": options.write_level,
        "rounds": options.rounds_wanted,
        "seconds": options.seconds_wanted,
    }


def level_fields(options: BenchOptions) -> Record:
    """Return the consistency levels as fields of a job."""
    return {"read_level": Level[options.read_level.upper()], "write_level": Level[options.write_level.upper()]}


def load_fields(options: BenchOptions) -> Record:
    """Return the options that shape the default load, as fields of a job."""
    return level_fields(options) | {
        "value_bytes": options.value_size(1024 if options.rate else 512),
        "has_mixed_sizes": True,
        "ttl_s": TTL_S,
        "zipf_exponent": options.zipf,
        "trace": str(options.trace.resolve()) if options.trace else "",
        "seed": options.seed,
        "requests": options.requests,
    }


def cases_of(options: BenchOptions, jobs: Mapping[str, Job]) -> dict[str, dict[str, Job]]:
    """Return each system's job for each load that the options ask for."""
    if options.rate:
        share = 0.8 if options.read_share is None else options.read_share
        return {
            f"{rate:,.0f} requests/s, {share:.0%} reads": changed(jobs, rate=rate, read_share=share)
            for rate in options.rate
        }
    cases = {}
    for depth in options.depth or (1, 16):
        if options.read_share is not None:
            name = f"{options.read_share:.0%} reads, depth {depth}"
            cases[name] = changed(jobs, depth=depth, read_share=options.read_share)
            continue
        writes = cases[f"SET, depth {depth}"] = changed(jobs, depth=depth, read_share=0.0)
        if REDIS in writes and depth > 1:
            writes["redis, one WAIT for all"] = attrs.evolve(writes[REDIS], wait="batch")
        cases[f"GET, depth {depth}"] = changed(jobs, depth=depth, read_share=1.0)
    return cases


def throughput_report(settings: Record, found: Mapping[str, Mapping[str, Sequence[Outcome]]], is_open: bool) -> Result:
    """Report the outcomes of each case and system."""
    figures = {"p50": "p50_ms", "p99": "p99_ms"} if is_open else {"requests/s": "rate"}
    records = []
    rows = []
    ratio_rows = []
    errors = []
    for case, systems in found.items():
        summaries = {name: summarise(outcomes) for name, outcomes in systems.items()}
        for name, each in summaries.items():
            rows.append({"case": case, "system": name} | _row(each, is_open))
            counts = {"failed": each.failures, "missed": each.misses, "were not answered": each.unanswered}
            errors += [f"{case}, {name}: {count} requests {what}" for what, count in counts.items() if count]
        ratios = [
            {"against": name, "of": label} | attrs.asdict(ratio_of(systems[OURS], theirs, figure))
            for name, theirs in systems.items()
            for label, figure in figures.items()
            if name != OURS and all(each.requests for each in theirs)
        ]
        ratio_rows += [{"case": case} | ratio for ratio in ratios]
        by_system = {name: attrs.asdict(each) for name, each in summaries.items()}
        records.append({"case": case, "systems": by_system, "ratios": ratios})
    tables = [table(describe(settings), rows)]
    if ratio_rows:
        tables.append(table("ratios of dynacache, round by round", ratio_rows))
    return with_errors({"settings": settings, "cases": records}, tables, errors)


def _row(summary: Summary, is_open: bool) -> Record:
    return {
        "requests/s": summary.rate,
        "p50 ms": summary.p50_ms.median,
        "p99 ms": summary.p99_ms.median,
        "p99.9 ms": summary.p999_ms.median,
        "server us/request": summary.server_cpu_us,
        "generator us/request": summary.generator_cpu_us,
        "generator share": f"{summary.generator_share:.0%}",
    } | ({"sent late ms": summary.late_ms} if is_open else {})
