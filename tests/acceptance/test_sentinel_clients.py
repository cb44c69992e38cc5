"""Eight unmodified libraries use the nodes as their sentinels, through the faults of `bench --failover`.

The node that fails is their master, and their first sentinel. With `-s`, the tests print what each library saw.
redis-py and Celery also run with the oldest redis-py that Celery allows.
"""

import contextlib
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis

from dynacache import Client
from dynacache.cli.bench.failover.callers import Caller, figures_of
from dynacache.cli.bench.failover.faults import FAULTS
from dynacache.cli.bench.failover.hosts import FAILING, HEALTHY, HOSTS, PORT_COUNT, Hosts, wait_for
from dynacache.cli.bench.failover.our_system import Dynacache
from dynacache.cli.harness.network_lab import NamespacesRefused, enter, lab_of
from dynacache.cli.harness.processes import ProcessGroup, free_ports
from dynacache.common.tls.authority import Authority
from tests.processes.nodes import HOST, nodes_in, until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.processes,
    pytest.mark.xdist_group("cluster clients"),
    pytest.mark.timeout(400),
]

PYTHON_DRIVER = Path(__file__).with_name("sentinel_clients") / "python_driver.py"
SUCCESSES_IN_A_ROW = 20
SERVICE = "sessions"
ZONE = FAILING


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
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{installed}:{installed}/jars/*", "Sentinel"]
    return {
        "redis-py": [*python, "redis-py"],
        "django-redis": [*python, "django-redis"],
        "celery": ["env", f"PYTHONPATH={libraries}", *python, "celery"],
        "oldest-redis-py": ["env", f"PYTHONPATH={installed}/oldest-redis-py", *python, "redis-py"],
        "oldest-celery": ["env", f"PYTHONPATH={installed}/oldest-redis-py:{libraries}", *python, "celery"],
        "ioredis": ["node", installed / "sentinel.js"],
        "go-redis": [installed / "sentinel"],
        **{name: [*java, name] for name in ("lettuce", "lettuce-master-replica", "jedis", "redisson")},
    }


@contextlib.contextmanager
def cluster_on(lab=None):
    with ProcessGroup(stop_timeout_s=0.0) as group:
        hosts = Hosts(group, lab, free_ports(PORT_COUNT))
        system = Dynacache(hosts, f"--set=resp.sentinel_service={SERVICE}")
        for host in HOSTS:
            hosts.start(host)
        wait_for(system.is_whole, "the nodes did not form a cluster")
        with system.clients()["dynacache"] as admin:
            admin.namespace("1").configure({"colocated": True}, level="all")
        yield hosts, system


def agreed_master(system, service):
    """Wait until all sentinels name the same host, and return it."""

    def ask(address):
        with redis.Redis(*address, password=system.secret) as sentinel:
            host, port = sentinel.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", service)
            return HOSTS[system.sentinels.index((host.decode(), int(port)))]

    wait_for(lambda: len(set(map(ask, system.sentinels))) == 1, "the sentinels disagree")
    return ask(system.sentinels[0])


@contextlib.contextmanager
def load(programs, system, service, what):
    """Yield a function that waits until every library makes calls without errors. Then check what they wrote."""
    first = HOSTS.index(agreed_master(system, service))
    sentinels = system.sentinels[first:] + system.sentinels[:first]
    arguments = [system.secret, service, *(f"{host}:{port}" for host, port in sentinels)]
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
        agreed_master(system, service)
        for name, caller in callers.items():
            caller.read_back()
            sys.stdout.write(f"{what}, {name}: {figures_of([caller])} {drivers[name].errors}\n")
            assert caller.lost_writes == 0, name


@pytest.mark.parametrize("service", [ZONE, SERVICE])
def test_libraries_move_on_from_a_node_that_is_killed(programs, service):
    with cluster_on() as (hosts, system), load(programs, system, service, "kill") as await_success:
        master = agreed_master(system, service)
        hosts.stop(master, signal.SIGKILL)
        await_success()
        hosts.start(master)


def test_libraries_move_on_from_a_node_that_is_paused(programs):
    with cluster_on() as (hosts, system), load(programs, system, ZONE, "pause") as await_success:
        hosts.send(FAILING, signal.SIGSTOP)
        try:
            # Celery's worker waits for a BRPOP without a timeout. Lettuce keeps a connection on which calls time out.
            await_success(excused=["celery", "oldest-celery", "lettuce"])
        finally:
            hosts.send(FAILING, signal.SIGCONT)


def test_libraries_keep_their_writes_through_a_rolling_restart(programs):
    with cluster_on() as (hosts, system), load(programs, system, SERVICE, "rolling"):
        FAULTS["rolling"](hosts, system, 0)


def is_called(system, host):
    """Return whether a node gets any of the load's commands within a second."""

    def count(node):
        calls = node.info("commandstats")
        return sum(calls.get(f"cmdstat_{name}", {}).get("calls", 0) for name in ("get", "set", "incr", "incrby"))

    with redis.Redis(*system.sentinels[HOSTS.index(host)], password=system.secret) as node:
        before = count(node)
        time.sleep(1)
        return count(node) != before


def test_libraries_move_on_from_a_node_that_is_isolated(programs, missing):
    def trial(lab):
        enter(lab.namespace("client"))
        with cluster_on(lab) as (_, system), load(programs, system, ZONE, "isolate") as await_success:
            assert is_called(system, FAILING)
            directions = [pair for peer in HEALTHY for pair in ((FAILING, peer), (peer, FAILING))]
            for source, target in directions:
                lab.drop_between(source, target)
            began_s = time.monotonic()
            wait_for(lambda: not is_called(system, FAILING), "clients stay at the isolated node")
            sys.stdout.write(f"isolate: the last call came within {time.monotonic() - began_s - 1:.0f} s\n")
            await_success()
            for source, target in directions:
                lab.restore_between(source, target)

    try:
        with lab_of((*HOSTS, "client")) as lab, ThreadPoolExecutor(1) as own_thread:
            own_thread.submit(trial, lab).result()
    except NamespacesRefused as refused:
        missing("namespaces", str(refused))


@pytest.mark.parametrize("library", ["redis-py", "django-redis", "celery"])
def test_the_guides_settings_use_tls_once_it_is_in_the_options(programs, library, tmp_path):
    """The node accepts only TLS, so a connection in plain text would fail."""
    port, resp_port = free_ports(2)
    secret = "the-secret-of-the-sentinel-clients"
    authority = Authority.create()
    ca_file, _ = authority.save(tmp_path, "ca")
    certificate, key = authority.issue("node", (HOST,), 30).save(tmp_path, "node")
    tls = [f"--tls-cert={certificate}", f"--tls-key={key}", f"--tls-ca={ca_file}"]
    with nodes_in(tmp_path) as nodes:
        node = nodes.start(port, "--founders=1", f"--resp-port={resp_port}", f"--secret={secret}", *tls)
        until(lambda: node.log("node.serving"), 60, "the node serves")
        with Client(f"{HOST}:{port}", secret=secret, tls=str(ca_file)) as admin:
            admin.namespace("1").configure({"colocated": True})
        command = ["env", f"CA_FILE={ca_file}", *programs[library], secret, "mymaster", f"{HOST}:{resp_port}"]
        ran = subprocess.run(command, input="SET a 7\nGET a\n", capture_output=True, text=True, timeout=90, check=False)
    assert ran.stdout.splitlines()[-1:] == ["+7"], ran
