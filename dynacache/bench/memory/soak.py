"""``bench --soak-memory``: does resident memory stay at the limit under sustained writes and deletes?

One node is written to four times its limit and then rewritten. A second, half-full node gets the same load in
alternation, as the baseline for throughput without eviction. Most of its sets replace a value where those of the full
node insert one, so the report also compares inserts alone and an equal mix.
"""

import statistics
import time
from collections.abc import Callable, Sequence
from typing import Any

import attrs

from dynacache.bench.load.phases import Found, Phase, run_phase
from dynacache.bench.sampler import sampling
from dynacache.harness.local_cluster import LocalCluster, running_cluster
from dynacache.harness.resources import resident_bytes

__all__ = ["MEAN_ENTRY_BYTES", "Memory", "SoakFigures", "Watch", "merged", "soak"]

MEAN_ENTRY_BYTES = 2_750
"""What an entry of the mixture takes on the average, key and overhead included."""

_HALF_SHARE = 0.5
_SET_SHARE = 0.8
_OVER = 4
_SETTLE_S = 2.0
_ROUND_S = 60.0
_BELOW_SHARE = 0.1
_LEAST_BELOW_S = 3.0

_SUMMED = ("requests", "failures", "misses", "reads", "sent_bytes", "seconds", "cpu_s", "pauses")
_WORST = ("p99_ms", "longest_ms", "longest_busy_ms")


@attrs.frozen
class Memory:
    """Resident memory during a phase, as parts of the limit."""

    least: float
    median: float
    most: float
    samples: int


@attrs.frozen
class SoakFigures:
    """What a soak found."""

    limit_bytes: int
    seconds: float
    inserting: Found
    """Filling the first half: every set inserts, and there is room."""
    below: Found
    """Rewrites and deletes in a store that is half full, between those above."""
    filling: Found
    churn: Found
    filling_memory: Memory
    churn_memory: Memory
    by_minute: tuple[Memory, ...]
    report: dict[str, Any]
    """The node's memory statistics at the end."""

    @property
    def kept_rate(self) -> float:
        """Throughput above the limit as a part of that below."""
        return self.churn.rate / self.below.rate if self.below.rate else 0.0

    @property
    def kept_cpu_rate(self) -> float:
        """The same by the node's processor time, which others on the machine do not blur."""
        return self.churn.cpu_rate / self.below.cpu_rate if self.below.cpu_rate else 0.0

    @property
    def kept_of_inserts(self) -> tuple[float, float]:
        """Inserting above the limit as a part of inserting below it: by the clock, and by processor time."""
        inserting, filling = self.inserting, self.filling
        if not inserting.rate or not inserting.cpu_rate:
            return 0.0, 0.0
        return filling.rate / inserting.rate, filling.cpu_rate / inserting.cpu_rate

    @property
    def kept_of_mixture(self) -> float:
        """Throughput above the limit as a part of what the same mixture of requests would have with room, by processor
        time: as many sets that insert, at what they cost below, and the rest at what rewrites cost there."""
        inserts = _SET_SHARE * self.churn.missing_share
        if not self.churn.cpu_rate or not self.below.cpu_rate or not self.inserting.cpu_rate:
            return 0.0
        below_s = inserts / self.inserting.cpu_rate + (1 - inserts) / self.below.cpu_rate
        return below_s * self.churn.cpu_rate


@attrs.define(eq=False)
class Watch:
    """Samples of a process's resident memory."""

    pid: int
    samples: list[tuple[float, int]] = attrs.field(factory=list)
    """(monotonic second, bytes)."""

    def sample(self) -> None:
        """Take one sample."""
        counted = resident_bytes(self.pid)
        if counted is not None:
            self.samples.append((time.monotonic(), counted))

    def between(self, began_s: float, ended_s: float, limit_bytes: int) -> Memory:
        """Sum up what was seen in a stretch of time."""
        parts = [counted / limit_bytes for at_s, counted in self.samples if began_s <= at_s <= ended_s]
        if not parts:
            return Memory(0.0, 0.0, 0.0, 0)
        return Memory(min(parts), statistics.median(parts), max(parts), len(parts))


def merged(founds: Sequence[Found]) -> Found:
    """Return what phases found together; the median of their medians, and the worst of their p99."""
    sums = {name: sum(getattr(each, name) for each in founds) for name in _SUMMED}
    worst = {name: max(getattr(each, name) for each in founds) for name in _WORST}
    return Found(**sums, **worst, p50_ms=statistics.median(each.p50_ms for each in founds))


def soak(limit_bytes: int, seconds: float, log: Callable[[str], None]) -> SoakFigures:
    """Run the soak test. Raises StartFailed."""
    with running_cluster(1, str(limit_bytes)) as full, running_cluster(1, str(limit_bytes)) as half_full:
        watch = Watch(full.children[0].pid)
        with sampling(watch.sample):
            return _soak(full, half_full, watch, limit_bytes, seconds, log)


def _soak(
    full: LocalCluster,
    half_full: LocalCluster,
    watch: Watch,
    limit_bytes: int,
    seconds: float,
    log: Callable[[str], None],
) -> SoakFigures:
    keys = limit_bytes // MEAN_ENTRY_BYTES
    half, many = int(keys * _HALF_SHARE), _OVER * keys
    log(f"filling a second node to half its limit: {half:,} entries of mixed sizes")
    below = Phase("127.0.0.1", half_full.ports[0], half_full.children[0].pid, key_count=half, set_share=_SET_SHARE)
    inserting = run_phase(attrs.evolve(below, fill=True))
    log(f"filling to {_OVER} times the limit: {many:,} entries")
    above = attrs.evolve(below, port=full.ports[0], pid=full.children[0].pid, key_count=many)
    began_s = time.monotonic()
    filling = run_phase(attrs.evolve(above, fill=True))
    filled_s = time.monotonic()
    log(f"rewriting and deleting for {seconds:.0f} s, alternating with the half-full node")
    founds_below: list[Found] = []
    founds_above: list[Found] = []
    minutes: list[Memory] = []
    rounds = max(1, round(seconds / _ROUND_S))
    round_s = seconds / rounds
    for seed in range(2, 2 + rounds):
        below_s = max(_LEAST_BELOW_S, _BELOW_SHARE * round_s)
        founds_below.append(run_phase(attrs.evolve(below, seed=seed, seconds=below_s)))
        start_s = time.monotonic() + (0 if minutes else _SETTLE_S)
        founds_above.append(run_phase(attrs.evolve(above, seed=seed, seconds=round_s)))
        minutes.append(watch.between(start_s, time.monotonic(), limit_bytes))
    ended_s = time.monotonic()
    full.check_running()
    report = full.report(0, "statistics")
    return SoakFigures(
        limit_bytes,
        seconds,
        inserting,
        merged(founds_below),
        filling,
        merged(founds_above),
        watch.between(began_s, filled_s, limit_bytes),
        watch.between(filled_s + _SETTLE_S, ended_s, limit_bytes),
        tuple(minutes),
        {name: value for name, value in report.items() if name.startswith(("memory_", "storage_usage", "storage_li"))},
    )
