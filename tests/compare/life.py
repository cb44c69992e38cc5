"""The phases of a cluster's ordinary life, as its operator causes them."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dynacache.cli.harness.network_lab import enter, lab_of
from dynacache.cli.harness.processes import ProcessGroup, StartFailed
from tests.acceptance.releases import ROOT
from tests.compare.addresses import NODES
from tests.compare.cluster import HOSTS, Cluster
from tests.compare.rows import Kind, Record, Row
from tests.compare.verdict import BUSY


class Remote:
    """An `application` in a process of its own, so that it can have other versions of the clients."""

    def __init__(self, stack, lab, host, addresses, *path):
        command = lab.inside(host, [sys.executable, "-P", "-m", "tests.compare.application", host, *addresses])
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(map(str, (*path, ROOT)))}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self._process = stack.enter_context(subprocess.Popen(command, env=environment, **pipes))
        stack.callback(self._process.kill)

    def call(self, method, *arguments):
        self._process.stdin.write(json.dumps([method, arguments]) + "\n")
        self._process.stdin.flush()
        line = self._process.stdout.readline()
        if not line:
            raise StartFailed(f"the application has failed in {method}")
        return json.loads(line)


class Life:
    def __init__(self, cluster, record, application, sentinel_clients, say):
        self.rows = Counter()
        self._cluster = cluster
        self._record = record
        self._application = application
        self._remotes = (application, *sentinel_clients)
        self._say = say

    def run(self):
        cluster = self._cluster
        call = self._application.call
        self._rest("quiet")
        self._probe("new", "measure_keys", cluster.pids)
        self._probe("new", "measure_order")
        call("fill_archive")
        for job in self._phase("batch jobs", [*["store", "delete"] * 3, "list", "clean up"], settle_s=0.3):
            call("run_batch_job", job)
        for node in self._phase("rolling restarts", [*NODES] * 3, settle_s=1):
            self._restart(node, signal.SIGTERM, down_s=0.5)
        for node in self._phase("drains", NODES, settle_s=0.5):
            cluster.drain(node, "--wait")
            call("set_rush", True)
            cluster.drain(node, "--undo")
            call("set_rush", False)
        call("count_players", 0)
        for node in self._phase("pauses", [*NODES] * 3, settle_s=2.5):
            with cluster.paused(node):
                time.sleep(1.8)
                call("count_players", (node + 1) % len(NODES))
        self._probe("pauses", "measure_players")
        for seconds in self._phase("outages", [2, 2], settle_s=6):
            with cluster.outage():
                time.sleep(seconds)
        for node in self._phase("kill", [1], settle_s=3):
            self._restart(node, signal.SIGKILL, down_s=3)
        self._rest("quiet again")
        for node in NODES:
            cluster.record_gauges(node)
        self._probe("aged", "measure_keys", cluster.pids)

    def _rest(self, name):
        list(self._phase(name, range(3), settle_s=2))

    def _restart(self, node, number, down_s):
        self._cluster.stop(node, number)
        time.sleep(down_s)
        self._cluster.start(node)
        self._cluster.await_data(node)

    def _phase(self, name, steps, settle_s):
        """Yield each step while the application runs. Then stop it, and audit it and the nodes."""
        self._say(f"  {name}")
        began_s = time.monotonic()
        waited_s = _waited_for_cpu_s()
        self._tell_all("resume")
        for step in steps:
            self._tell_all("begin_disturbance")
            yield step
            time.sleep(settle_s)
        elapsed_s = time.monotonic() - began_s
        self._record.add(Kind.SECONDS, "the phase", elapsed_s)
        self._record.add(Kind.BUSY, BUSY, 100 * (_waited_for_cpu_s() - waited_s) / elapsed_s)
        self._tell_all("suspend")
        for node in NODES:
            self._cluster.record_trouble(node)
        self._probe(name, "audit")

    def _probe(self, phase, method, *arguments):
        """Call the application, and file what has been recorded under a phase."""
        self._application.call(method, *arguments)
        for taken in (self._record.take(), *self._tell_all("take_rows")):
            for kind, what, value in taken:
                self.rows[Row(Kind(kind), phase, what)] += value

    def _tell_all(self, method):
        return [remote.call(method) for remote in self._remotes]


def _waited_for_cpu_s():
    """Return for how long some process has waited for a core, or 0 if the kernel does not say."""
    with contextlib.suppress(OSError):
        return int(re.search(r"total=(\d+)", Path("/proc/pressure/cpu").read_text())[1]) / 1e6
    return 0


def run(source, oldest_redis_py, say):
    """Return the rows of one life of the package in ``source``."""

    def on_client_host(stack, lab, group):
        enter(lab.namespace("client"))
        record = Record()
        cluster = Cluster(lab, group, source, record)
        cluster.start_all()
        application = Remote(stack, lab, "client", cluster.addresses, source)
        paths = ([source], [oldest_redis_py, source])
        sentinel_clients = [Remote(stack, lab, "sentinels", cluster.addresses, *path) for path in paths]
        life = Life(cluster, record, application, sentinel_clients, say)
        life.run()
        return life.rows

    # Only that thread enters the namespace. An interrupt ends the processes first, and so the thread.
    with (
        ThreadPoolExecutor(1) as own_thread,
        lab_of(HOSTS, "compare") as lab,
        ProcessGroup(stop_timeout_s=0.0) as group,
        contextlib.ExitStack() as stack,
    ):
        return own_thread.submit(on_client_host, stack, lab, group).result()
