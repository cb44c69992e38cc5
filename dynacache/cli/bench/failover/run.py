"""`dynacache bench --failover`: runs the same callers through each fault, on fresh servers of each system.

The load is light, so the systems run at the same time, each with a client process of its own.
"""

import contextlib
import shutil
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from dynacache.cli.bench.application import require
from dynacache.cli.bench.failover.callers import Caller, figures_of
from dynacache.cli.bench.failover.faults import FAULTS, NETWORK_FAULTS, PROCESS_FAULTS
from dynacache.cli.bench.failover.hosts import HOSTS, PORT_COUNT, Hosts, System, wait_for
from dynacache.cli.bench.failover.our_system import Dynacache
from dynacache.cli.bench.failover.redis_systems import SETTINGS, RedisCluster, Sentinel
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.report import Record, log, table
from dynacache.cli.bench.running import run_isolated
from dynacache.cli.harness.network_lab import NamespacesRefused, enter, lab_of
from dynacache.cli.harness.processes import ProcessGroup, free_ports, terminate_as_exit
from dynacache.cli.output import Result

_SYSTEMS: Final = (Dynacache, Sentinel, RedisCluster)
_THREADS: Final = 4
_FAULT_S: Final = 15.0
_CALM_SHARE: Final = 0.25
"""How long the callers run before the fault and after the recovery, as a share of the fault's duration."""


def measure_failover(options: BenchOptions, systems: Sequence[Callable[[Hosts], System]] = _SYSTEMS) -> Result:
    """Run the benchmark. Raises ValueError if something that it needs is missing."""
    require("--failover", "redis")
    if not shutil.which("redis-server"):
        raise ValueError("--failover needs redis-server (Debian: apt-get install redis-server)")
    seconds = options.seconds or _FAULT_S
    rows = []
    for fault in options.fault or _possible_faults():
        log(f"fault: {fault}")
        ports = {system: free_ports(PORT_COUNT) for system in systems}  # separate processes could choose the same
        with ThreadPoolExecutor() as pool:
            trials = [
                pool.submit(run_isolated, _trial, system, ports[system], fault, seconds, options.seed)
                for system in systems
            ]
        rows += [row for trial in trials for row in trial.result()]
    tables = (
        table(f"One of three hosts fails for {seconds:g} s", rows),
        table("Settings", [{"system": name, "setting": line} for name, lines in SETTINGS.items() for line in lines]),
    )
    return Result({"failover": rows, "settings": SETTINGS}, tables=tables)


def _possible_faults() -> list[str]:
    try:
        with lab_of(HOSTS):
            return list(FAULTS)
    except NamespacesRefused as refused:
        log(f"skipping {', '.join(NETWORK_FAULTS)}: they need Linux, root and iproute2 ({refused})")
        return list(PROCESS_FAULTS)


def _trial(install: Callable[[Hosts], System], ports: list[int], fault: str, seconds: float, seed: int) -> list[Record]:
    """Return a row for each client of one system."""
    with terminate_as_exit(), _hosts_for(fault, ports) as hosts, contextlib.ExitStack() as stack:
        system = install(hosts)
        for host in HOSTS:
            hosts.start(host)
        _form(hosts, system)
        by_client = {}
        for name, client in system.clients().items():
            stack.callback(client.close)
            by_client[name] = [Caller(client, f"{name}:{number}", seed + number) for number in range(_THREADS)]
        callers = [caller for each in by_client.values() for caller in each]
        with _running(callers):
            time.sleep(seconds * _CALM_SHARE)
            FAULTS[fault](hosts, system, seconds)
            wait_for(system.is_whole, f"the servers did not recover from the fault {fault}")
            time.sleep(seconds * _CALM_SHARE)
        for caller in callers:
            caller.read_back()
    return [{"fault": fault, "system": name, **figures_of(each)} for name, each in by_client.items()]


def _form(hosts: Hosts, system: System) -> None:
    def is_whole() -> bool:
        hosts.check_running()
        return system.is_whole()

    system.form()
    wait_for(is_whole, f"{type(system).__name__} did not form a cluster")


@contextlib.contextmanager
def _hosts_for(fault: str, ports: list[int]) -> Iterator[Hosts]:
    with contextlib.ExitStack() as stack:
        lab = None
        if fault in NETWORK_FAULTS:
            lab = stack.enter_context(lab_of((*HOSTS, "client")))
            enter(lab.namespace("client"))
        yield Hosts(stack.enter_context(ProcessGroup(stop_timeout_s=0.0)), lab, ports)


@contextlib.contextmanager
def _running(callers: Sequence[Caller]) -> Iterator[None]:
    stop = threading.Event()
    threads = [threading.Thread(target=caller.run, args=(stop,), daemon=True) for caller in callers]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
    for thread in threads:
        thread.join()
