"""Plays the example ``split-brain`` on real nodes, with the calls that the simulator makes.

It needs root and iproute2: ``python -m tests.measure.split_brain [WRITE_LEVEL READ_LEVEL]``.
"""

import math
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dynacache import Client
from dynacache.cli.harness.network_lab import enter, lab_of
from sim.play import updates
from sim.play.calling import Caller, read_remains
from sim.play.command import load
from sim.play.load import KEYS_AT_REST
from sim.play.reads import judged
from tests.processes.nodes import until
from tests.processes.partitioned import NODES, SECRET, START_LIMIT_S, Cluster

SCENARIO = load("split-brain")
CALLER = Caller(SCENARIO.load, time.monotonic, time.sleep)
THREADS = 100
MACHINES = {node: node for node in NODES} | {name: f"client-{name}" for name in SCENARIO.clients}
"""`ip` would read an interface named "a" as the word "address"."""


class NamedCluster(Cluster):
    """With the simulator's node names, every key has the same owners as there."""

    def spawn(self, machine, module, *arguments):
        return super().spawn(machine, module, *arguments, "--set", f"network.name={machine}")


def connect(cluster, name, levels):
    enter(cluster.lab.namespace(MACHINES[name]))
    return Client(cluster.addresses, secret=SECRET, connections_per_node=THREADS, **levels)


def with_client(cluster, work, *arguments):
    """A thread of its own enters the client's namespace."""

    def run():
        with connect(cluster, next(iter(SCENARIO.clients)), {}) as client:
            return work(client, *arguments)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(run).result()


def make(client, call, start_s):
    call.begin_s = time.monotonic() - start_s
    CALLER.make(client, call)
    call.end_s = time.monotonic() - start_s
    return call


def sleep_until(at_s):
    time.sleep(max(0.0, at_s - time.monotonic()))


def use(cluster, name, levels, start_s):
    with connect(cluster, name, levels) as client, ThreadPoolExecutor(THREADS) as threads:
        client.get_many(SCENARIO.keys)
        made = []
        for call in SCENARIO.load.calls(name, 1, SCENARIO.duration_s):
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


def report(calls, remains):
    for kind in SCENARIO.load.mix:
        own = [call for call in calls if call.client and call.kind is kind]
        errors = Counter(call.error for call in own if call.error)
        slowest_s = max(call.end_s - call.begin_s for call in own)
        say(f"{kind:15}{len(own):5} calls, slowest {slowest_s:.2f} s, {errors.total()} failed {dict(errors)}")
    reads = judged(calls, SCENARIO.load)
    say(f"{len(reads.stale)} stale reads, {len(reads.deleted)} deleted, {len(reads.invalidated)} invalidated")
    say(f"{len(reads.misses)} misses, {len(KEYS_AT_REST) - len(remains.at_rest)} keys at rest lost")
    say(f"{updates.lost_increments(calls, remains).total()} increments lost")
    say(f"{len(updates.lost_members(calls, remains))} members lost")
    say(f"{len(updates.second_winners(calls, SCENARIO.load.ttl_s or math.inf))} adds with two winners")


def say(text):
    sys.stdout.write(f"{text}\n")


def main(write_level="quorum", read_level="one"):
    with lab_of(list(MACHINES.values())) as lab, tempfile.TemporaryDirectory() as folder:
        cluster = NamedCluster(lab, Path(folder))
        try:
            cluster.start()
            until(cluster.agree, START_LIMIT_S, "five nodes see each other")
            calls = with_client(cluster, CALLER.fill, SCENARIO.keys)
            calls += play(cluster, {"write_level": write_level, "read_level": read_level})
            report(calls, with_client(cluster, read_remains, calls))
        finally:
            for child in cluster.children:
                child.kill()
                child.communicate()


if __name__ == "__main__":
    main(*sys.argv[1:])
