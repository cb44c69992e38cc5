"""Six unmodified libraries use the nodes as their sentinels, through the faults of `bench --failover`.

Each begins at the node that fails. With `-s`, the tests print what each library saw.
"""

import contextlib
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from dynacache.cli.bench.failover.callers import Caller, figures_of
from dynacache.cli.bench.failover.faults import FAULTS
from dynacache.cli.bench.failover.hosts import FAILING, HEALTHY, HOSTS, PORT_COUNT, Hosts, wait_for
from dynacache.cli.bench.failover.our_system import Dynacache
from dynacache.cli.harness.network_lab import NamespacesRefused, enter, lab_of
from dynacache.cli.harness.processes import ProcessGroup, free_ports

pytestmark = [
    pytest.mark.slow,
    pytest.mark.processes,
    pytest.mark.xdist_group("cluster clients"),
    pytest.mark.timeout(400),
]

PYTHON_DRIVER = Path(__file__).with_name("sentinel_clients") / "python_driver.py"
SUCCESSES_IN_A_ROW = 20


class CallFailed(Exception):
    pass


class Driver:
    """A library in a process of its own, as a client for `Caller`."""

    def __init__(self, process):
        self.process = process
        self.successes_in_a_row = 0
        self.errors = set()

    def call(self, *words):
        print(*words, file=self.process.stdin, flush=True)
        line = self.process.stdout.readline().strip()
        if not line.startswith("+"):
            self.successes_in_a_row = 0
            self.errors.add(line[:100])
            raise CallFailed(line)
        self.successes_in_a_row += 1
        return line[1:]

    def get(self, key):
        return self.call("GET", key)

    def set(self, key, value):
        self.call("SET", key, value)

    def incr(self, key):
        self.call("INCR", key)


@pytest.fixture
def programs(installed, libraries):
    python = [sys.executable, PYTHON_DRIVER]
    return {
        "redis-py": [*python, "redis-py"],
        "django-redis": [*python, "django-redis"],
        "celery": ["env", f"PYTHONPATH={libraries}", *python, "celery"],
        "ioredis": ["node", installed / "sentinel.js"],
        "go-redis": [installed / "sentinel"],
        "lettuce": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{installed}:{installed}/jars/*", "Sentinel"],
    }


@contextlib.contextmanager
def cluster_on(lab=None):
    with ProcessGroup(stop_timeout_s=0.0) as group:
        hosts = Hosts(group, lab, free_ports(PORT_COUNT))
        system = Dynacache(hosts)
        for host in HOSTS:
            hosts.start(host)
        wait_for(system.is_whole, "the nodes did not form a cluster")
        with system.clients()["dynacache"] as admin:
            admin.namespace("1").configure({"colocated": True}, level="all")
        yield hosts, system


@contextlib.contextmanager
def load(programs, system, what):
    """Yield a function that waits until every library makes calls without errors. Then check what they wrote."""
    arguments = [system.secret, *(f"{host}:{port}" for host, port in system.sentinels)]
    stop = threading.Event()
    with ThreadPoolExecutor(len(programs)) as pool, contextlib.ExitStack() as stack:
        drivers = {}
        for name, program in programs.items():
            process = subprocess.Popen([*program, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.enter_context(process)
            stack.callback(process.kill)
            drivers[name] = Driver(process)
            drivers[name].get("warm")
        stack.callback(stop.set)
        callers = {name: Caller(driver, f"{what}:{name}", seed=1) for name, driver in drivers.items()}
        threads = [pool.submit(caller.run, stop) for caller in callers.values()]

        def await_success(excused=()):
            for driver in drivers.values():
                driver.successes_in_a_row = 0
            for name, driver in drivers.items():
                if name in excused:
                    continue
                wait_for(lambda each=driver: each.successes_in_a_row > SUCCESSES_IN_A_ROW, f"{name} keeps failing")

        await_success()
        yield await_success
        await_success()
        stop.set()
        for thread in threads:
            thread.result()
        wait_for(system.is_whole, "the cluster did not recover")
        for name, caller in callers.items():
            caller.read_back()
            sys.stdout.write(f"{what}, {name}: {figures_of([caller])} {drivers[name].errors}\n")
            assert caller.lost_writes == 0, name


def test_libraries_move_on_from_a_node_that_is_killed(programs):
    with cluster_on() as (hosts, system), load(programs, system, "kill") as await_success:
        hosts.stop(FAILING, signal.SIGKILL)
        await_success()
        hosts.start(FAILING)


def test_libraries_move_on_from_a_node_that_is_paused(programs):
    with cluster_on() as (hosts, system), load(programs, system, "pause") as await_success:
        hosts.send(FAILING, signal.SIGSTOP)
        try:
            await_success(excused=["celery"])  # its worker waits for a BRPOP without a timeout
        finally:
            hosts.send(FAILING, signal.SIGCONT)


def test_libraries_keep_their_writes_through_a_rolling_restart(programs):
    with cluster_on() as (hosts, system), load(programs, system, "rolling"):
        FAULTS["rolling"](hosts, system, 0)


def test_libraries_move_on_from_a_node_that_is_isolated(programs, missing):
    def trial(lab):
        enter(lab.namespace("client"))
        with cluster_on(lab) as (_, system), load(programs, system, "isolate") as await_success:
            directions = [pair for peer in HEALTHY for pair in ((FAILING, peer), (peer, FAILING))]
            for source, target in directions:
                lab.drop_between(source, target)
            await_success()
            for source, target in directions:
                lab.restore_between(source, target)

    try:
        with lab_of((*HOSTS, "client")) as lab, ThreadPoolExecutor(1) as own_thread:
            own_thread.submit(trial, lab).result()
    except NamespacesRefused as refused:
        missing("namespaces", str(refused))
