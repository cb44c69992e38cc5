"""The systems of a comparison: dynacache, Redis and Valkey."""

import contextlib
from collections.abc import Iterator, Sequence
from typing import Any

from dynacache.cli.bench.options import BenchOptions
from dynacache.cli.bench.redis_servers import RedisServers, is_installed, start_redis
from dynacache.cli.bench.rounds import REDIS
from dynacache.cli.harness.local_cluster import LocalCluster, running_cluster
from dynacache.cli.harness.processes import ProcessGroup


@contextlib.contextmanager
def our_cluster(options: BenchOptions, settings: Sequence[str] = (), **arguments: Any) -> Iterator[LocalCluster]:
    """Start a cluster that has room for every key, and has had an invalidation. Raises StartFailed."""
    with running_cluster(options.nodes, "1GiB", settings, **arguments) as cluster:
        invalidate_once(cluster)
        yield cluster


def invalidate_once(cluster: LocalCluster) -> None:
    """Leave a marker in the default namespace. Most real caches have one, and check every write against it."""
    with cluster.connect(30.0) as cache:
        cache.invalidate_tag("bench")


@contextlib.contextmanager
def rivals() -> Iterator[dict[str, RedisServers]]:
    """Start Redis, and Valkey if it is installed, each as a primary with two replicas. Raises StartFailed."""
    with ProcessGroup() as group:
        yield {name: start_redis(group, program=program) for name, program in rival_programs().items()}


def rival_programs() -> dict[str, str]:
    """Return the server of each system to compare with."""
    programs = {REDIS: "redis-server"}
    if is_installed("valkey-server"):
        programs["valkey"] = "valkey-server"
    return programs
