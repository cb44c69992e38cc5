"""Does the limit hold when the usual size of values changes? That is when a heap has gaps into which nothing fits.

What: `shift_sizes` fills a node with values of one size, and then writes others, of one size after the other, as fast
as it takes them.

Invariant: as in the soak, what is judged is what ``/proc`` says of the node's process.

Why keys are drawn and not written in order: what came together would go together, and leave whole pages.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack

import attrs

from dynacache.bench.load.phases import Found, Phase
from dynacache.bench.memory.soak import Memory, Watch, run_phase, started_node
from dynacache.harness.processes import ProcessGroup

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


def shift_sizes(limit_bytes: int, seconds: float, sizes: Sequence[int], tell: Callable[[str], None]) -> list[Stage]:
    """Start a node with a limit and write values of each size for so many seconds; raises StartFailed."""
    stages: list[Stage] = []
    with ProcessGroup() as group, ExitStack() as stack:
        node = started_node(group, stack, limit_bytes, ())
        phase = Phase("127.0.0.1", node.ports[0], node.children[0].pid, seconds=seconds, delete_share=0.0)
        watch = stack.enter_context(Watch(phase.pid))
        for value_bytes in sizes:
            tell(f"values of {value_bytes:,} bytes for {seconds:.0f} s")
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
