"""`dynacache bench --tls`: the same load on a plain cluster, on one with TLS, and on that one with a token."""

import contextlib
import os
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

import attrs

from dynacache.bench.load.generator import run_generator
from dynacache.bench.load.job import Job
from dynacache.bench.options import BenchOptions
from dynacache.bench.targets import Target, with_targets
from dynacache.bench.throughput.rounds import ratio_of, run_rounds, summarise
from dynacache.bench.throughput.run import cases_of, fill, job_for
from dynacache.cli.output import Result, Table
from dynacache.harness.local_cluster import LocalCluster, running_cluster
from dynacache.wire.credentials import format_token, verifier_of

__all__ = ["LOSS_LIMIT_PERCENT", "measure_tls"]

LOSS_LIMIT_PERCENT: Final = 25.0
_PLAIN, _TLS, _TOKEN = "plain", "TLS", "TLS and token"


def measure_tls(options: BenchOptions, log: Callable[[str], None]) -> Result:
    """Start both clusters and alternate between them. Raises StartFailed or ValueError."""
    options = attrs.evolve(options, seconds=options.seconds or 1.0, rate=())
    with contextlib.ExitStack() as stack:
        jobs = _jobs(options, stack)
        for name in (_PLAIN, _TLS):
            fill(name, jobs[name], log)
        found = run_rounds(cases_of(options, jobs), options.rounds_wanted, run_generator, log)
    rows, targets = [], []
    for case, outcomes in found.items():
        for name, own in outcomes.items():
            summary, ratio = summarise(own), ratio_of(own, outcomes[_PLAIN], lambda outcome: outcome.rate)
            if ratio is None or summary.failures or summary.misses:
                raise ValueError(f"{case}, {name}: requests failed")
            share = round(100 * ratio.median, 1)
            figures = {"requests_per_s": round(summary.rate.median), "percent_of_plain": share}
            rows.append({"case": case, "cluster": name, **figures, "node_cpu_us": round(summary.server_cpu_us or 0, 1)})
            if name == _TLS:
                label = f"% of throughput lost to TLS: {case}"
                targets.append(Target(f"tls_loss_percent {case}", round(100 - share, 1), LOSS_LIMIT_PERCENT, label))
    columns = ("case", "cluster", "requests/s", "% of plain", "node CPU µs per request")
    table = Table("Throughput with TLS", columns, tuple(tuple(row.values()) for row in rows))
    return with_targets({"tls": rows}, (table,), targets)


def _jobs(options: BenchOptions, stack: contextlib.ExitStack) -> dict[str, Job]:
    from dynacache.security.tls.authority import Authority  # loads `cryptography`

    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    secret, token, authority = os.urandom(16).hex(), format_token(os.urandom(32)), Authority.create()
    (folder / "secret").write_text(secret)
    ca = str(authority.save(folder, "ca")[0])
    cert, key = authority.issue("node", ["127.0.0.1"], days=1).save(folder, "node")

    def start(*settings: str, **client: str) -> LocalCluster:
        settings = (f"network.secret_file={folder / 'secret'}", *settings)
        return stack.enter_context(
            running_cluster(options.nodes, "1GiB", settings, client={"secret": secret, **client})
        )

    def job(cluster: LocalCluster, credential: str, tls_ca: str = "") -> Job:
        return job_for(options, cluster.addresses[0], credential, tls_ca, [child.pid for child in cluster.children])

    plain, secured = start(), start(f"tls.cert={cert}", f"tls.key={key}", f"tls.ca={ca}", tls=ca)
    secured.order(0, "token_create", name="bench", role="write", prefixes=["key:"], hash=verifier_of(token).hex())
    return {_PLAIN: job(plain, secret), _TLS: job(secured, secret, ca), _TOKEN: job(secured, token, ca)}
