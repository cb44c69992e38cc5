"""The `speed` command: virtual seconds simulated per second of CPU time, including the checkers.

It runs a few seeds, by default of five nodes at 20 operations a second, once without faults and once with drawn
options. A run that violates an invariant is reported instead of measured, with exit code 1.
"""

import gc
import json
import sys
import time
from typing import Annotated, Any, Literal

import attrs
import cyclopts

from ...runner.run import run

_Output = Literal["table", "json"]
_WARM_UP_S = 1.0

FAIR: dict[str, Any] = {
    "joiners": 0,
    "fault_kinds": (),
    "startup_faults": False,
    "loss_rate": 0.0,
    "duplicate_rate": 0.0,
    "reorder_rate": 0.0,
    "storage_limit_bytes": 64 * 1024 * 1024,
    "exchange_interval_s": 10.0,
    "walk_interval_s": 600.0,
    "longest_timeout_ms": 60_000,
    "hint_lifetime_ms": 30 * 60 * 1000,
    "tombstone_grace_ms": 24 * 60 * 60 * 1000,
}
"""Options without faults or tight limits, and with the default anti-entropy interval. Drawn runs use one up to
twenty times shorter.
"""


@attrs.frozen
class Speed:
    """What some runs of one kind took."""

    seeds: int
    virtual_s: float
    cpu_s: float
    events: int
    not_held: tuple[int, ...]
    """Seeds that failed."""

    @property
    def virtual_s_per_cpu_s(self) -> float:
        """The simulator's speed."""
        return self.virtual_s / max(1e-9, self.cpu_s)


def speed(
    *,
    nodes: Annotated[int, cyclopts.Parameter(help="Number of nodes.")] = 5,
    operations_per_s: Annotated[float, cyclopts.Parameter(help="Operations per virtual second.")] = 20.0,
    seeds: Annotated[int, cyclopts.Parameter(help="Seeds to run with faults, and again without.")] = 5,
    duration_s: Annotated[float, cyclopts.Parameter(help="Virtual seconds of workload in each run.")] = 30.0,
    output: _Output = "table",
) -> int:
    """Measure the simulator's speed in virtual seconds per CPU second."""
    fixed = {"nodes": nodes, "operations_per_s": operations_per_s, "duration_s": duration_s}
    run(1, **{**fixed, **FAIR, "duration_s": _WARM_UP_S})  # imports and caches
    found = {"fair": measure(seeds, fixed | FAIR), "drawn": measure(seeds, fixed)}
    if output == "json":
        rows = {name: attrs.asdict(each) for name, each in found.items()}
        for name, each in found.items():
            rows[name]["virtual_s_per_cpu_s"] = each.virtual_s_per_cpu_s
        _say(json.dumps({"nodes": nodes, "operations_per_s": operations_per_s, **rows}, sort_keys=True))
    else:
        for each in found.values():
            for seed in each.not_held:
                _say(f"seed {seed} failed")
        fair, drawn = (f"{each.virtual_s_per_cpu_s:.0f}" for each in found.values())
        _say(
            f"speed: {nodes} nodes at {operations_per_s:g} operations per virtual second: {fair} virtual s"
            f" per CPU second without faults, {drawn} with faults"
        )
    return 1 if any(each.not_held for each in found.values()) else 0


def measure(seeds: int, fixed: dict[str, Any]) -> Speed:
    """Run this many seeds with these options fixed. Garbage is collected between runs, as in a batch."""
    virtual_s, events, not_held = 0.0, 0, []
    gc.disable()
    began_s = time.process_time()
    try:
        for seed in range(1, seeds + 1):
            result = run(seed, **fixed)
            virtual_s += result.virtual_s
            events += result.events
            if result.verdict != "held":
                not_held.append(seed)
            del result
            gc.collect()
    finally:
        gc.enable()
    return Speed(seeds, virtual_s, time.process_time() - began_s, events, tuple(not_held))


def _say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
