"""Run machines of real workers in three zones through a dead zone and a replaced machine.

Exits with 1 if a write is lost, a worker crashes or a step does not finish. Needs root, iproute2 and HAProxy.
"""

# ruff: noqa: T201

import argparse
import contextlib
import logging
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from statistics import mean

import dynacache
from dynacache.cli.harness.network_lab import NamespacesRefused, enter, lab_of
from dynacache.cli.harness.processes import ProcessGroup, StartFailed, terminate_as_exit
from tests.scale.load import Load
from tests.scale.machines import ZONES, Machines

_FIRST_KEYS = 300
_LOAD_S = 10
_IDLE_S = 5


@contextlib.contextmanager
def step(title: str) -> Iterator[None]:
    print(title)
    began_s = time.monotonic()
    yield
    print(f"  took {time.monotonic() - began_s:.0f} s")


def measure_idle(machines: Machines) -> None:
    time.sleep(_IDLE_S)
    print(f"  without load, a worker takes {machines.cpu_percent(_IDLE_S):.1f}% of a core")


def run(machines: Machines, load: Load) -> None:
    with step(f"Form a cluster of {machines.founders} machines with {machines.workers} workers each"):
        for machine in range(machines.founders):
            machines.start(machine)
        machines.wait_until_complete()
    shares = [member["partitions"] for member in machines.members()]
    print(f"  the fullest worker owns {max(shares)} partitions, {max(shares) / mean(shares):.2f} times the mean")
    machines.start_balancer()
    measure_idle(machines)

    load.fill(machines.client, _FIRST_KEYS)
    with step("Serve"), load.running():
        time.sleep(_LOAD_S)

    zone = range(0, machines.founders, ZONES)
    with step("Kill the largest zone"), load.running():
        time.sleep(1)
        for machine in zone:
            machines.kill(machine)
        machines.wait_for_ring(dead_machines=len(zone))
    measure_idle(machines)

    with step("Start the zone again, empty"), load.running():
        for machine in zone:
            machines.start(machine)
        machines.wait_until_complete()

    old = machines.founders - ZONES  # in the same zone as the new one
    with step("Kill a machine and remove it"), load.running():
        machines.kill(old)
        machines.wait_for_ring(dead_machines=1)
        machines.command(f"cluster remove m{old} --yes")
        machines.wait_until_complete()
    with step("Join a new machine"), load.running():
        machines.start(machines.founders)
        machines.wait_until_complete()

    with step(f"Read back {len(load.acknowledged)} acknowledged writes"):
        load.read_back(machines.client)


def check(founders: int, workers: int) -> bool:
    load = Load()
    with ProcessGroup() as group, contextlib.closing(Machines(group, founders, workers)) as machines:
        try:
            run(machines, load)
        except (StartFailed, dynacache.DynacacheError, KeyboardInterrupt) as error:
            load.problems.append(repr(error))
        problems = load.problems + machines.crashes()
        if problems:
            logs = shutil.copytree(group.folder, tempfile.mkdtemp(prefix="dynacache-scale-"), dirs_exist_ok=True)
            print(*problems[:20], f"Failed with {len(problems)} problems. The logs are in {logs}", sep="\n")
        else:
            print("Passed: no acknowledged write was lost.")
    return not problems


def main() -> int:
    parser = argparse.ArgumentParser(prog="just scale", description=__doc__)
    parser.add_argument("machines", type=int)
    parser.add_argument("workers", type=int)
    options = parser.parse_args()
    if not ZONES <= options.machines <= 250 or options.workers < 1:
        parser.error(f"expected {ZONES} to 250 machines, and at least 1 worker")
    if shutil.which("haproxy") is None:
        parser.error("haproxy is not installed")
    sys.stdout.reconfigure(line_buffering=True)
    logging.disable(logging.WARNING)
    try:
        with terminate_as_exit(), lab_of(["host"], "scale") as lab:
            enter(lab.namespace("host"))  # a loopback of its own, on which the default ports are free
            return 0 if check(options.machines, options.workers) else 1
    except NamespacesRefused as error:
        parser.error(f"cannot create a network namespace: {error}")


if __name__ == "__main__":
    sys.exit(main())
