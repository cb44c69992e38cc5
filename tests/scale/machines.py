"""Machines of several workers behind the shipped HAProxy configuration, each on a loopback address of its own."""

import contextlib
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import dynacache
from dynacache.cli.harness.processes import Child, ProcessGroup, StartFailed, child_environment, wait_until
from tests.processes.recipes import balancer_config

BALANCER = "127.0.0.1"
NATIVE_PORT = 7400
REDIS_PORT = 6379
HTTP_PORT = 8080
ZONES = 3
_WAIT_LIMIT_S = 300


def host_of(machine: int) -> str:
    return f"127.0.1.{machine + 1}"


class Machines:
    """Machine ``i`` is named ``m{i}``. The first ``founders`` create the cluster, and one more can join it."""

    def __init__(self, group: ProcessGroup, founders: int, workers: int) -> None:
        self.group = group
        self.founders = founders
        self.workers = workers
        self.running: dict[int, Child] = {}
        self.seeds = ",".join(host_of(machine) for machine in range(ZONES))
        self.client = dynacache.Client(self.seeds, lazy=True, timeout=10)

    def close(self) -> None:
        self.client.close()
        for machine in list(self.running):
            self.kill(machine)

    def start(self, machine: int) -> None:
        options = (
            f"--host {host_of(machine)} --name m{machine} --zone z{machine % ZONES} --workers {self.workers}"
            f" --founders {self.founders} --seed {self.seeds} --join"
            f" --resp-port {REDIS_PORT} --http-port {HTTP_PORT}"
        )
        command = [sys.executable, "-m", "dynacache", "serve", *options.split()]
        self.running[machine] = self.group.start(f"m{machine}", command)

    def kill(self, machine: int) -> None:
        supervisor = self.running.pop(machine)
        workers = _children_of(supervisor)
        for pid in [supervisor.pid, *workers] if supervisor.running else []:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        supervisor.process.wait()

    def start_balancer(self) -> None:
        """Start the balancer of the first zone."""
        workers = [
            (f"m{machine}-w{index}", host_of(machine), index, machine % ZONES != 0)
            for machine in range(self.founders + 1)
            for index in range(self.workers)
        ]
        text = re.sub(r"(?<=[ ,]):(?=\d)", f"{BALANCER}:", balancer_config(workers))
        path = self.group.folder / "haproxy.cfg"
        path.write_text(text)
        self.group.start("haproxy", ["haproxy", "-db", "-f", str(path)])

    def command(self, words: str) -> None:
        """Run the command line as an operator would. Raises StartFailed."""
        command = [sys.executable, "-m", "dynacache", *words.split(), "--server", self.seeds]
        done = subprocess.run(command, capture_output=True, text=True, env=child_environment(), timeout=_WAIT_LIMIT_S)
        if done.returncode:
            raise StartFailed(f"`dynacache {words}` failed: {done.stderr}")

    def members(self) -> list[dict]:
        """Return the members that own partitions, as the oldest running machine sees them."""
        status = self.client.report("status", address=self._addresses()[0])
        return [member for member in status["members"] if member["partitions"]]

    def wait_for_ring(self, dead_machines: int = 0) -> None:
        """Wait until the ring has exactly the running workers and those of the dead machines, and is not changing."""
        expected = [("alive", "normal")] * len(self._addresses()) + [("dead", "normal")] * dead_machines * self.workers

        def is_settled() -> bool:
            return sorted((member["state"], member["place"]) for member in self.members()) == expected

        self._wait(is_settled, "the ring did not settle")

    def wait_until_complete(self) -> None:
        """Wait until every running worker is in the ring and has all its data."""
        self.wait_for_ring()
        waiting = self._addresses()

        def are_complete() -> bool:
            while waiting:
                report = self.client.report("ready", address=waiting[-1])
                if not report["ready"] or report["warming_partitions"]:
                    return False
                waiting.pop()
            return True

        self._wait(are_complete, "some workers did not become complete")

    def cpu_percent(self, seconds: float) -> float:
        """Measure the mean share of a core that a worker takes."""
        files = [Path(f"/proc/{pid}/schedstat") for each in self.running.values() for pid in _children_of(each)]

        def used_s() -> float:
            return sum(int(file.read_text().split()[0]) for file in files) / 1e9

        before_s = used_s()
        time.sleep(seconds)
        return 100 * (used_s() - before_s) / seconds / len(files)

    def crashes(self) -> list[str]:
        """Return the log lines that report a bug or a worker's crash."""
        lines = (line for log in sorted(self.group.folder.glob("m*.log")) for line in log.read_text().splitlines())
        return [line for line in lines if re.search(r"Traceback|message\.(failed|malformed)|worker\.ended", line)]

    def _addresses(self) -> list[str]:
        return [f"{host_of(each)}:{NATIVE_PORT + index}" for each in self.running for index in range(self.workers)]

    def _wait(self, is_done, failure: str) -> None:
        def check() -> bool:
            for supervisor in self.running.values():
                if not supervisor.running:
                    raise StartFailed(f"{supervisor.name} exited: {supervisor.said()}")
            with contextlib.suppress(dynacache.DynacacheError):
                return is_done()
            return False

        wait_until(check, failure, _WAIT_LIMIT_S, interval_s=1)


def _children_of(supervisor: Child) -> list[int]:
    listing = subprocess.run(["ps", "-o", "pid=", "--ppid", str(supervisor.pid)], capture_output=True, check=False)
    return [int(pid) for pid in listing.stdout.split()]
