"""``bench --expiry``: a real node serves open-loop load while many entries expire within ten seconds.

Pauses are taken from the node's statistics, because its CPU time is too coarse from outside.
"""

import time
from collections.abc import Callable, Sequence

import attrs

from dynacache.bench.expiry.turns import TurnFigures, run_here
from dynacache.bench.isolation import run_isolated
from dynacache.bench.load.phases import Found, Phase, run_phase
from dynacache.bench.sampler import sampling
from dynacache.harness.local_cluster import LocalCluster, running_cluster
from dynacache.harness.processes import StartFailed

__all__ = ["WITHIN_S", "ExpiryFigures", "expire", "lateness_of"]

WITHIN_S = 10.0
"""Expiry times are spread evenly over this many seconds."""

_RATE = 2_000.0
_LOAD_KEYS = 10_000
_LOAD_FIRST = 1_000_000_000
_LOAD_BYTES = 100
_VALUE_BYTES = 64
_ENTRY_BYTES = 400
_FILL_SHARE = 0.5
"""Of the rate at which the other keys were written; the expiries begin when a fill at that pace would be over."""

_REST_S = 2.0
_MEMORY_LEAST = 256 * 2**20


@attrs.frozen
class ExpiryFigures:
    """What was found."""

    entries: int
    quiet: Found
    """The load without anything expiring."""
    meanwhile: Found
    late_s: float
    """How long after its expiry the last entry was seen to be there still."""
    left: int
    """Entries that were never freed."""
    looks: int
    pause_ms: float
    """The longest pause that the node reported during expiry, or just before it."""
    turns: TurnFigures
    """The same in the core of a node, by processor time."""

    @property
    def p99_factor(self) -> float:
        """The p99 while entries expire as a multiple of the quiet one."""
        return self.meanwhile.p99_ms / self.quiet.p99_ms if self.quiet.p99_ms else 0.0


def lateness_of(looks: Sequence[tuple[float, int]], ends_at: float, within_s: float, count: int) -> float:
    """Return the longest time for which an entry was there after its expiry.

    ``looks`` are (second, entries still there); entry n of ``count`` expires at ``ends_at + within_s * n / count``, and
    the first to expire are taken to be the first to go.
    """
    latest = 0.0
    for at_s, there in looks:
        if there > 0:
            oldest_ends = ends_at + within_s * (count - there) / count
            latest = max(latest, at_s - oldest_ends)
    return latest


def expire(entries: int, log: Callable[[str], None]) -> ExpiryFigures:
    """Measure a node core, then a real node. Raises StartFailed."""
    log(f"measuring a node core with {entries:,} entries")
    turns = run_isolated(run_here, entries, WITHIN_S)
    with running_cluster(1, str(_MEMORY_LEAST + entries * _ENTRY_BYTES)) as cluster:
        return _expire(cluster, entries, turns, log)


def _expire(cluster: LocalCluster, entries: int, turns: TurnFigures, log: Callable[[str], None]) -> ExpiryFigures:
    base = Phase("127.0.0.1", cluster.ports[0], cluster.children[0].pid, value_bytes=_VALUE_BYTES)
    load = attrs.evolve(
        base, first_key=_LOAD_FIRST, key_count=_LOAD_KEYS, value_bytes=_LOAD_BYTES, set_share=0.2, delete_share=0.0
    )
    others = run_phase(attrs.evolve(load, fill=True, depth=32))
    load = attrs.evolve(load, rate=_RATE, seconds=WITHIN_S)
    fill_s = entries / (others.rate * _FILL_SHARE)
    ends_at = time.time() + fill_s + _REST_S + WITHIN_S + 2 * _REST_S
    log(f"filling a real node with {entries:,} entries that expire within {WITHIN_S:.0f} s")
    filled = run_phase(
        attrs.evolve(base, key_count=entries, fill=True, depth=32, ends_at=ends_at, ends_within_s=WITHIN_S)
    )
    if filled.failures:
        raise StartFailed(f"{filled.failures} writes failed while the node was filled")
    log(f"filled at {filled.rate:,.0f}/s; measuring the baseline at {_RATE:,.0f} requests/s")
    quiet = run_phase(load)
    log("measuring during expiry")
    _sleep_until(ends_at - _REST_S / 2)
    remaining: list[tuple[float, int]] = []
    pauses_ms = [0.0]

    def sample() -> None:
        now_s = time.time()
        if report := cluster.report(0, "statistics"):
            remaining.append((now_s, report["storage_entries"] - _LOAD_KEYS))
            pauses_ms.append(report["pause_recent_ms"])

    with sampling(sample):
        meanwhile = run_phase(attrs.evolve(load, seconds=WITHIN_S + _REST_S))
        time.sleep(_REST_S)
    cluster.check_running()
    late_s = lateness_of(remaining, ends_at, WITHIN_S, entries)
    left = remaining[-1][1] if remaining else entries
    return ExpiryFigures(entries, quiet, meanwhile, late_s, left, len(remaining), max(pauses_ms), turns)


def _sleep_until(at_s: float) -> None:
    if at_s < time.time():
        raise StartFailed("the fill took longer than expected; use fewer --entries")
    time.sleep(at_s - time.time())
