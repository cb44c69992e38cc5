"""Loads one node of a local cluster as it would be loaded if every node had a core.

That node gets the last core, and the others share the rest with the load generator. Of a load on the whole cluster,
only the requests that involve the node are sent, so the others have little to do. Requests arrive at random times.
"""

import contextlib
import gc
import itertools
import os
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final, NamedTuple

import attrs

from dynacache.cli.bench.load.connect import member_table
from dynacache.cli.bench.load.dialects import DIALECTS
from dynacache.cli.bench.load.generator import Run, fill
from dynacache.cli.bench.load.job import Job
from dynacache.cli.bench.load.requests import Request, requests_for
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.rounds import job_for
from dynacache.cli.bench.running import worker
from dynacache.cli.bench.systems import invalidate_once
from dynacache.cli.bench.throughput import load_fields
from dynacache.cli.harness.local_cluster import LocalCluster
from dynacache.cli.harness.processes import Child, ProcessGroup
from dynacache.cli.harness.resources import TICK_S, cpu_seconds
from dynacache.common.placement.partitions import key_hash
from dynacache.common.placement.placement import Placement
from dynacache.types import Level

_HTTP_PORT: Final = "http.port"
_HOST: Final = "127.0.0.1"
_OTHER_CONNECTIONS: Final = 8
_SATURATED_SHARE: Final = 0.9
_LATE_MS: Final = 50.0
_TIMEOUT_S: Final = 120.0


class Point(NamedTuple):
    """One window of load."""

    rate: float
    """The whole cluster's requests per second, divided by its nodes."""
    core_share: float
    """How much of its core the node used."""
    is_distorted: bool = False
    """The other cores were saturated, or a request was not served."""


def cores() -> tuple[set[int], set[int]]:
    """Return the node's core and the others. Both are empty if the node cannot have one to itself."""
    usable = sorted(getattr(os, "sched_getaffinity", lambda _: ())(0))
    return ({usable[-1]}, set(usable[:-1])) if len(usable) > 1 else (set(), set())


def pin(pid: int, allowed: set[int]) -> None:
    """Keep every thread of a process on some cores. Without any, do nothing."""
    for task in Path(f"/proc/{pid}/task").iterdir() if allowed else ():
        with contextlib.suppress(ProcessLookupError):
            getattr(os, "sched_setaffinity")(int(task.name), allowed)  # noqa: B009 (only Linux has it)


def give_first_a_core(servers: Sequence[Child]) -> None:
    """Move the first server to a core of its own, and the others to the remaining cores."""
    own, shared = cores()
    for position, server in enumerate(servers):
        pin(server.pid, shared if position else own)


def is_involved(dialect: str, is_plain_read: bool, entry: int, owners: Sequence[int]) -> bool:
    """Return whether node 0 has work with a request that enters the cluster at a node.

    A *plain* read needs one replica. Any owner serves it to a Redis client, and otherwise the first does.
    """
    if entry == 0:
        return True
    if not is_plain_read:
        return 0 in owners
    return owners[0] == 0 and not (dialect == "redis" and entry in owners)


@attrs.frozen
class OneNode:
    """The load of one protocol. The job's targets are all nodes, and the first is measured."""

    job: Job
    owners: tuple[tuple[int, ...], ...]
    """By partition, the positions of its owners."""
    shift: int
    shared_cores: set[int]

    def involving(self, source: random.Random) -> tuple[list[tuple[int, Request]], float]:
        """Return the requests that involve the node, each with the node that it enters at, and their share of all."""
        job = self.job
        (drawn,) = requests_for(attrs.evolve(job, targets=job.targets[:1]))
        is_native = job.dialect == "dynacache"
        reads_one = not is_native or job.read_level == Level.ONE
        kept = []
        for request in drawn:
            owners = self.owners[key_hash(request.key) >> self.shift]
            entry = owners[0] if is_native else source.randrange(len(job.targets))
            if is_involved(job.dialect, request.is_read and reads_one, entry, owners):
                kept.append((entry, request))
        return kept, len(kept) / len(drawn)


Measure = Callable[[float, float], Point]
"""Sends one window of load, at a rate per node and with a share of reads. Raises StartFailed."""


@contextlib.contextmanager
def _generator(node: OneNode) -> Iterator[Measure]:
    pin(os.getpid(), node.shared_cores)
    gc.disable()
    yield lambda rate, share: _send(attrs.evolve(node, job=attrs.evolve(node.job, read_share=share)), rate)


def _send(node: OneNode, rate: float) -> Point:
    gc.collect()
    job = node.job
    source = random.Random(job.seed)
    requests, kept_share = node.involving(source)
    if not requests:
        raise ValueError("a server owns none of the keys; use more keys")
    sent_per_node = kept_share * len(job.targets)
    entries = [0] * job.connections + [*range(1, len(job.targets))] * _OTHER_CONNECTIONS
    lanes = [[lane for lane, entry in enumerate(entries) if entry == each] for each in range(len(job.targets))]
    arrivals = [(source.choice(lanes[entry]), source.expovariate(1.0)) for entry, _ in requests]
    dialect = DIALECTS[job.dialect](job)
    feed = itertools.cycle([dialect.batch([request]) for _, request in requests])
    targets = tuple(job.targets[entry] for entry in entries)
    sent = attrs.evolve(job, targets=targets, connections=len(targets), rate=rate * sent_per_node, watch=job.watch[:1])

    def others_cpu_s() -> float:
        return sum(cpu_seconds(pid) or 0.0 for pid in job.watch[1:])

    before_s = others_cpu_s()
    outcome = Run(sent, itertools.cycle(arrivals)).send([feed] * len(targets))
    if cpu_seconds(job.watch[0]) is None:
        raise ValueError("this system does not report the CPU time of other processes")
    others_share = (others_cpu_s() - before_s) / (outcome.seconds + job.warmup_s)
    shared_share = (others_share + outcome.generator_cpu_s / outcome.seconds) / max(1, len(node.shared_cores))
    is_served = not (outcome.failures or outcome.misses or outcome.unanswered) and outcome.late_ms < _LATE_MS
    is_distorted = shared_share > _SATURATED_SHARE or not is_served
    return Point(
        max(1.0, outcome.rate) / sent_per_node, max(outcome.server_cpu_s, TICK_S) / outcome.seconds, is_distorted
    )


@contextlib.contextmanager
def pinned_cluster(options: BenchOptions) -> Iterator[LocalCluster]:
    """Start nodes that serve every protocol, and give the first a core. Raises StartFailed."""
    with ProcessGroup() as group:
        cluster = LocalCluster(group, options.nodes, "1GiB", resp=True, port_options=(_HTTP_PORT,))
        with contextlib.closing(cluster):
            cluster.start()
            cluster.wait_until_agreed()
            invalidate_once(cluster)
            give_first_a_core(cluster.children)
            yield cluster


def protocol_load(options: BenchOptions, cluster: LocalCluster, dialect: str) -> AbstractContextManager[Measure]:
    """Write every key through a protocol, and return a generator process for it. Raises StartFailed."""
    fields = load_fields(options) | {"value_bytes": options.value_size(1024), "wait": "none"}
    native = job_for(options, cluster.ports[0], cluster.children, **fields)
    table = member_table(native)
    placement = Placement.from_table(table)
    owners = tuple(
        tuple(cluster.ports.index(table.entries[name].port) for name in names)
        for names in placement.owners_by_partition
    )
    ports = {"dynacache": cluster.ports, "redis": cluster.resp_ports, "http": cluster.option_ports[_HTTP_PORT]}[dialect]
    targets = tuple((_HOST, port) for port in ports)
    fill(attrs.evolve(native, dialect=dialect, targets=targets[:1], connections=2, timeout_s=_TIMEOUT_S))
    node = OneNode(attrs.evolve(native, dialect=dialect, targets=targets), owners, placement.shift, cores()[1])
    return worker(_generator, node)
