"""`dynacache bench --tls`, `--persistence`, `--strong` and `--monitoring`: throughput with a feature and without."""

import contextlib
import os
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import attrs

from dynacache.bench.load.generator import fill
from dynacache.bench.load.job import Job
from dynacache.bench.options import BenchOptions
from dynacache.bench.report import table
from dynacache.bench.rounds import cluster_job, ratio_of, run_checked, run_rounds, summarise
from dynacache.bench.systems import clusters
from dynacache.bench.throughput import cases_of, load_fields
from dynacache.cli.output import Result

_PLAIN = "none"
_DISK = "persistence.data_dir=data{port}"
_FEATURES: dict[str, dict[str, list[str]]] = {
    "tls": {"TLS": []},
    "persistence": {
        f"data directory, fsync {each}": [_DISK, f"persistence.fsync={each}"] for each in ("everysec", "always")
    },
    "strong": {"strong namespace": []},
    "monitoring": {"metrics off": ["observability.metrics=false"]},
}
"""By flag, the clusters to measure and their settings."""


def measure_features(options: BenchOptions, flags: Sequence[str]) -> Result:
    """Send the default benchmark's load to a plain cluster and to one with each feature. Raises ValueError."""
    variants = [("", _PLAIN, list[str]()), *((flag, *each) for flag in flags for each in _FEATURES[flag].items())]
    with contextlib.ExitStack() as stack:
        jobs = {
            f"{system}: {feature}": job
            for flag, feature, settings in variants
            for system, job in stack.enter_context(_started(options, flag, settings)).items()
        }
        found = run_rounds(cases_of(attrs.evolve(options, rate=()), jobs), options.rounds_wanted, run_checked)
    records, rows = [], []
    for case, sides in found.items():
        for side, outcomes in sides.items():
            system, feature = side.split(": ")
            row = {"case": case, "system": system, "feature": feature, "per_s": summarise(outcomes).rate.median}
            ratio = ratio_of(outcomes, sides[f"{system}: {_PLAIN}"])
            records.append(row | {"ratio": attrs.asdict(ratio)})
            rows.append(row | {"ratio": ratio})
    return Result({"features": records}, tables=(table("throughput, and its ratio to a plain cluster's", rows),))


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
