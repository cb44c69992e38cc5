"""What TLS, a data directory, a strong namespace and the pure build cost.

A cluster with the feature takes turns with a plain one. Both are new for each feature, because nodes go on working for
a while after a saturating load.
"""

import contextlib
import os
from collections.abc import Iterator
from typing import NamedTuple
from unittest import mock

from dynacache.cli.bench.credentials import temporary_credentials
from dynacache.cli.bench.load.generator import fill
from dynacache.cli.bench.load.job import Job
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.rounds import changed, cluster_job, run_checked, run_rounds
from dynacache.cli.bench.systems import our_cluster
from dynacache.cli.bench.throughput import load_fields
from dynacache.cli.harness.local_cluster import LocalCluster
from dynacache.common.extensions.loading import VARIABLE, Mode

PLAIN = "plain"
PRODUCTION = "TLS and `--fsync everysec`"
CPU_COLUMN = "CPU time per request"
_STRONG_NAMESPACE = "strong"


class Feature(NamedTuple):
    """How a cluster differs from a plain one."""

    has_tls: bool = False
    fsync: str = ""
    """Empty for no data directory."""
    is_strong: bool = False
    is_pure: bool = False


FEATURES = {
    "TLS": Feature(has_tls=True),
    "`--fsync everysec`": Feature(fsync="everysec"),
    "`--fsync always`": Feature(fsync="always"),
    PRODUCTION: Feature(has_tls=True, fsync="everysec"),
    "Strong namespace": Feature(is_strong=True),
    "Pure Python build": Feature(is_pure=True),
}

Rounds = dict[str, list[float]]
"""A figure of each round, for the feature and for `PLAIN`."""


def measure_feature(options: BenchOptions, name: str) -> tuple[Rounds, Rounds]:
    """Return the nodes' CPU time per request at a steady rate, and the highest rate of sets. Raises ValueError."""
    with started(options, Feature()) as (_, plain), started(options, FEATURES[name]) as (_, featured):
        jobs = {name: featured, PLAIN: plain}
        steady = changed(jobs, rate=options.rate[0], read_share=0.8)
        (cpu_s,) = run_rounds({"steady": steady}, options.rounds_wanted, _cpu_per_request_s).values()
        (rates,) = run_rounds({"sets": jobs}, options.rounds_wanted, lambda job: run_checked(job).rate).values()
    return cpu_s, rates


def _cpu_per_request_s(job: Job) -> float:
    outcome = run_checked(job)
    return outcome.server_cpu_s / outcome.requests


@contextlib.contextmanager
def started(options: BenchOptions, feature: Feature) -> Iterator[tuple[LocalCluster, Job]]:
    """Start a cluster, write every key, and yield it with a job of sets. Raises StartFailed."""
    with contextlib.ExitStack() as stack:
        fields = load_fields(options)
        settings: list[str] = []
        client: dict[str, str] = {}
        if feature.has_tls:
            files = stack.enter_context(temporary_credentials())
            settings += files.tls_settings
            client = files.tls_client
            fields |= {"secret": files.secret, "tls_ca": files.ca}
        if feature.fsync:
            settings += ["persistence.data_dir=data{port}", f"persistence.fsync={feature.fsync}"]
        with mock.patch.dict(os.environ, {VARIABLE: Mode.OFF.value} if feature.is_pure else {}):
            cluster = stack.enter_context(our_cluster(options, settings, client=client))
        if feature.is_strong:
            with cluster.connect(30.0) as cache:
                cache.namespace(_STRONG_NAMESPACE).configure({"mode": "strong"})
            fields["namespace"] = _STRONG_NAMESPACE
        job = cluster_job(options, cluster, **fields)
        fill(job)
        yield cluster, job
