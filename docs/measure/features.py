"""Throughput with TLS, a data directory or a strong namespace, as a share of a plain cluster's."""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from dynacache.bench.load.generator import fill
from dynacache.bench.load.job import Job
from dynacache.bench.options import BenchOptions
from dynacache.bench.rounds import Spread, cluster_job, ratio_of, run_checked, run_rounds
from dynacache.bench.systems import clusters
from dynacache.bench.throughput import load_fields

_PLAIN = "none"
_DISK = "persistence.data_dir=data{port}"
_FEATURES: dict[str, dict[str, list[str]]] = {
    "tls": {"TLS": []},
    "persistence": {
        f"data directory, fsync {each}": [_DISK, f"persistence.fsync={each}"] for each in ("everysec", "always")
    },
    "strong": {"strong namespace": []},
}
"""By feature, the clusters to measure and their settings."""


def measure_features(options: BenchOptions) -> list[tuple[str, str, Spread]]:
    """Return the feature, the build and the share of its sets. Raises ValueError."""
    variants = [("", _PLAIN, list[str]()), *((flag, *each) for flag in _FEATURES for each in _FEATURES[flag].items())]
    with contextlib.ExitStack() as stack:
        jobs = {
            (feature, system): job
            for flag, feature, settings in variants
            for system, job in stack.enter_context(_started(options, flag, settings)).items()
        }
        (sides,) = run_rounds({"sets": jobs}, options.rounds_wanted, run_checked).values()
    return [
        (*side, ratio_of(outcomes, sides[_PLAIN, side[1]])) for side, outcomes in sides.items() if side[0] != _PLAIN
    ]


@contextlib.contextmanager
def _started(options: BenchOptions, flag: str, settings: list[str]) -> Iterator[dict[str, Job]]:
    """Start a cluster of each build, write every key, and yield their jobs."""
    fields, client = load_fields(options), dict[str, Any]()
    with tempfile.TemporaryDirectory() as folder:
        if flag == "tls":
            from dynacache.security.tls.authority import Authority  # loads `cryptography`

            secret, authority = os.urandom(16).hex(), Authority.create()
            Path(folder, "secret").write_text(secret)
            ca = str(authority.save(Path(folder), "ca")[0])
            cert, key = authority.issue("node", ["127.0.0.1"], days=1).save(Path(folder), "node")
            settings = [f"network.secret_file={folder}/secret", f"tls.cert={cert}", f"tls.key={key}", f"tls.ca={ca}"]
            fields, client = fields | {"secret": secret, "tls_ca": ca}, {"secret": secret, "tls": ca}
        with clusters(options, settings, client=client) as started:
            jobs = {}
            for name, (_, cluster) in started.items():
                if flag == "strong":
                    with cluster.connect(30.0) as cache:
                        cache.namespace(flag).configure({"mode": "strong"})
                jobs[name] = cluster_job(options, cluster, namespace=flag if flag == "strong" else "", **fields)
                fill(jobs[name])
            yield jobs
