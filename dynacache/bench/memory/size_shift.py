"""``bench --shift-sizes``: does the memory limit hold when the typical value size changes?

That is when heap fragmentation is worst. Keys are drawn at random, because values written in order would also be freed
in order and release whole pages.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack

import attrs

from dynacache.bench.load.phases import Found, Phase, run_phase
from dynacache.bench.memory.soak import Memory, Watch
from dynacache.bench.sampler import sampling
from dynacache.harness.local_cluster import running_cluster

__all__ = ["VALUE_SIZES", "Stage", "shift_sizes"]

VALUE_SIZES = (200, 2_500, 30_000, 200)
"""Bytes: from the pools of Python's allocator, from C's heap, whole pages of it, and back."""

_OVERHEAD_BYTES = 180
"""What an entry takes beside its value, about."""


@attrs.frozen
class Stage:
    """What was found while values of one size were written."""

    value_bytes: int
    load: Found
    memory: Memory
    store_share: float
    """The store's limit at the end, as a part of the whole one."""


def shift_sizes(limit_bytes: int, seconds: float, sizes: Sequence[int], log: Callable[[str], None]) -> list[Stage]:
    """Start a node and write values of each size for `seconds`. Raises StartFailed."""
    stages: list[Stage] = []
    with running_cluster(1, str(limit_bytes)) as node, ExitStack() as stack:
        phase = Phase("127.0.0.1", node.ports[0], node.children[0].pid, seconds=seconds, delete_share=0.0)
        watch = Watch(phase.pid)
        stack.enter_context(sampling(watch.sample))
        for value_bytes in sizes:
            log(f"values of {value_bytes:,} bytes for {seconds:.0f} s")
            fitting, first_key = limit_bytes // (value_bytes + _OVERHEAD_BYTES), phase.first_key + phase.key_count
            phase = attrs.evolve(phase, value_bytes=value_bytes, first_key=first_key, key_count=2 * fitting)
            if not stages:
                run_phase(attrs.evolve(phase, key_count=fitting, fill=True))
            began_s = time.monotonic()
            load = run_phase(phase)
            memory = watch.between(began_s, time.monotonic(), limit_bytes)
            store_bytes = node.report(0, "statistics")["storage_limit_bytes"]
            stages.append(Stage(value_bytes, load, memory, store_bytes / limit_bytes))
    return stages
