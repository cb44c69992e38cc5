"""The Kubernetes manifests' command line on five machines, behind HAProxy, through a new certificate and a restart.

The summary of the run reports the share of requests that succeeded. `DYNACACHE_TEST_RATE` sets the requests per second.
The soak has the other faults.
"""

import contextlib
import os
import pickle
import shutil
import subprocess
import sys
import time

import pytest

from dynacache.cli.harness.network_lab import NamespacesRefused, lab_of
from tests.processes.deployment import MACHINES, NODES, SERVICE, Deployment
from tests.processes.nodes import until

pytestmark = [pytest.mark.processes, pytest.mark.slow]

RATE = os.environ.get("DYNACACHE_TEST_RATE", "200")


@pytest.fixture
def deployment(tmp_path, missing):
    haproxy = shutil.which("haproxy") or missing(
        "haproxy", "HAProxy is not installed (Debian: apt-get install haproxy)"
    )
    with contextlib.ExitStack() as stack:
        try:
            lab = stack.enter_context(lab_of(MACHINES, "deployment"))
        except NamespacesRefused as refused:
            missing("namespaces", f"network namespaces are refused here: {refused}")
        made = stack.enter_context(contextlib.closing(Deployment(lab, tmp_path)))
        for node in NODES:
            made.start(node)
        made.await_whole()
        made.start_balancer(haproxy)
        yield made


def rotate_certificates(deployment):
    serial = deployment.issue_certificate()
    until(lambda: {deployment.serial_of(node) for node in NODES} == {serial}, 60, "the new certificate is served", 0.2)


def restart_each(deployment):
    for node in reversed(NODES):
        deployment.running[node].terminate()
        assert deployment.running[node].exit_code(60) == 0
        deployment.start(node)
        deployment.await_started(node)


@pytest.mark.timeout(900)
def test_no_acknowledged_write_is_lost(deployment, tmp_path, say_aloud):
    token = deployment.command("tokens", "create", "web", "--role", "write")["token"]
    deployment.command("namespaces", "set", "payments", "--mode", "strong")
    arguments = (SERVICE, deployment.ca, token, RATE, tmp_path / "found")
    command = [sys.executable, "-m", "tests.processes.deployed_load", *arguments]
    load, log_path = deployment.spawn("client", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert load.stdout.readline() == b"running\n", log_path.read_text()

    began_s = time.monotonic()
    for fault in (rotate_certificates, restart_each):
        fault(deployment)
        deployment.await_whole()
    seconds = time.monotonic() - began_s
    assert all(deployment.passes(node, probe) for node in NODES for probe in ("readinessProbe", "livenessProbe"))
    load.communicate(timeout=240)
    assert load.returncode == 0, log_path.read_text()

    counts, verdict = pickle.loads((tmp_path / "found").read_bytes())
    say_aloud(
        f"{counts.availability:.3%} of {counts.requests} gets and sets in {seconds:.0f} s succeeded;"
        f" {verdict.acknowledged_writes} acknowledged writes, {verdict.lost_acknowledged_writes} lost;"
        f" errors: {dict(counts.errors.most_common(3))}"
    )
    assert verdict.acknowledged_writes > 500
    assert (verdict.lost_acknowledged_writes, verdict.foreign_values, verdict.refused_but_applied) == (0, 0, 0), verdict
    assert counts.wrong_values == 0
