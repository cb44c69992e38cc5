"""The load generator. It runs in its own process, so that its CPU time can be told apart from the servers'."""

import contextlib
import gc

from dynacache.bench.isolation import run_isolated
from dynacache.bench.load.closed_loop import run_closed
from dynacache.bench.load.connect import open_connections
from dynacache.bench.load.dialects import DEPTH_LIMIT, dialect_of
from dynacache.bench.load.job import Job, Outcome
from dynacache.bench.load.open_loop import run_open
from dynacache.bench.load.stream import requests_for

__all__ = ["run_generator", "run_job"]

_SETUP_S = 60.0


def run_job(job: Job) -> Outcome:
    """Run a job in this process."""
    if not 1 <= job.depth <= DEPTH_LIMIT:
        raise ValueError(f"depth: got {job.depth}, expected a number between 1 and {DEPTH_LIMIT}")
    if job.connections < 1 or not job.targets:
        raise ValueError("expected at least one connection and one server")
    dialect = dialect_of(job)
    streams = requests_for(job)
    with contextlib.ExitStack() as stack:
        connections = open_connections(job, stack)
        run = run_open if job.rate else run_closed
        return run(job, connections, dialect, streams)


def run_generator(job: Job) -> Outcome:
    """Run a job in a fresh process. Raises StartFailed."""
    timeout_s = None if job.requests else _SETUP_S + job.warmup_s + job.seconds + 3 * job.timeout_s
    return run_isolated(_run_without_gc, job, timeout_s=timeout_s)


def _run_without_gc(job: Job) -> Outcome:
    gc.disable()
    return run_job(job)
