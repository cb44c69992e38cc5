"""The results of the demo.

A request has *failed* if it raised after the client's retries, and is *unknown* if it was a write that may have been
applied. *Availability* is the fraction of requests that were neither.
"""

from collections.abc import Mapping
from typing import Any

from dynacache.cli.demo.options import DemoOptions
from dynacache.cli.harness.checker import Verdict
from dynacache.cli.harness.workload import Counts


def figures_of(
    options: DemoOptions,
    counts: Counts,
    verdict: Verdict,
    elapsed: float,
    evictions: int,
    events: Mapping[str, float],
    crashes: list[str],
) -> dict[str, Any]:
    """Return the results, as ``--json`` writes them."""
    return {
        "requests": counts.requests,
        "failed": counts.failed,
        "unknown": counts.unknown,
        "lost_acknowledged_writes": verdict.lost_acknowledged_writes,
        "evicted": evictions + verdict.evicted_keys,
        "hit_ratio": round(counts.hit_ratio, 6),
        "p50_ms": round(counts.latencies.percentile_ms(0.5), 3),
        "p99_ms": round(counts.latencies.percentile_ms(0.99), 3),
        "p999_ms": round(counts.latencies.percentile_ms(0.999), 3),
        "availability": round(counts.availability, 6),
        "requests_per_s": round(counts.requests / elapsed, 1),
        "reads": counts.reads,
        "acknowledged_writes": verdict.acknowledged_writes,
        "keys_read_back": verdict.keys_read,
        "wrong_values": counts.wrong_values,
        "foreign_values": verdict.foreign_values,
        "refused_but_applied": verdict.refused_but_applied,
        "nodes": options.nodes,
        "seconds": round(elapsed, 3),
        "trace": str(options.trace) if options.trace else None,
        **events,
        "errors": dict(counts.errors.most_common(20)),
        "losses": list(verdict.examples),
        "crashes": crashes,
    }


def passed(figures: Mapping[str, Any]) -> bool:
    """Return whether the run succeeded."""
    zero = ("failed", "lost_acknowledged_writes", "wrong_values", "foreign_values", "refused_but_applied")
    return not any(figures[name] for name in zero) and not figures["crashes"]


def print_verdict(figures: Mapping[str, Any]) -> None:
    """Print a summary of the results."""
    print(
        f"{figures['requests']:,} requests in {figures['seconds']:.1f} s ({figures['requests_per_s']:,.0f}/s),"
        f" p50 {figures['p50_ms']:.2f} ms, p99 {figures['p99_ms']:.2f} ms, hit ratio {figures['hit_ratio']:.1%}"
    )
    print(f"availability {figures['availability']:.4%}: {figures['failed']} failed, {figures['unknown']} unknown")
    print(
        f"{figures['acknowledged_writes']:,} acknowledged writes on {figures['keys_read_back']:,} keys read back at"
        f" quorum: {figures['lost_acknowledged_writes']} lost, {figures['evicted']} evicted"
    )
    for name in ("wrong_values", "foreign_values", "refused_but_applied"):
        if figures[name]:
            print(f"{name.replace('_', ' ')}: {figures[name]}")
    for text, count in figures["errors"].items():
        print(f"  {count} x {text}")
    for text in (*figures["losses"], *figures["crashes"]):
        print(f"  {text}")
    print("VERDICT: nothing failed, nothing was lost" if passed(figures) else "VERDICT: FAILED")
