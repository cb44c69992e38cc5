"""The faults, each of one machine or link. A function returns when it has removed the cause."""

import collections
import signal
import socket

import attrs

from tests.soak.clients import REDIS_PORT
from tests.soak.cluster import MACHINES, PATIENCE_S, SoakFailed
from tests.soak.partial_faults import break_link, slow_down_disk
from tests.soak.rolling_restart import restart_quickly
from tests.soak.spike import spike
from tests.soak.stalls import drain, slow_down, stall
from tests.soak.surges import surge
from tests.soak.workloads.counters import RENEWED_TTL_S

STORM_OPEN_CONNECTIONS = 1_000
_STORM_CONNECTIONS = 12_000
_STORM_BATCH = 50


def restart(cluster, machine, random):
    cluster.stop(machine, signal.SIGTERM)
    cluster.start(machine)


def kill(cluster, machine, random):
    cluster.stop(machine, signal.SIGKILL)
    cluster.wait(random.uniform(0, 4))
    cluster.start(machine)


def replace(cluster, machine, random):
    """The machine returns without its data directory."""
    cluster.stop(machine, signal.SIGKILL)
    cluster.erase_disk(machine)
    cluster.start(machine)


def pause(cluster, machine, random):
    with cluster.paused(machine):
        cluster.wait(random.uniform(12, 16))


def cut_from_peers(cluster, machine, random):
    """Clients still reach the machine. The outage outlasts a TTL that they keep renewing."""
    links = [link for peer in MACHINES if peer != machine for link in ((machine, peer), (peer, machine))]
    for link in links:
        cluster.lab.drop_between(*link)
    cluster.wait(RENEWED_TTL_S + random.uniform(4, 8))
    for link in links:
        cluster.lab.restore_between(*link)


def cut_from_all(cluster, machine, random):
    cluster.lab.cut([machine])
    cluster.wait(random.uniform(3, 9))
    cluster.lab.heal()


def storm(cluster, machine, random):
    """Many clients connect, send one command and soon leave. Whatever a closed connection leaves behind adds up."""
    address = (cluster.lab.address(machine), REDIS_PORT)
    opened = collections.deque()
    try:
        for _ in range(_STORM_CONNECTIONS // _STORM_BATCH):
            batch = [socket.create_connection(address, PATIENCE_S) for _ in range(_STORM_BATCH)]
            opened += batch
            for each in batch:
                each.sendall(f"AUTH {cluster.endpoint.secret}\r\n".encode())
            for each in batch:
                each.recv(100)
            while len(opened) > STORM_OPEN_CONNECTIONS - _STORM_BATCH:
                opened.popleft().close()
            cluster.watch()
    except OSError as error:
        cluster.watch()
        raise SoakFailed(f"{machine} failed a new connection: {error}") from error
    finally:
        for each in opened:
            each.close()


@attrs.frozen
class Kind:
    name: str
    cause: object
    """It may return figures to print."""
    lone_levels: tuple[str, ...] = ()
    """The levels at which the machine may answer reads alone. A starting one refuses `quorum` until it has a peer."""
    is_planned: bool = False
    """The next machine may follow as soon as this one is complete, as the manual's rolling restart says."""
    follows_calm: bool = False
    """A machine that is still catching up reads a quorum before each update, so a cut would interrupt none."""
    is_graceful: bool = False
    """No call may fail, and no job may be delivered twice."""
    is_calm: bool = False
    """It may refuse calls, but excuses no wrong result."""
    is_in_every_run: bool = False
    """Even a run that is too short for all kinds has this one."""


UPGRADE = Kind("upgrade", restart, ("one",), is_planned=True)
"""A machine always starts with the current code."""
RESTART = Kind("restart", restart, ("one",), is_planned=True, is_graceful=True)
QUICK_RESTARTS = Kind("quick restarts in turn", restart_quickly, ("one",), is_graceful=True)
DRAIN = Kind("drain", drain, is_calm=True)
KINDS = (
    RESTART,
    Kind("kill", kill, ("one",)),
    Kind("replacement", replace, ("one",)),
    Kind("pause", pause),
    Kind("stalls", stall),
    Kind("slow", slow_down),
    Kind("broken link", break_link, is_in_every_run=True),
    Kind("slow disk", slow_down_disk, is_in_every_run=True),
    Kind("spike", spike, is_in_every_run=True),
    Kind("connection storm", storm),
    Kind("surge", surge),
    Kind("cut from peers", cut_from_peers, ("one", "quorum"), follows_calm=True),
    Kind("cut from all", cut_from_all, ("one", "quorum")),
)
