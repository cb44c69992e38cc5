"""`kill -9` of every node at once, under load. DYNACACHE_TEST_CRASHES=20 repeats it that often."""

import itertools
import os
import threading
import time
from math import inf
from random import Random

import pytest

from dynacache import Client, DynacacheError
from dynacache.core.persistence.core import WINDOW_S
from tests.processes.nodes import HOST, filled, founding, free_ports, nodes_in, until

pytestmark = [pytest.mark.slow, pytest.mark.processes]

CRASHES = int(os.environ.get("DYNACACHE_TEST_CRASHES", "1"))
TTL_S = 0.3


class Writer(threading.Thread):
    """Changes its own keys one at a time until the cluster is gone, and notes each key's states."""

    def __init__(self, seeds, prefix):
        super().__init__()
        self.seeds, self.prefix, self.random = seeds, prefix, Random(prefix)
        self.states = {}
        """By key: [value, when it was acknowledged]."""
        self.stopping = threading.Event()

    def run(self):
        with Client(self.seeds, timeout=2) as cache:
            for number in itertools.count(1):
                try:
                    self.step(cache, number)
                except DynacacheError:
                    self.prefix += "+"  # the failed write may still take effect, so its key is left alone
                if self.stopping.is_set():
                    return

    def step(self, cache, number):
        key = f"{self.prefix}:{self.random.randrange(30)}"
        counter, members = f"{self.prefix}:counter", f"{self.prefix}:members"
        last = {each: self.states.get(each, [[None]])[-1][0] for each in (counter, members)}
        value = f"{number}:" + "x" * self.random.randrange(2_000)
        changed, state, call = self.random.choice([
            *[(key, value, lambda: cache.set(key, value, tags=[key]))] * 3,
            (key, None, lambda: cache.delete(key)),
            (key, None, lambda: cache.invalidate_tag(key)),
            (key, None, lambda: cache.set(key, value, ttl=TTL_S)),
            (counter, (last[counter] or 0) + 1, lambda: cache.increment(counter)),
            (members, (last[members] or set()) | {number}, lambda: cache.set_of(members).add(number)),
        ])  # fmt: skip
        self.states.setdefault(changed, [[None, -inf]]).append(noted := [state, inf])
        call()
        noted[1] = time.monotonic()


def check(cache, writers, window_s):
    for writer, killed_s in writers:
        for key, states in writer.states.items():
            limit_s = killed_s - window_s if window_s else inf
            newest = max(at for at, (_, acknowledged_s) in enumerate(states) if acknowledged_s < limit_s)
            found = set(cache.set_of(key).members()) or None if key.endswith("members") else cache.get(key)
            assert found in [state for state, _ in states[newest:]], key


@pytest.mark.parametrize(("fsync", "window_s"), [("always", 0.0), ("everysec", WINDOW_S)])
def test_killing_every_node_loses_nothing_beyond_the_policy(tmp_path, fsync, window_s):
    ports, finished = free_ports(3), []
    seeds = [f"{HOST}:{port}" for port in ports]
    options = ["--fsync", fsync, "--set", "persistence.compact_above_bytes=100000"]
    with nodes_in(tmp_path) as nodes:
        for crash in range(CRASHES + 1):
            processes = [
                nodes.start(
                    port, "--data-dir", str(tmp_path / str(port)), *options, *([] if crash else founding(ports, port))
                )
                for port in ports
            ]
            nodes.agree(processes)
            for process in processes:
                filled(process)
                assert not process.log("disk.damaged")
            time.sleep(TTL_S)
            with Client(seeds, timeout=20) as cache:
                check(cache, finished if crash == CRASHES else finished[-4:], window_s)
            if crash == CRASHES:
                return
            writers = [Writer(seeds, f"{crash}.{number}") for number in range(4)]
            for writer in writers:
                writer.start()
            try:
                until(lambda all_=writers: all(len(each.states) > 20 for each in all_), 120, "the writers are at work")
                time.sleep(window_s + Random(crash).uniform(0.1, 0.6))
                for process in processes:
                    process.popen.kill()
                killed_s = time.monotonic()
            finally:
                for writer in writers:
                    writer.stopping.set()
                for writer in writers:
                    writer.join()
            for process in processes:
                process.popen.wait()
            finished += [(writer, killed_s) for writer in writers]
