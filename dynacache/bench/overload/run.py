"""`dynacache bench --overload`: takes each system in turn through a spike of three times its own capacity.

The servers of a system share one core, and the clients have the others. So one process can overload the servers, and
takes no CPU time from them.
"""

import contextlib
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from random import Random
from typing import Final

from dynacache.bench.options import BenchOptions
from dynacache.bench.overload.figures import KEYS_PER_WRITE, figures_of
from dynacache.bench.overload.load import AFTER, PEAK_LOAD, Round
from dynacache.bench.overload.senders import POOL_TIMEOUT_S, NativeTarget, RedisTarget, Target, Workload
from dynacache.bench.redis_servers import has_redis, start_redis
from dynacache.bench.report import Record, log, table
from dynacache.bench.rounds import OURS, REDIS
from dynacache.bench.systems import our_cluster
from dynacache.cli.output import Result
from dynacache.harness.processes import ProcessGroup

_SPIKE_S: Final = 5.0
_DATA_LIMIT_BYTES: Final = 256 * 2**20
_SERVER_CORES: Final = slice(1)
_CLIENT_CORES: Final = slice(1, None)

_System = Callable[[BenchOptions], AbstractContextManager[Target]]


def measure_overload(options: BenchOptions) -> Result:
    """Run the benchmark. Raises StartFailed or ValueError."""
    if options.server:
        raise ValueError("--overload starts its own cluster, so it cannot be used with --server")
    workload = _workload(options)
    seconds = options.seconds or _SPIKE_S
    systems: dict[str, _System] = {OURS: _native, f"{OURS}, Redis port": _redis_port}
    if has_redis():
        systems[REDIS] = _redis
    rows: list[Record] = []
    for name, system in systems.items():
        log(f"overloading {name}")
        with contextlib.ExitStack() as stack:
            with _on_cores(_SERVER_CORES):
                target = stack.enter_context(system(options))
            plan = Round(target, workload, options.connections, seconds)
            with _on_cores(_CLIENT_CORES):
                rows += [{"system": name, **figures_of(*plan.run())} for _ in range(options.rounds or 1)]
    base = f"the rate with {options.connections} callers"
    title = f"Writes of {KEYS_PER_WRITE} keys at {PEAK_LOAD:g} times {base} for {seconds:g} s, then at half of it"
    pool = f"Redis clients wait up to {POOL_TIMEOUT_S:g} s for one of {options.connections} connections."
    shown = [_shown(row, AFTER * seconds) for row in rows]
    return Result({"overload": rows}, tables=(table(title, shown),), notes=(pool,))


def _shown(row: Record, watched_s: float) -> Record:
    shown = {name.replace("percent", "%").replace("capacity", "base"): value for name, value in row.items()}
    if row["recovery_s"] is None:
        shown["recovery_s"] = f"over {watched_s:g}"
    return shown


def _workload(options: BenchOptions) -> Workload:
    if options.keys_wanted * options.value_size() > _DATA_LIMIT_BYTES:
        raise ValueError(f"--overload: --keys times --value-bytes must be at most {_DATA_LIMIT_BYTES // 2**20} MiB")
    keys = [f"key:{number}" for number in range(options.keys_wanted)]
    Random(options.seed).shuffle(keys)
    ends = range(KEYS_PER_WRITE, len(keys) + 1, KEYS_PER_WRITE)
    return Workload([keys[end - KEYS_PER_WRITE : end] for end in ends], b"x" * options.value_size())


@contextlib.contextmanager
def _native(options: BenchOptions) -> Iterator[Target]:
    with our_cluster(options) as cluster:
        yield NativeTarget(cluster.addresses)


@contextlib.contextmanager
def _redis_port(options: BenchOptions) -> Iterator[Target]:
    with our_cluster(options, resp=True) as cluster:
        yield RedisTarget(cluster.resp_ports, options.connections, needs_wait=False)


@contextlib.contextmanager
def _redis(options: BenchOptions) -> Iterator[Target]:
    replicas = min(options.nodes - 1, 2)
    with ProcessGroup() as group:
        primary, *_ = start_redis(group, replicas=replicas).ports
        yield RedisTarget([primary], options.connections, needs_wait=replicas > 0)


@contextlib.contextmanager
def _on_cores(part: slice) -> Iterator[None]:
    """Confine this thread, and what it starts, to some of its cores. Only Linux can."""
    with contextlib.ExitStack() as stack:
        if sys.platform == "linux":
            cores = sorted(os.sched_getaffinity(0))
            stack.callback(os.sched_setaffinity, 0, cores)
            os.sched_setaffinity(0, cores[part] or cores)
        yield
