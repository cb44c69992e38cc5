"""Ordinary events on two, three and five simulated nodes, under an application's mix of calls at the default levels.

`python -m tests.sim.small_clusters.sweep` prints the table that `expected.txt` keeps. Its columns are the calls, those
that failed, when the first and the last of those began, in seconds after the event did, and the acknowledged writes
that are missing at the end. Arguments select the rows that contain them. It runs on release 0.8.0 and later.
"""

import sys
from collections import Counter
from contextlib import closing
from functools import partial
from typing import NamedTuple

import dynacache
from sim.cluster import SimulatedCluster

STEP_S = 0.25
START_S = 1.5
"""From the exit of a process until the next one listens."""
OLD_KEYS = 40
TTL_S = 3_600
COLUMNS = "{:<5} {:<46} {:>5} {:>6} {:>12} {:>4}"
HEADING = COLUMNS.format("nodes", "event", "calls", "failed", "from/to", "lost")


class Call(NamedTuple):
    began_s: float
    pending: object
    kind: str
    key: str
    number: int


class Application:
    """Its requests arrive at a fixed rate, however long the earlier ones take."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.cache = cluster.client()
        self.calls = []
        self._steps = 0
        for number in range(OLD_KEYS):
            self.cache.set(f"old:{number}", number, ttl=TTL_S)
            self.cache.set(f"outdated:{number}", number)

    def run(self, seconds):
        for _ in range(round(seconds / STEP_S)):
            self._step()

    def _step(self):
        begin = self.cache.begin
        number = self._steps
        self._steps += 1
        requests = (
            ("read", f"old:{number % OLD_KEYS}", begin.get),
            ("value", f"page:{number}", partial(begin.set, value=number, ttl=TTL_S)),
            ("value", f"login:{number}", partial(begin.add, value=number, ttl=TTL_S)),
            ("touch", f"old:{(number + 7) % OLD_KEYS}", partial(begin.touch, ttl=TTL_S)),
            ("count", f"hits:{number % 5}", begin.increment),
            ("count", f"window:{number}", partial(begin.increment, ttl=TTL_S)),
            ("job", f"jobs:{number % 5}", lambda key: begin.list(key).push_right(number)),
            ("delete", f"outdated:{number % OLD_KEYS}", begin.delete),
        )
        self.calls += [Call(self.cluster.now_s, send(key), kind, key, number) for kind, key, send in requests]
        self.cluster.advance(STEP_S)

    def count_lost(self, acknowledged):
        get = partial(self.cache.get, level="quorum")
        lost = sum(get(f"old:{number}") != number for number in range(OLD_KEYS))
        lost += sum(get(call.key) != call.number for call in acknowledged if call.kind == "value")
        lost += sum(get(key) is not None for key in sorted({c.key for c in acknowledged if c.kind == "delete"}))
        counts = Counter(call.key for call in acknowledged if call.kind == "count")
        lost += sum(max(0, count - (get(key) or 0)) for key, count in counts.items())
        jobs = {job for number in range(5) for job in self.cache.list(f"jobs:{number}").range(level="quorum")}
        return lost + sum(call.number not in jobs for call in acknowledged if call.kind == "job")


def fault(kind, seconds, application, **arguments):
    application.cluster.fault(kind, duration_s=seconds, **arguments)
    application.run(seconds + 5)


def restart(application, node):
    """Return once the old process has exited, as `docker restart` does."""
    cluster = application.cluster
    while node not in cluster.running:
        application.run(STEP_S)
    cluster.fault("stop", node=node)
    while node in cluster.running:
        application.run(STEP_S)
    cluster.world.heap.after(START_S, cluster.world.machines[node].start)


def restart_in_turn(application):
    for node in application.cluster.nodes:
        restart(application, node)
    application.run(12)


def restart_beside_dead(nodes, application):
    application.cluster.fault("crash", node="n1")
    application.run(10)
    for node in nodes:
        restart(application, node)
    application.run(20)


def lose_all_but_one(application):
    for node in application.cluster.nodes[1:]:
        application.cluster.fault("crash", node=node)
    application.run(15)


class Case(NamedTuple):
    nodes: int
    name: str
    event: object
    options: dict

    def __str__(self):
        return f"{self.nodes} nodes, {self.name}"


def cases():
    for nodes in (2, 3, 5):
        for seconds in (0.5, 1, 3, 5, 10, 30):
            yield Case(nodes, f"network down for {seconds} s", partial(fault, "blackout", seconds), {})
        for kind, name in (("isolate", "cut off"), ("pause", "paused")):
            for seconds in (0.5, 3, 10, 30):
                yield Case(nodes, f"one node {name} for {seconds} s", partial(fault, kind, seconds, node="n1"), {})
        for suffix, options in (("", {}), (", with disks", {"fsync": "everysec"})):
            yield Case(nodes, f"quick restarts in turn{suffix}", restart_in_turn, options)
            if nodes == 2:
                continue
            for name, restarted in (("a restart", ["n2"]), ("three restarts", ["n2", "n3", "n2"])):
                yield Case(
                    nodes, f"{name} beside a dead node{suffix}", partial(restart_beside_dead, restarted), options
                )
        if nodes < 5:
            yield Case(nodes, "one node left, at level one", lose_all_but_one, {"write_level": "one"})


def has_failed(call):
    try:
        call.pending.result()
    except dynacache.DynacacheError:
        return True
    return False


def row_of(case):
    options = {"nodes": case.nodes, "replication_factor": min(case.nodes, 3), **case.options}
    with closing(SimulatedCluster.start(seed=1, **options)) as cluster:
        cluster.advance(5)
        application = Application(cluster)
        application.run(1)
        event_s = cluster.now_s
        case.event(application)
        calls = application.calls
        failures_s = [call.began_s - event_s for call in calls if has_failed(call)]
        cluster.settle()
        lost = application.count_lost([call for call in calls if not has_failed(call)])
    span = f"{failures_s[0]:.2f}/{failures_s[-1]:.2f}" if failures_s else "-"
    return COLUMNS.format(case.nodes, case.name, len(calls), len(failures_s), span, lost)


if __name__ == "__main__":
    sys.stdout.write(f"{HEADING}\n")
    for each in cases():
        if all(word in str(each) for word in sys.argv[1:]):
            sys.stdout.write(f"{row_of(each)}\n")
