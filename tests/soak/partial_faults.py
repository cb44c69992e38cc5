"""Faults in which every machine stays alive and in service: a broken link, and a slow disk."""

import itertools
import time

from tests.soak.cluster import MACHINES, WORKERS, SoakFailed
from tests.soak.history import SLOW_S
from tests.soak.stalls import ask_all, connected, race_for

_NOTICED_S = 5.0
"""docs/reference/guarantees.md: both ends of a broken link notice it within five seconds."""
_ROUNDS = 12
_REPLICATED_S = 0.5
_SLOW_DISK_S = 6.0
_HELD_S = 2.0
"""Half of a slow sync."""


def break_link(cluster, machine, random):
    """Packets to one other machine are lost, and perhaps those from it too."""
    peer = random.choice([other for other in MACHINES if other != machine])
    links = [(machine, peer), (peer, machine)][: random.choice((1, 2))]
    for link in links:
        cluster.lab.drop_between(*link)
    cluster.wait(_NOTICED_S)
    cluster.wait_until(lambda: cluster.hides(machine, peer) and cluster.hides(peer, machine), "the ends notice")
    with connected(cluster, WORKERS) as connections:
        race_for(1.0, connections, random, "with a broken link")
        for _ in range(_ROUNDS):
            _take_turns(random.sample(connections, len(connections)), f"link:{random.random()}")
        _read_everywhere(connections, f"link:{random.random()}")
    for link in links:
        cluster.lab.restore_between(*link)


def _ask(connection, *command):
    """Return the reply, or None after an error or a wait in which a replica may have timed out."""
    began = time.monotonic()
    (reply,) = ask_all([connection], *command)
    return None if isinstance(reply, Exception) or time.monotonic() - began >= SLOW_S else reply


def _take_turns(connections, prefix):
    """Each worker in turn increments one counter and pops from one queue."""
    counter, queue = f"{prefix}:counter", f"{prefix}:queue"
    _ask(connections[0], "RPUSH", queue, *range(len(connections)))
    for command, key in (("INCR", counter), ("LPOP", queue)):
        replies = [_ask(each, command, key) for each in connections]
        if is_repeated(replies):
            raise SoakFailed(f"{command} {key} repeated a result with a broken link: {replies}")
    _ask(connections[0], "DEL", counter, queue)


def is_repeated(replies):
    """Whether calls that did not overlap had the same result, before any of them failed or was slow."""
    prompt = list(itertools.takewhile(lambda reply: reply is not None, replies))
    return len(set(prompt)) < len(prompt)


def _read_everywhere(connections, prefix):
    keys = {f"{prefix}:{number}": each for number, each in enumerate(2 * connections)}
    written = [key for key, connection in keys.items() if _ask(connection, "SET", key, "new", "EX", 60)]
    time.sleep(_REPLICATED_S)
    for key, connection in itertools.product(written, connections):
        if _ask(connection, "EXISTS", key) == 0:
            raise SoakFailed(f"{connection.host}:{connection.port} missed the write of {key} with a broken link")


def slow_down_disk(cluster, machine, random):
    """The machine must fail the check of a rolling restart, but stay in the balancer and answer reads."""
    workers = [worker for worker in WORKERS if worker.machine == machine]
    with cluster.slow_disk(machine), connected(cluster, workers) as connections:
        cluster.wait_until(lambda: not any(map(cluster.is_complete, workers)), f"{machine} reports its slow disk")
        waits_s = []
        end = time.monotonic() + _SLOW_DISK_S
        while (began := time.monotonic()) < end:
            ask_all(connections, "GET", f"disk:{random.random()}")
            waits_s.append(time.monotonic() - began)
            cluster.wait(0.01)
        if were_held(waits_s):
            raise SoakFailed(f"the reads of {machine} waited for its slow disk: {waits_s}")
        cluster.wait_until(lambda: all(map(cluster.is_ready, workers)), f"{machine} is ready with a slow disk")


def were_held(waits_s):
    """Whether reads waited for sync after sync. A busy machine can explain one long wait."""
    return sum(wait_s > _HELD_S for wait_s in waits_s) > 1
