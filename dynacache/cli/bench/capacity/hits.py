"""The latency of hits on a node with its own core, with room and full, beside that of a Redis primary.

The systems run one after the other, because the background work of one would be the tail of the next.
"""

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

import attrs

from dynacache.cli.bench.capacity.hit_load import LOAD, time_hits, write_keys
from dynacache.cli.bench.capacity.one_node import cores, give_first_a_core
from dynacache.cli.bench.load.connect import routed
from dynacache.cli.bench.load.job import Job
from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.redis_servers import RedisLink, has_redis, start_redis
from dynacache.cli.bench.report import Record, describe, log
from dynacache.cli.bench.rounds import OURS, REDIS
from dynacache.cli.bench.running import run_isolated
from dynacache.cli.bench.systems import invalidate_once
from dynacache.cli.harness.local_cluster import running_cluster
from dynacache.cli.harness.processes import Child, ProcessGroup

WINDOW_ROUNDS: Final = 20
"""A window is as long as so many rounds of --seconds. By default, that leaves over ten hits above the p99.9."""
_WARMUP_SHARE: Final = 1 / 6
_NODES: Final = 3
_FULL_NODE_MEMORY: Final = "108MiB"
_FULL_REDIS_MEMORY: Final = "38mb"
"""With these limits, either server holds about half of the data."""
_SLIPPED_LIMIT_PERCENT: Final = 10


class _System(NamedTuple):
    """Running servers, of which the first is measured."""

    job: Job
    servers: Sequence[Child]
    evicted: Callable[[], int]


def measure_hits(options: BenchOptions) -> list[Record]:
    """Return a row for each system, with room and full. Raises StartFailed."""
    names = (OURS, REDIS) if has_redis() else (OURS,)
    return [measure_system(options, name, is_full=is_full) for is_full in (False, True) for name in names]


def measure_system(options: BenchOptions, name: str, *, is_full: bool) -> Record:
    """Start dynacache or Redis, and return its row. Raises StartFailed."""
    log(f"latency of hits: {name}, {'full' if is_full else 'with room'}")
    started = _our_nodes if name == OURS else _redis_servers
    with started(options, is_full) as system:
        write_keys(system.job)
        give_first_a_core(system.servers)
        evicted_before = system.evicted()
        figures = run_isolated(time_hits, system.job, cores()[1], gc=False)
        figures["evicted"] = system.evicted() - evicted_before
    log(describe(figures))
    if figures["failed"] or figures["slipped_percent"] > _SLIPPED_LIMIT_PERCENT:
        log("the load was not sent or served in time, so the result is unreliable; use an idle machine")
    return {"system": name, "full": is_full, **figures}


def _job(options: BenchOptions, dialect: str, port: int) -> Job:
    seconds = WINDOW_ROUNDS * options.seconds_wanted
    job = Job(dialect, (("127.0.0.1", port),), seconds=seconds, warmup_s=_WARMUP_SHARE * seconds, seed=options.seed)
    return attrs.evolve(job, **LOAD)


@contextlib.contextmanager
def _our_nodes(options: BenchOptions, is_full: bool) -> Iterator[_System]:
    memory = _FULL_NODE_MEMORY if is_full else "1GiB"
    with running_cluster(min(options.nodes, _NODES), memory) as cluster, cluster.connect(30.0) as cache:
        invalidate_once(cluster)
        job = routed(_job(options, "dynacache", cluster.ports[0]))
        positions = [cluster.ports.index(port) for _, port in job.targets]
        first = cluster.addresses[positions[0]]
        servers = [cluster.children[position] for position in positions]
        yield _System(job, servers, lambda: cache.report("statistics", address=first)["storage_evicted"])


@contextlib.contextmanager
def _redis_servers(options: BenchOptions, is_full: bool) -> Iterator[_System]:
    memory = ["--maxmemory", _FULL_REDIS_MEMORY, "--maxmemory-policy", "allkeys-lfu"] if is_full else []
    with ProcessGroup() as group:
        servers = start_redis(group, *memory)
        with contextlib.closing(RedisLink(servers.ports[0])) as link:
            job = _job(options, "redis", servers.ports[0])
            yield _System(job, servers.children, lambda: int(link.info("evicted_keys")))
