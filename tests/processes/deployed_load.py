"""An application that can reach only a load balancer.

    python -m tests.processes.deployed_load ADDRESS CA TOKEN RATE OUTPUT

It prints a line once it is sending gets and sets, and sends them until standard input closes. Then it reads every
acknowledged write back, tries the other features, and pickles the counts and the verdict to OUTPUT.
"""

import pickle
import sys
from pathlib import Path

from dynacache import Client, NearCache
from dynacache.cli.harness.checker import acknowledged_keys, check_writes
from dynacache.cli.harness.read_back import read_back
from dynacache.cli.harness.workload import Shape, Workload
from tests.processes.nodes import until

KEYS = tuple(b"deployed:%04d" % number for number in range(600))
SOME = [f"feature:{number}" for number in range(30)]
"""Enough names to involve every node."""


def try_features(cache, near):
    assert not cache.namespace("payments").add("charge", "again")
    assert cache.namespace("payments").get("charge") == "once"
    with cache.lock("report", timeout=60):
        assert not near.lock("report").acquire(timeout=0)

    with cache.listen(*SOME) as messages:
        assert [near.publish(channel, 1) for channel in SOME] == [1] * len(SOME)
        assert sorted(messages.get(timeout=30).channel for _ in SOME) == sorted(SOME)

    def is_served_locally():
        before = near.near_cache_statistics().hits
        assert [near.get(key) for key in SOME] == [1] * len(SOME)
        return near.near_cache_statistics().hits == before + len(SOME)

    cache.set_many(dict.fromkeys(SOME, 1), level="all")
    until(is_served_locally, 60, "the near cache serves")
    cache.set_many(dict.fromkeys(SOME, 2))
    until(lambda: [near.get(key) for key in SOME] == [2] * len(SOME), 30, "the near cache is invalidated")


def main(address, ca, token, rate, output):
    with Client(address, tls=ca, token=token) as cache:
        assert cache.namespace("payments").add("charge", "once", ttl="1d", timeout=60)
        shape = Shape(
            keys=KEYS, zipf_exponent=0.0, read_share=0.5, value_bytes=200, rate=float(rate), workers=4, seed=1
        )
        load = Workload(shape, cache)
        load.start()
        sys.stdout.write("running\n")
        sys.stdout.flush()
        sys.stdin.read()
        assert load.stop()
    assert [worker.crash for worker in load.workers if worker.crash] == []
    options = {"tls": ca, "token": token, "timeout": 30}
    with Client(address, **options) as cache:
        verdict = check_writes(load.journals, KEYS, read_back(cache, KEYS, acknowledged_keys(load.journals)))
        Path(output).write_bytes(pickle.dumps((load.counts(), verdict)))
        with Client(address, near_cache=NearCache(max_staleness=10), **options) as near:
            try_features(cache, near)


if __name__ == "__main__":
    main(*sys.argv[1:])
