"""Three machines and HAProxy, each in a network namespace of its own, seen as an operator sees them."""

import contextlib
import http.client
import math
import os
import re
import shutil
import signal
import time
from collections import Counter

import attrs
from prometheus_client.parser import text_string_to_metric_families

from dynacache.cli.harness.processes import dynacache_command
from dynacache.core.storage.eviction.ghosts import GHOST_BYTES
from tests.processes.nodes import ROOT
from tests.processes.recipes import FOLDER
from tests.soak.clients import CLUSTER_PORT, HTTP_PORT, NATIVE_PORT, REDIS_PORT, Endpoint
from tests.soak.watch import MEMORY_LIMIT_BYTES, WORKERS_PER_MACHINE, Processes

MACHINES = ("m0", "m1", "m2")
HOSTS = (*MACHINES, "balancer", "client", "remote")
"""The clients on `remote` reach only the balancer."""
SECRET = "the-secret-of-the-soak"
GHOST_SHARE = 0.005
"""A sixth of the default, so that the tables of ghosts fill in seconds."""
PATIENCE_S = 180.0
"""For conditions that take seconds on an idle machine."""


class SoakFailed(Exception):
    """The run cannot go on."""


@attrs.frozen
class Worker:
    machine: str
    index: int


WORKERS = [Worker(machine, index) for machine in MACHINES for index in range(WORKERS_PER_MACHINE)]


def balancer_config(addresses):
    """The shipped configuration without TLS, with one copy of its first section for each protocol."""
    text = re.sub(
        r"(?m)^ +(server |user |group |#).*\n| check-ssl ca-file \S+", "", (FOLDER / "haproxy.cfg").read_text()
    )
    common, section = text.partition("listen native\n")[0].split("listen dynacache\n")
    for port in (NATIVE_PORT, REDIS_PORT, CLUSTER_PORT, HTTP_PORT):
        common += f"listen port{port}\n" + re.sub(r"bind .*", f"bind :{port}", section)
        for index in range(WORKERS_PER_MACHINE):
            for name, address in addresses.items():
                common += f"    server {name}-w{index} {address}:{port + index} port {HTTP_PORT + index}\n"
    return common


class Cluster:
    def __init__(self, lab, group, local_reads=False):
        self.lab = lab
        self.local_reads = local_reads
        """Each machine is a zone, and the upgrade turns local reads on."""
        self.endpoint = Endpoint(lab.address("balancer"), SECRET)
        self.machines = {}
        self.peak_share = 0.0
        """The most memory that a worker of the current code has used, as a share of its limit."""
        self.set_counts = Counter()
        """The `sets_of` the machines that have stopped, since the upgrade and without those of spikes."""
        self.watchers = []
        """More functions that `watch` calls."""
        self._group = group
        self._balancer = None
        self._starts = 0

    def prepare(self):
        (self._group.folder / "secret").write_text(SECRET)
        for name in MACHINES:
            self.lab.drop_between("remote", name)

    def erase_disk(self, name):
        shutil.rmtree(self._group.folder / f"data-{name}")

    def start_balancer(self):
        path = self._group.folder / "haproxy.cfg"
        path.write_text(balancer_config({name: self.lab.address(name) for name in MACHINES}))
        self._balancer = self._group.start("haproxy", self.lab.inside("balancer", ["haproxy", "-db", "-f", str(path)]))

    def start(self, name, source=ROOT):
        """Start a machine from the package in `source`."""
        options = {
            "name": name,
            "host": self.lab.address(name),
            "port": NATIVE_PORT,
            "resp-port": REDIS_PORT,
            "resp-cluster-port": CLUSTER_PORT,
            "http-port": HTTP_PORT,
            "workers": WORKERS_PER_MACHINE,
            "founders": len(MACHINES),
            "seed": ",".join(self.lab.address(other) for other in MACHINES if other != name),
            "secret-file": "secret",
            "data-dir": f"data-{name}",
            "set": "resp.reported_version=7.4.0",  # for redis-py's local cache
            "memory": MEMORY_LIMIT_BYTES,
        }
        command = [
            "env",
            f"PYTHONPATH={source}{os.pathsep}{ROOT / 'tests/soak/slow_disk'}",
            f"SOAK_SLOW_DISK={self._slow_disk_flag(name)}",
            *dynacache_command("serve", *(f"--{option}={value}" for option, value in options.items())),
            f"--set=storage.ghost_share={GHOST_SHARE}",
        ]
        if source == ROOT:  # six busy workers share the cores, so a start and a refill outlast the default
            command.append("--set=network.stop_wait_s=60")
        if self.local_reads:
            command += [f"--zone={name}", *(["--local-reads"] if source == ROOT else [])]
        self._starts += 1
        child = self._group.start(f"{name}-{self._starts:02}", self.lab.inside(name, command))
        self.machines[name] = Processes(child, is_current=source == ROOT)

    def start_command(self, name, *arguments):
        """Start an operator's command against a machine."""
        options = (f"--server={self.lab.address(name)}:{NATIVE_PORT}", "--secret-file=secret")
        return self._group.start("commands", dynacache_command(*arguments, *options))

    @contextlib.contextmanager
    def paused(self, name):
        self.watch()
        self.machines[name].signal_all(signal.SIGSTOP)
        try:
            yield
        finally:
            self.machines[name].signal_all(signal.SIGCONT)

    def _slow_disk_flag(self, name):
        return self._group.folder / f"slow-disk-{name}"

    @contextlib.contextmanager
    def slow_disk(self, name):
        self._slow_disk_flag(name).touch()
        try:
            yield
        finally:
            self._slow_disk_flag(name).unlink()

    def stop(self, name, number):
        """SIGTERM goes to the supervisor, and SIGKILL to every process."""
        self.watch()
        machine = self.machines[name]
        self.set_counts.update(self.sets_of([name]))
        machine.may_exit = True
        if number == signal.SIGTERM:
            machine.supervisor.process.terminate()
        else:
            machine.signal_all(signal.SIGSTOP)  # so that none reacts to the end of another
            machine.signal_all(number)
        self.wait_until(lambda: not machine.running, f"{name} exits")
        self.watch()
        if (code := machine.supervisor.process.returncode) != (0 if number == signal.SIGTERM else -number):
            raise SoakFailed(f"{name} exited with {code} on {number.name}: {machine.supervisor.said()}")
        del self.machines[name]

    def watch(self):
        """Raise SoakFailed if a process has done what it may not."""
        for name, machine in self.machines.items():
            problems = machine.problems()
            self.peak_share = max(self.peak_share, machine.peak_share)
            if problems:
                raise SoakFailed("\n".join(f"{name} {problem}" for problem in problems))
        if self._balancer is not None and not self._balancer.running:
            raise SoakFailed(f"HAProxy exited: {self._balancer.said()}")
        for watcher in self.watchers:
            watcher()

    def wait_until(self, condition, what, timeout_s=PATIENCE_S):
        deadline = time.monotonic() + timeout_s
        while not condition():
            self.watch()
            if time.monotonic() > deadline:
                raise SoakFailed(f"waited {timeout_s:g} s in vain until {what}")
            time.sleep(0.25)

    def wait(self, seconds):
        end = time.monotonic() + seconds
        self.wait_until(lambda: time.monotonic() >= end, "time passes", seconds + PATIENCE_S)

    def _get(self, worker, path):
        """The body of a response with status 200, or None."""
        connection = http.client.HTTPConnection(self.lab.address(worker.machine), HTTP_PORT + worker.index, timeout=10)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", path, headers={"Authorization": f"Bearer {SECRET}"})
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
        return None

    def metric(self, worker, metric, **labels):
        """One sample of a node's /metrics, or None if the node does not answer."""
        lines = [line for line in (self._get(worker, "/metrics") or "").splitlines() if f"dynacache_{metric}" in line]
        samples = [each for family in text_string_to_metric_families("\n".join(lines)) for each in family.samples]
        wanted = (f"dynacache_{metric}", labels)
        return next((each.value for each in samples if (each.name, each.labels) == wanted), None)

    def sets_of(self, machines=MACHINES):
        """How many sets clients have sent to some machines since their start, and how many were direct."""
        workers = [worker for worker in WORKERS if worker.machine in machines]
        return Counter(
            all=sum(self.metric(worker, "requests_total", operation="set") or 0 for worker in workers),
            direct=sum(self.metric(worker, "direct_sets_total") or 0 for worker in workers),
        )

    def start_counting_sets(self):
        self.set_counts.clear()
        self.set_counts.subtract(self.sets_of())

    def is_ready(self, worker):
        return self._get(worker, "/readyz") is not None

    def is_complete(self, worker):
        return self._get(worker, "/readyz?complete=true") is not None

    def hides(self, machine, peer):
        """Whether each worker of a machine knows that only others reach the workers of `peer`."""
        return all(
            self.metric(worker, "member_condition", member=f"{peer}-w{index}", condition="hidden")
            for worker in WORKERS
            if worker.machine == machine
            for index in range(WORKERS_PER_MACHINE)
        )

    def is_whole(self):
        """Whether every node has all its data and reaches all others."""
        return (
            all(map(self.is_complete, WORKERS))
            and all(self.metric(worker, "members", state="alive") == len(WORKERS) for worker in WORKERS)
            and all(self.metric(worker, "members_unreachable") == 0 for worker in WORKERS)
        )

    def has_delivered_hints(self):
        return all(self.metric(worker, "hints_pending") == 0 for worker in WORKERS)

    def only_patrols(self):
        """Whether no write is in doubt, and anti-entropy has no work but its patrol."""
        names = ("anti_entropy_positions_in_doubt", "anti_entropy_owed_partitions", "partitions_stale")
        return all(self.metric(worker, name) == 0 for worker in WORKERS for name in names)

    def fullness(self):
        used = sum(self.metric(worker, "memory_used_bytes") or 0 for worker in WORKERS)
        return used / sum(self.metric(worker, "memory_limit_bytes") or 1 for worker in WORKERS)

    def is_full(self):
        return all(self.metric(worker, "evictions_total") for worker in WORKERS)

    def has_full_ghost_tables(self):
        """Whether each worker has evicted more entries than it can remember."""
        return all(
            GHOST_BYTES * (self.metric(worker, "evictions_total") or 0)
            > GHOST_SHARE * (self.metric(worker, "memory_limit_bytes") or math.inf)
            for worker in WORKERS
        )
