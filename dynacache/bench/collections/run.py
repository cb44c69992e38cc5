"""``bench --types``: start a cluster and Redis, then measure speed and memory."""

import contextlib
import os
import platform
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import attrs

from dynacache.bench.collections.clients import NodesClient, RedisClient, TypeClient
from dynacache.bench.collections.memory import PAYLOAD_BYTES, MemberFigures, measure_redis, run_here
from dynacache.bench.collections.speed import SIZES, SpeedFigures
from dynacache.bench.collections.speed import measure as measure_speed
from dynacache.bench.isolation import run_isolated
from dynacache.bench.load.topology import topology_of
from dynacache.bench.options import BenchOptions
from dynacache.bench.redis_servers import NOT_INSTALLED, is_installed, start_redis
from dynacache.harness.local_cluster import running_cluster
from dynacache.harness.processes import ProcessGroup
from dynacache.types import Level

__all__ = ["OURS", "REDIS", "TypesFigures", "measured_types"]

OURS = "dynacache"
REDIS = "redis"

_DEPTH = 16
_SECONDS = 1.0
_ROUNDS = 3
_NODE_MEMORY = "1GiB"


@attrs.frozen
class TypesFigures:
    """All that was measured."""

    settings: Mapping[str, Any]
    speed: Mapping[int, list[SpeedFigures]]
    """By the number of requests sent together."""
    members: list[MemberFigures]
    redis_members: list[float]
    """Bytes of a member above its payload in Redis, in the order of ``members``; empty without Redis."""


def measured_types(options: BenchOptions, log: Callable[[str], None]) -> TypesFigures:
    """Run the benchmark. Raises StartFailed, or DynacacheError if ``--server`` is unreachable."""
    secret, version = options.read_secret(), ""
    seconds, rounds, depths = options.seconds or _SECONDS, options.rounds or _ROUNDS, options.depth or (_DEPTH,)
    cases = [(type_name, size) for type_name in PAYLOAD_BYTES for size in SIZES]
    redis_members: list[float] = []
    with ProcessGroup() as group, contextlib.ExitStack() as stack:
        address = (
            options.address
            if options.server
            else stack.enter_context(running_cluster(options.nodes, _NODE_MEMORY)).addresses[0]
        )
        read_level, write_level = Level[options.read_level.upper()], Level[options.write_level.upper()]
        ours = NodesClient(topology_of(address, secret), secret, stack, read_level, write_level)
        clients: dict[str, TypeClient] = {OURS: ours}
        if is_installed():
            servers = start_redis(group)
            version = servers.version
            clients[REDIS] = redis = RedisClient(servers.ports[0], stack)
        else:
            log(f"skipping Redis: {NOT_INSTALLED}")
        speed = {depth: measure_speed(clients, SIZES, depth, seconds, rounds, options.seed, log) for depth in depths}
        if version:
            redis_members = [measure_redis(redis, *case) for case in cases]
    log(f"measuring the memory of {len(cases)} collections")
    with ThreadPoolExecutor(os.cpu_count()) as pool:  # each is measured in a process of its own, and nothing is timed
        members = list(pool.map(lambda case: run_isolated(run_here, *case), cases))
    settings = {
        "python": platform.python_version(),
        "processors": os.cpu_count(),
        "nodes": None if options.server else options.nodes,
        "read_level": options.read_level,
        "write_level": options.write_level,
        "rounds": rounds,
        "seconds": seconds,
        "redis": version or None,
    }
    return TypesFigures(settings, speed, members, redis_members)
