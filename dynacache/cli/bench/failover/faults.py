"""The faults. Each function returns when it has removed the cause."""

import signal
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from dynacache.cli.bench.failover.hosts import FAILING, HEALTHY, HOSTS, Hosts, System, wait_for

_STOPPED_S: Final = 0.35
_RUNNING_S: Final = 0.05
"""A slow host alternates between these two."""
_BETWEEN_RESTARTS_S: Final = 2.0


def _kill(hosts: Hosts, _: System, seconds: float) -> None:
    hosts.stop(FAILING, signal.SIGKILL)
    time.sleep(seconds)
    hosts.start(FAILING)


def _pause(hosts: Hosts, _: System, seconds: float) -> None:
    hosts.send(FAILING, signal.SIGSTOP)
    try:
        time.sleep(seconds)
    finally:
        hosts.send(FAILING, signal.SIGCONT)


def _slow_down(hosts: Hosts, system: System, seconds: float) -> None:
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        _pause(hosts, system, _STOPPED_S)
        time.sleep(_RUNNING_S)


def _restart_each(hosts: Hosts, system: System, _: float) -> None:
    for host in reversed(HOSTS):
        system.prepare_stop(host)
        hosts.stop(host, signal.SIGTERM)
        hosts.start(host)
        wait_for(system.is_whole, f"{host} did not return")
        time.sleep(_BETWEEN_RESTARTS_S)


def _unplug(hosts: Hosts, _: System, seconds: float) -> None:
    hosts.lab.cut([FAILING])
    time.sleep(seconds)
    hosts.lab.heal()


def _cut_from(peers: Sequence[str], hosts: Hosts, _: System, seconds: float) -> None:
    directions = [pair for peer in peers for pair in ((FAILING, peer), (peer, FAILING))]
    for source, target in directions:
        hosts.lab.drop_between(source, target)
    time.sleep(seconds)
    for source, target in directions:
        hosts.lab.restore_between(source, target)


_Fault = Callable[[Hosts, System, float], None]
PROCESS_FAULTS: Final[dict[str, _Fault]] = {
    "kill": _kill,
    "pause": _pause,
    "slow": _slow_down,
    "rolling": _restart_each,
}
NETWORK_FAULTS: Final[dict[str, _Fault]] = {
    "unplug": _unplug,
    "isolate": partial(_cut_from, HEALTHY),
    "link": partial(_cut_from, HEALTHY[:1]),
}
FAULTS: Final = PROCESS_FAULTS | NETWORK_FAULTS
