"""Plays the example ``split-brain`` on real nodes, with the calls that the simulator makes.

It needs root and iproute2: ``python -m tests.measure.split_brain [WRITE_LEVEL READ_LEVEL]``.
"""

import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dynacache import Client, DynacacheError
from dynacache.harness.network_lab import enter, lab_of
from sim.play.command import load
from sim.play.counts import stale_reads
from sim.play.history import Call
from sim.play.stage import planned_calls
from tests.processes.nodes import until
from tests.processes.partitioned import NODES, SECRET, START_LIMIT_S, Cluster

SCENARIO = load("split-brain")
THREADS = 100
MACHINES = {node: node for node in NODES} | {name: f"client-{name}" for name in SCENARIO.clients}
"""`ip` would read an interface named "a" as the word "address"."""


class NamedCluster(Cluster):
    """With the simulator's node names, every key has the same owners as there."""

    def spawn(self, machine, module, *arguments):
        return super().spawn(machine, module, *arguments, "--set", f"network.name={machine}")


def connect(cluster, name, levels):
    enter(cluster.lab.namespace(MACHINES[name]))
    client = Client(cluster.addresses, secret=SECRET, connections_per_node=THREADS, **levels)
    client.set_many(dict.fromkeys(SCENARIO.keys, 0), level="all")
    return client


def make(client, call, start_s):
    call.begin_s = time.monotonic() - start_s
    try:
        if call.is_write:
            client.set(call.key, call.value)
        else:
            call.value = client.get(call.key)
    except DynacacheError as error:
        call.error = type(error).__name__
    call.end_s = time.monotonic() - start_s
    return call


def sleep_until(at_s):
    time.sleep(max(0.0, at_s - time.monotonic()))


def use(cluster, name, levels, start_s):
    with connect(cluster, name, levels) as client, ThreadPoolExecutor(THREADS) as threads:
        made = []
        for number, call in enumerate(planned_calls(SCENARIO, 1, name)):
            call.value = f"{name}{number}"
            sleep_until(start_s + call.begin_s)
            made.append(threads.submit(make, client, call, start_s))
        return [each.result() for each in made]


def play(cluster, levels):
    (event,) = SCENARIO.events
    start_s = time.monotonic() + 3
    with ThreadPoolExecutor() as threads:
        loads = [threads.submit(use, cluster, name, levels, start_s) for name in SCENARIO.clients]
        sleep_until(start_s + event.begin_s)
        cluster.lab.cut([MACHINES[name] for name in event.faults[0].arguments["sides"][0]])
        sleep_until(start_s + event.end_s)
        hints = cluster.hints()
        cluster.lab.heal()
        until(lambda: cluster.agree() and not cluster.hints(), 120, "the nodes are linked and have no hints")
        say(f"{hints} keys had hints; linked and delivered after {time.monotonic() - start_s - event.end_s:.1f} s")
        return [call for each in loads for call in each.result()]


def report(calls):
    stale = stale_reads([*(Call("", key, True, -1, -1, 0) for key in SCENARIO.keys), *calls])
    for phase in SCENARIO.phases():
        for name in SCENARIO.clients:
            own = [call for call in calls if call.client == name and phase.begin_s <= call.begin_s < phase.end_s]
            errors = dict(Counter(call.error for call in own if call.error))
            slowest_s = max(call.end_s - call.begin_s for call in own)
            say(f"{phase.name:7}{name} {len(own)} calls, {len(stale & set(own))} stale, {slowest_s:.2f} s, {errors}")


def say(text):
    sys.stdout.write(f"{text}\n")


def main(write_level="quorum", read_level="one"):
    with lab_of(list(MACHINES.values())) as lab, tempfile.TemporaryDirectory() as folder:
        cluster = NamedCluster(lab, Path(folder))
        try:
            cluster.start()
            until(cluster.agree, START_LIMIT_S, "five nodes see each other")
            report(play(cluster, {"write_level": write_level, "read_level": read_level}))
        finally:
            for child in cluster.children:
                child.kill()
                child.communicate()


if __name__ == "__main__":
    main(*sys.argv[1:])
