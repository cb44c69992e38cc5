"""The size of keys, and the CPU time of a write, after 50 pauses and five rolling restarts of three real nodes.

    sudo python -m tests.measure.aged_keys [RELEASE]

Every member of every key is written in each fault and after it, which is the worst case.
"""

import itertools
import signal
import sys
import tempfile
import time
from pathlib import Path

import redis

from dynacache.cli.harness.network_lab import enter, lab_of
from dynacache.cli.harness.processes import ProcessGroup, terminate_as_exit
from tests.compare import probes
from tests.compare.addresses import NODES, REDIS_PORT, SECRET
from tests.compare.books import KEYS, LONG_LIVED, MEMBERS, Books
from tests.compare.builds import CHECKOUT, Builds
from tests.compare.cluster import HOSTS, Cluster
from tests.compare.rows import Kind, Record

PAUSES = 50
ROLLING_RESTARTS = 5


def connect(cluster, node):
    return redis.Redis(cluster.addresses[node % len(NODES)], REDIS_PORT, password=SECRET, socket_timeout=30)


def write_all(cluster, node):
    with connect(cluster, node) as client:
        pipeline = client.pipeline(transaction=False)
        for (name, kind), number, member in itertools.product(LONG_LIVED.items(), KEYS, MEMBERS):
            kind.write(pipeline, f"{name}:{number}", member)
        pipeline.execute(raise_on_error=False)


def measure(cluster):
    time.sleep(5)
    write_all(cluster, 0)
    record = Record()
    with connect(cluster, 0) as client:
        probes.measure_keys(client, Books(), record, cluster.pids)
    return {(Kind(kind), name): value for kind, name, value in record.take()}


def report(title, first, now):
    sys.stdout.write(f"{title:<32}{'bytes':>8}{'over first':>12}{'CPU over a new key':>20}\n")
    for name in LONG_LIVED:
        size = now[Kind.STORED_BYTES, name]
        growth = size / first[Kind.STORED_BYTES, name]
        sys.stdout.write(f"  {name:<30}{size:>8}{growth:>12.2f}{now[Kind.AGED_CPU, name] / 100:>20.2f}\n")


def age(cluster):
    first = measure(cluster)
    for node in itertools.islice(itertools.cycle(NODES), PAUSES):
        with cluster.paused(node):
            time.sleep(0.3)
            write_all(cluster, node + 1)
            time.sleep(1)
        time.sleep(1.2)
        write_all(cluster, node + 1)
    report(f"After {PAUSES} pauses", first, measure(cluster))
    for node in [*NODES] * ROLLING_RESTARTS:
        cluster.stop(node, signal.SIGTERM)
        write_all(cluster, node + 1)
        cluster.start(node)
        cluster.await_data(node)
        write_all(cluster, node + 1)
    report(f"And {ROLLING_RESTARTS} rolling restarts", first, measure(cluster))


def main(release=CHECKOUT):
    with tempfile.TemporaryDirectory() as scratch, lab_of(HOSTS, "aged") as lab, ProcessGroup(0.0) as group:
        cluster = Cluster(lab, group, Builds(Path(scratch)).source_of(release), Record())
        enter(lab.namespace("client"))
        cluster.start_all()
        age(cluster)


if __name__ == "__main__":
    with terminate_as_exit():
        main(*sys.argv[1:])
